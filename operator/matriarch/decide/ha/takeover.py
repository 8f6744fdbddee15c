"""Decide whether an instance may carry out a forced takeover.

A user forces a takeover when no member can be elected: the primary is lost, and it or lost voters may have had writes
that exist nowhere else.

The request names the instance and the epoch for which the user made the decision. Every takeover starts a new epoch,
and so does a primary that returns. A request can therefore neither apply twice nor affect a cluster that has since
recovered by itself. The named instance decides from its own current observations. Each refusal explains what to do
instead. Pure.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from matriarch.decide.ha.lease import LeaseState
from matriarch.decide.ha.member import Member
from matriarch.postgres.timeline import WalPosition

SECOND = 1_000_000_000
SILENCE_TIMEOUT = 15 * SECOND
"""The primary counts as lost after this long without a sign of life. In mode `alone` it renews every 10 s."""


@dataclass(frozen=True, slots=True)
class OtherInstance:
    """Another instance that answered. `position` is the end of its WAL, or None while its PostgreSQL is not running."""

    member: Member
    position: WalPosition | None = None
    holds_data: bool = False  # its data has this cluster's system identifier
    outdated: bool = False  # it held the Lease, and its volume was rolled back (`stale_volume.py`)
    streaming: bool = False


@dataclass(frozen=True, slots=True)
class TakeoverFacts:
    """What the named instance knows when it decides on the request.

    `epoch` comes from the request. `silent` is the number of nanoseconds since this instance saw a sign of life from
    the primary. `blocker` is why this instance could not lead, and is empty if it can.
    """

    epoch: int
    me: Member
    lease: LeaseState
    position: WalPosition
    silent: int
    others: Sequence[OtherInstance] = ()
    blocker: str = ""
    outdated: bool = False  # this instance holds the Lease, and its volume was rolled back


def refusal(facts: TakeoverFacts) -> str:
    """Return why `f.me` must not take over now, or an empty string if it may."""
    lease = facts.lease
    if lease.epoch != facts.epoch:
        return (
            f"the request is for epoch {facts.epoch}, but the cluster is at {lease.epoch}: check its status again first"
        )
    if lease.mode == "follow" or lease.holder is None:
        return "this is a replica cluster: promote it through spec.replica"
    if lease.holder == facts.me and not facts.outdated:
        return f"{facts.me.instance} is already the primary"
    if facts.blocker:
        return f"{facts.blocker}: wait until it runs as a replica"
    return (
        "" if lease.holder == facts.me else _live_primary_refusal(facts, lease.holder)
    ) or _better_candidate_refusal(facts)


def _live_primary_refusal(facts: TakeoverFacts, holder: Member) -> str:
    """Return a refusal if any instance has a sign of life from the primary."""
    if any(o.member == holder and not o.outdated for o in facts.others):
        return (
            f"{holder.instance} still answers and has its data: repair it, or delete its volume if it is beyond repair"
        )
    # A new incarnation of the lost primary has the same address. Standbys then stream from it, which does not show that
    # the Lease holder is alive.
    replaced = any(m.instance == holder.instance for m in (facts.me, *(o.member for o in facts.others)))
    if not replaced and (streams := [o.member.instance for o in facts.others if o.streaming]):
        return f"{streams[0]} streams from {holder.instance}, which is alive: check the network between the instances"
    if facts.silent < SILENCE_TIMEOUT:
        left = -(-(SILENCE_TIMEOUT - facts.silent) // SECOND)
        return f"{holder.instance} was alive less than 15 s ago: retry in {left} s if it is lost"
    return ""


def _better_candidate_refusal(facts: TakeoverFacts) -> str:
    """Return a refusal if another instance would, or might, lose less data."""
    for o in facts.others:
        if o.holds_data and o.position is None:
            return (
                f"{o.member.instance} answers and may have more WAL, but its PostgreSQL is not running: wait "
                "for it, or delete its volume if it is beyond repair"
            )
    best = max(
        (o for o in facts.others if o.position is not None), key=lambda o: o.position or facts.position, default=None
    )
    if best is not None and best.position is not None and best.position > facts.position:
        return (
            f"{best.member.instance} has more WAL (up to {best.position}) than {facts.me.instance} (up to "
            f"{facts.position}): name {best.member.instance} instead"
        )
    return ""
