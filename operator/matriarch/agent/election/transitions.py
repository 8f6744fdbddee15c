"""The transition log: one line for each change of a promise, a fence, PostgreSQL's role or the known Lease.

The format is fixed (`decide/ha/transitions.py`), because the logs of a test run are checked against the protocol's
transition table.
"""

from __future__ import annotations

import logging

from matriarch.agent.instance import Instance
from matriarch.decide.ha.lease import LeaseState
from matriarch.decide.ha.lease_codec import LeaseRead
from matriarch.decide.ha.transitions import IllegalTransition, LeaseSnapshot, LoggedTransition, lease_event, render

log = logging.getLogger("matriarch.transition")


def log_transition(instance: Instance, event: str) -> None:
    """Log one transition. Call this after the change has taken effect and before any other process learns of it."""
    lease = instance.lease
    before = instance.transitions.last_role
    instance.transitions.last_role = instance.server_role
    if lease is None or instance.me is None:
        return  # not a member yet
    instance.transitions.count += 1
    seen = LeaseSnapshot.of(lease)
    line = LoggedTransition(
        member=str(instance.me),
        before=before,
        event=event,
        after=instance.server_role,
        epoch=seen.epoch,
        holder=seen.holder,
        mode=seen.mode,
        voters=seen.voters,
        k=seen.k,
        claimed=seen.claimed,
        lineage=seen.lineage,
        heir=seen.heir,
        promised=instance.election.promised,
        fenced=instance.fencing.fenced_epoch,
        version=instance.leases.version,
        system=seen.system,
        revision=seen.revision,
        count=instance.transitions.count,
        forced=seen.forced,
    )
    log.info("%s", render(line))


def log_lease_change(instance: Instance, known: LeaseState | None, read: LeaseRead) -> None:
    """Log a change of the Lease. Illegal changes are logged too, so that a replay of the log finds them.

    A member that was disconnected sees several changes as one, which can look illegal. That is not reported as an
    error.
    """
    if known is None:
        return
    try:
        event = lease_event(LeaseSnapshot.of(known), LeaseSnapshot.of(read.state))
    except IllegalTransition as e:
        if read.state.revision <= known.revision + 1:
            log.error("illegal Lease transition: %s", e)
        event = "other"
    log_transition(instance, event)
