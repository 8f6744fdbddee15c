"""A takeover that somebody forces, where nobody can be elected: the holder is lost, and with it, or with lost voters,
writes that no other may have.

The request names the instance and the epoch that it was decided for. Each takeover begins another epoch, and so does a
holder that comes back: so it can neither act twice, nor on a cluster that helped itself meanwhile. The instance itself
decides, by what it sees and hears in that moment. Each refusal is a sentence that says what to do instead. Pure.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from matriarch.decide.ha.lease import LeaseState
from matriarch.decide.ha.member import Member
from matriarch.postgres.timeline import WalPosition

SECOND = 1_000_000_000
SILENCE = 15 * SECOND
"""Without a sign of the holder for so long it counts as lost. A holder that leads alone renews every 10 s."""


@dataclass(frozen=True, slots=True)
class OtherInstance:
    """Another instance that answers. `position`: where its WAL ends, None while its PostgreSQL does not run."""

    member: Member
    position: WalPosition | None = None
    holds_data: bool = False  # of this database
    outdated: bool = False  # it held the Lease, and its volume was put back (`stale_volume.py`)
    streaming: bool = False


@dataclass(frozen=True, slots=True)
class TakeoverFacts:
    """`epoch` is the request's. `silent`: for how many ns there was no sign of the holder here. `unable`: why this
    instance could not lead; empty when it can."""

    epoch: int
    me: Member
    lease: LeaseState
    position: WalPosition
    silent: int
    others: Sequence[OtherInstance] = ()
    unable: str = ""
    outdated: bool = False  # this is the holder, whose volume was put back


def refusal(f: TakeoverFacts) -> str:
    """Why `f.me` must not take over now; empty when it may."""
    lease = f.lease
    if lease.epoch != f.epoch:
        return f"the request is for epoch {f.epoch}, and the cluster is at {lease.epoch}: look at it again first"
    if lease.mode == "follow" or lease.holder is None:
        return "this is a replica cluster: promote it by spec.replica"
    if lease.holder == f.me and not f.outdated:
        return f"{f.me.instance} is the primary already"
    if f.unable:
        return f"{f.unable}: wait until it runs as a replica"
    return ("" if lease.holder == f.me else _alive(f, lease.holder)) or _better(f)


def _alive(f: TakeoverFacts, holder: Member) -> str:
    """A sign of the holder, by whomever."""
    if any(o.member == holder and not o.outdated for o in f.others):
        return f"{holder.instance} answers, with its data: see to it, or delete its volume if that is beyond repair"
    # Who runs in the lost one's place has its address, too: others stream from there, and not from the holder.
    replaced = any(m.instance == holder.instance for m in (f.me, *(o.member for o in f.others)))
    if not replaced and (streams := [o.member.instance for o in f.others if o.streaming]):
        return f"{streams[0]} streams from {holder.instance}, which is alive: see to the network between them"
    if f.silent < SILENCE:
        left = -(-(SILENCE - f.silent) // SECOND)
        return f"{holder.instance} gave a sign of life less than 15 s ago: ask again in {left} s if it is lost"
    return ""


def _better(f: TakeoverFacts) -> str:
    """Another that would lose less."""
    for o in f.others:
        if o.holds_data and o.position is None:
            return (
                f"{o.member.instance} answers and may hold more, but its PostgreSQL does not run: wait for it, or"
                " delete its volume if that is beyond repair"
            )
    best = max((o for o in f.others if o.position is not None), key=lambda o: o.position or f.position, default=None)
    if best is not None and best.position is not None and best.position > f.position:
        return (
            f"{best.member.instance} holds more (up to {best.position}) than {f.me.instance} (up to {f.position}):"
            f" name {best.member.instance} instead"
        )
    return ""
