"""Whether a cascading replica streams from its relay, a standby that passes WAL on, or from the primary itself.

A relay saves the primary work and makes nothing safer. So it is left when it is not the present primary's streaming
standby, and gone back to after it was that for a while, which grows each time that it was left. With another primary
every replica begins at that one: `decide/ha/attach.py` compares the WAL here with its line first, and a relay that
still follows the old one, or is set back or copied meanwhile, adds nothing to it. Pure.
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass, replace

from matriarch.decide.ha.lease import LeaseState
from matriarch.decide.ha.member import Member
from matriarch.postgres.lsn import SEGMENT_SIZE

SECOND = 1_000_000_000

WELL_FOR, LONGEST = 30 * SECOND, 600 * SECOND
"""A relay has to be well for so long before it is streamed from; twice as long after each time that it was left."""
CALM_FOR = 1800 * SECOND
"""Who was streamed from for so long was never left."""
PATIENCE = 5 * SECOND
"""An agent that starts again, or a stream that breaks and is there again, is no reason to leave."""
STILL_FOR = 10 * SECOND
"""Nothing comes through the relay although the primary has more. The doctor would begin to treat this replica soon."""


@dataclass(frozen=True, slots=True)
class RelayStatus:
    """What a relay says of itself. `upstream`: whom it gets WAL from now, empty for nobody; `lsn`: how far it got."""

    member: Member
    epoch: int
    upstream: str
    lsn: int


@dataclass(frozen=True, slots=True)
class RelayObservation:
    """One look of a cascading replica. `told` is None while the relay does not answer, and `lsn` how far the WAL here
    reached before it was asked. Instants are boot-time ns, 0 where the thing is not so."""

    now: int
    lease: LeaseState
    told: RelayStatus | None
    lsn: int
    runs: bool = True  # it follows somebody already: what has just started begins at the primary
    votes: bool = False  # commits may wait for it yet: the primary has to see its stream
    silent_since: int = 0  # no stream here
    still_since: int = 0  # a stream by which nothing comes, although the primary has more


@dataclass(frozen=True, slots=True)
class RelayState:
    """What a cascading replica remembers from one look to the next. `relay` is set while WAL is to come from there."""

    holder: Member | None = None
    relay: Member | None = None
    seen: Member | None = None  # the relay that `since` is about
    since: int = 0  # it is well, or, while it is streamed from, was gone to
    ill_since: int = 0
    left: int = 0  # how often, lately
    why: str = ""  # it is not streamed from, to be said after its name; empty while it is well


def chosen(wanted: str, own: str, lease: LeaseState, before: str) -> str:
    """Whose turn it is to be the relay: who was named, else a voter, the one of before for as long as it votes. Empty
    where there is none."""
    if wanted:
        return wanted
    voters = sorted(v.instance for v in lease.voters if v.instance != own)
    if before in voters or not voters:
        return before if voters else ""
    return voters[int(own.rpartition("-")[2]) % len(voters)]  # several replicas take several relays


def after(way: RelayState, look: RelayObservation) -> RelayState:
    """The way after one look."""
    lease, told, now = look.lease, look.told, look.now
    if way.holder != lease.holder or lease.mode == "follow" or look.votes or not look.runs:
        way = RelayState(lease.holder, left=way.left)
    if told is not None and told.epoch > lease.epoch:
        return way  # the Lease known here is the older one
    if told is not None and way.seen != told.member:
        way = replace(way, relay=None, seen=told.member, since=0, ill_since=0)
    if why := _unfit(look):
        ill_since = way.ill_since or now
        if way.relay is None:
            return replace(way, since=0, ill_since=ill_since, why=why)
        return _left(way, why) if now - ill_since >= PATIENCE else replace(way, ill_since=ill_since)
    way = replace(way, since=way.since or now, ill_since=0, why="")
    if way.relay is not None:
        if _longer(now, look.silent_since, PATIENCE) or _longer(now, look.still_since, STILL_FOR):
            return _left(way, "passes nothing on")
        return replace(way, left=0) if now - way.since >= CALM_FOR else way
    if now - way.since < min(WELL_FOR << min(way.left, 10), LONGEST):
        return way
    return replace(way, relay=way.seen, since=now)


def _unfit(look: RelayObservation) -> str:
    """Why the relay must not be streamed from; empty when it may."""
    holder, told = look.lease.holder, look.told
    if holder is None or look.lease.mode == "follow":
        return "is not needed in a replica cluster"
    if told is None:
        return "does not answer"
    if told.member.instance == holder.instance:
        return "is the primary"
    if told.epoch < look.lease.epoch or told.upstream != holder.instance:
        return f"does not stream from {holder.instance}"
    if told.lsn + SEGMENT_SIZE <= look.lsn:
        return "has less WAL than is here"
    return ""


def _left(way: RelayState, why: str) -> RelayState:
    return replace(way, relay=None, since=0, ill_since=0, left=way.left + 1, why=why)


def _longer(now: int, since: int, limit: int) -> bool:
    return since > 0 and now - since >= limit


@dataclass(frozen=True, slots=True)
class Cascading:
    """What a cascading replica says to the primary. `timeline` is that of the last WAL that it holds."""

    epoch: int
    timeline: int
    upstream: str
    lsn: int
    lets_in: bool


def follows(told: Cascading, *, epoch: int, timeline: int, through: Collection[str]) -> bool:
    """Primary: whether `told` gets its WAL, from it or from a standby that streams from it: `through` names them all.
    It holds some of this very timeline, so nothing that it shows has left the line."""
    return (told.epoch, told.timeline) == (epoch, timeline) and told.upstream in through
