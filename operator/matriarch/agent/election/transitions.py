"""The log of transitions: one line wherever a promise, a fence, PostgreSQL's role or the Lease as known here changes.

The form is fixed (`decide/ha/transitions.py`), for the logs of a run are held against the protocol's table afterwards.
"""

from __future__ import annotations

import logging

from matriarch.agent.instance import Instance
from matriarch.decide.ha.lease import LeaseState
from matriarch.decide.ha.lease_codec import LeaseRead
from matriarch.decide.ha.transitions import IllegalTransition, LeaseSnapshot, LoggedTransition, lease_event, render

log = logging.getLogger("matriarch.transition")


def note(instance: Instance, event: str) -> None:
    """One line. Call it after the change is in force and before anybody is told of it."""
    lease = instance.lease
    before, instance.noted = instance.noted, instance.server_role
    if lease is None or instance.me is None:
        return  # no member yet
    instance.notes += 1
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
        promised=instance.promised,
        fenced=instance.fenced,
        version=instance.leases.version,
        system=seen.system,
        revision=seen.revision,
        count=instance.notes,
        forced=seen.forced,
    )
    log.info("%s", render(line))


def note_lease(instance: Instance, known: LeaseState | None, read: LeaseRead) -> None:
    """The Lease changed as this member sees it. What no rule allows is logged too: the replay is to find it.

    Who was away sees several changes as one, which looks like none that is allowed: nobody need be alarmed by that.
    """
    if known is None:
        return
    try:
        event = lease_event(LeaseSnapshot.of(known), LeaseSnapshot.of(read.state))
    except IllegalTransition as e:
        if read.state.revision <= known.revision + 1:
            log.error("the Lease changed as no rule allows: %s", e)
        event = "other"
    note(instance, event)
