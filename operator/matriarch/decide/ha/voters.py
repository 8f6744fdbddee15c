"""Who the voters should be, one change at a time.

The holder asks for the next change, carries out its steps in the order that `steps` gives, and asks again. Whichever
side would be too weak alone is changed last, so that at every instant each set that can acknowledge meets each set
that can elect (I2, I7). Sources: `docs/protocol.md` and Patroni's quorum commit for the same idea in other words.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from typing import Literal

from matriarch.decide.ha.election import MOST_BEHIND
from matriarch.decide.ha.lease import LeaseState, Mode
from matriarch.decide.ha.lease_changes import successors
from matriarch.decide.ha.member import Member
from matriarch.postgres.lsn import SEGMENT_SIZE
from matriarch.postgres.standby_names import NOBODY, render_names

"""A member joins the voters with less lag than this, so that adding it holds up no commit for long."""
REMOVE_AFTER = 10_000_000_000
"""A voter that has not streamed for so long is removed, which leaves an election with fewer to ask."""
DEGRADE_AFTER = 2_000_000_000
"""With `durability: preferred`, commits wait this long for a voter that is away, then only for those that are there."""


@dataclass(frozen=True, slots=True)
class Stream:
    """One standby as the holder's PostgreSQL sees it now."""

    member: Member
    streaming: bool
    lag_bytes: int


@dataclass(frozen=True, slots=True)
class DesiredQuorum:
    """What the spec asks for; `number` 0 stands for a single instance."""

    instances: tuple[str, ...]
    number: int
    required: bool
    nonvoting: tuple[str, ...] = ()  # delayed and cascading ones: they acknowledge nothing and are never elected
    asynchronous: bool = False  # no commit waits for a replica; `number` is 0 then


@dataclass(frozen=True, slots=True)
class VoterChange:
    """What the Lease shall say next, and which row of the table brings it there."""

    kind: Literal["to-quorum", "add", "remove", "raise-k", "lower-k", "to-alone", "to-async", "candidates"]
    mode: Mode
    voters: tuple[Member, ...]
    k: int
    why: str = ""


Step = Literal["lease", "postgres", "barrier", "probe"]

STEPS: dict[str, tuple[Step, ...]] = {
    "to-quorum": ("probe", "postgres", "barrier", "lease"),
    "add": ("lease", "postgres"),
    "remove": ("postgres", "barrier", "lease"),
    "raise-k": ("postgres", "barrier", "lease"),
    "lower-k": ("lease", "postgres"),
    "to-alone": ("lease", "postgres"),
    "to-async": ("lease", "postgres"),
    "candidates": ("lease",),
}
"""The order of each row. `probe`: names that nobody has, until a commit is seen waiting (S5). What guards the holder
meanwhile is said by `guard.py`."""


def next_change(
    lease: LeaseState, wish: DesiredQuorum, streams: Sequence[Stream], away: dict[Member, int]
) -> VoterChange | None:
    """The next change, or None. `away`: for how many ns each voter has not streamed (0 or absent: it streams)."""
    wanted = set(wish.instances) - set(lease.leaving) - set(wish.nonvoting)
    ready = sorted(
        s.member for s in streams if s.streaming and s.lag_bytes < SEGMENT_SIZE and s.member.instance in wanted
    )
    streaming = {s.member for s in streams if s.streaming}
    if lease.holder is not None and lease.holder.instance not in wanted and not wish.asynchronous:
        # It hands over before it goes, and only a voter can take over: also where one instance is to be left.
        wish = replace(wish, number=max(1, wish.number))
    if wish.asynchronous and lease.mode != "async":
        # From quorum also with nobody there: then it is what lets writes go on.
        candidates = tuple(ready) or lease.voters
        return VoterChange("to-async", "async", candidates, 0, "sync.mode is async") if candidates else None
    if lease.mode != "quorum" and not wish.asynchronous and (k := _within_reach(wish, len(ready))):
        return VoterChange("to-quorum", "quorum", tuple(ready), k, "enough standbys stream")
    if lease.mode == "async":
        return _next_of_async(lease, wish, wanted, streams, away)
    if lease.mode == "alone":
        return None
    if wish.number == 0:
        return VoterChange("to-alone", "alone", (), 0, "one instance is wanted")
    if lease.k > wish.number:
        return VoterChange("lower-k", "quorum", lease.voters, wish.number, f"number is {wish.number}")
    for gone, why in _removable(lease, wanted, streaming, away):
        rest = tuple(v for v in lease.voters if v != gone)
        if sum(v in streaming for v in rest) >= lease.k:
            return VoterChange("remove", "quorum", rest, lease.k, why)
    if fresh := [m for m in ready if m not in lease.voters]:
        voters = tuple(sorted((*lease.voters, fresh[0])))
        return VoterChange("add", "quorum", voters, lease.k, f"{fresh[0].instance} streams")
    if lease.k < (k := _within_reach(wish, sum(v in streaming for v in lease.voters))):
        return VoterChange("raise-k", "quorum", lease.voters, k, f"number is {wish.number}")
    left = sum(away.get(v, 0) < DEGRADE_AFTER for v in lease.voters)
    if wish.required or left >= lease.k:
        return None
    if not left:
        return VoterChange("to-alone", "alone", (), 0, "no voter answers, and durability is preferred")
    if left == sum(v in streaming for v in lease.voters):  # else one may come yet
        return VoterChange("lower-k", "quorum", lease.voters, left, f"{left} answer, and durability is preferred")
    return None


def _within_reach(wish: DesiredQuorum, there: int) -> int:
    """The k for so many that stream; 0 while they are too few."""
    return min(wish.number, there) if there >= wish.number or not wish.required else 0


def _next_of_async(
    lease: LeaseState, wish: DesiredQuorum, wanted: set[str], streams: Sequence[Stream], away: dict[Member, int]
) -> VoterChange | None:
    """Candidates come and go. The last one stays listed while it is away: it is elected only if it lacks little. One
    that leaves stays while no other streams."""
    assert lease.holder is not None
    if wish.number == 0 and not wish.asynchronous:
        return VoterChange("to-alone", "alone", (), 0, "one instance is wanted")
    near = {s.member for s in streams if s.streaming and s.lag_bytes <= MOST_BEHIND}
    # Half of it, lest one at the edge come and go all the time.
    caught_up = (s.member for s in streams if s.streaming and s.lag_bytes <= MOST_BEHIND // 2)
    fresh = sorted(m for m in caught_up if m.instance in wanted and m not in lease.voters)
    removable = next(_removable(lease, wanted, {s.member for s in streams if s.streaming}, away), None)
    if removable is None:
        far = next((s for s in streams if s.streaming and s.member in lease.voters and s.member not in near), None)
        removable = (far.member, f"{far.member.instance} is {far.lag_bytes >> 20} MiB behind") if far else None
    if removable is not None and removable[0].instance not in wanted and not wanted <= {lease.holder.instance}:
        # Its volume goes next, so another candidate must get what is written by then.
        others = {v for v in lease.voters if v != removable[0]}
        removable = removable if any(s.streaming and s.member in others for s in streams) else None
    if removable is not None and (rest := tuple(v for v in lease.voters if v != removable[0])):
        return VoterChange("candidates", "async", rest, 0, removable[1])
    if fresh:
        return VoterChange(
            "candidates", "async", tuple(sorted((*lease.voters, fresh[0]))), 0, f"{fresh[0].instance} streams"
        )
    if removable is not None and removable[0].instance not in wanted:
        return VoterChange("to-alone", "alone", (), 0, removable[1])
    return None


def _removable(
    lease: LeaseState, wanted: set[str], streaming: set[Member], away: dict[Member, int]
) -> Iterator[tuple[Member, str]]:
    """The voters that may be removed, and why, the first one first. One whose instance came back as another incarnation
    is gone for certain."""
    for v in lease.voters:
        if v.instance not in wanted:
            yield v, f"{v.instance} is leaving"
    for v in lease.voters:
        if v not in streaming and any(s.instance == v.instance for s in streaming):
            yield v, f"{v.instance} has a new volume"
    for v in lease.voters:
        if v not in streaming and away.get(v, 0) >= REMOVE_AFTER:
            yield v, f"{v.instance} has not streamed for {REMOVE_AFTER // 1_000_000_000} s"


def standby_names(lease: LeaseState, wish: DesiredQuorum) -> str:
    """`synchronous_standby_names` of the holder for what the Lease says.

    Never empty where `required` was asked for and clients have not been let in yet, nor in mode quorum (I5). It is
    empty in mode async, and while the Lease says `alone` and somebody may already rely on writes going on: a single
    instance, `preferred`, or a cluster that grows from one instance and has clients.
    """
    if lease.mode == "quorum":
        return render_names(lease.k, map(str, lease.voters))
    if lease.mode == "alone" and wish.number and wish.required and not lease.opened:
        return NOBODY
    return ""


def names_if_elected(lease: LeaseState, me: Member) -> str:
    """The names that `me` would need if it were elected now: what a voter runs with, so that an election has no
    configuration to wait for. A standby acknowledges nothing by them, and whoever is elected compares them again.

    In mode async that is none at all. A standby runs with names all the same, lest it be elected by a Lease that says
    quorum by then: names that appear at a promotion are not in force for every backend at once, ones that vanish do
    no harm (S5).
    """
    if lease.mode != "quorum" or me not in lease.voters or lease.holder is None:
        return NOBODY
    return render_names(lease.k, map(str, successors(lease, me)))
