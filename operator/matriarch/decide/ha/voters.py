"""Decide which replicas should be voters, one change at a time.

The primary asks for the next change, carries out its steps in the order that `STEPS` gives, and asks again. Each change
updates both the Lease and PostgreSQL, and the update that would be unsafe on its own comes last. At every instant, each
set that can acknowledge therefore intersects each set that can elect (I2, I7). See `docs/internals/protocol.md`.
Patroni's quorum commit is based on the same idea.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from typing import Literal

from matriarch.decide.ha.election import MAX_ASYNC_LAG
from matriarch.decide.ha.lease import LeaseState, Mode
from matriarch.decide.ha.lease_changes import successors
from matriarch.decide.ha.member import Member
from matriarch.postgres.lsn import SEGMENT_SIZE
from matriarch.postgres.standby_names import UNSATISFIABLE, render_names

REMOVE_AFTER = 10_000_000_000
"""A voter that has not streamed for this long is removed, so that an election needs fewer votes."""
DEGRADE_AFTER = 2_000_000_000
"""With `durability: preferred`, commits wait this long for an unavailable voter, and then only for available ones."""


@dataclass(frozen=True, slots=True)
class Stream:
    """One standby as the primary's PostgreSQL currently sees it."""

    member: Member
    streaming: bool
    lag_bytes: int


@dataclass(frozen=True, slots=True)
class DesiredQuorum:
    """The replication settings from the spec. `number` is 0 for a single instance."""

    instances: tuple[str, ...]
    number: int
    required: bool
    nonvoting: tuple[str, ...] = ()  # delayed and cascading replicas, which never acknowledge and are never elected
    asynchronous: bool = False  # commits wait for no replica; `number` is then 0


@dataclass(frozen=True, slots=True)
class VoterChange:
    """The next mode, voters and k for the Lease. `kind` selects the row of `STEPS` that makes the change."""

    kind: Literal["to-quorum", "add", "remove", "raise-k", "lower-k", "to-alone", "to-async", "candidates"]
    mode: Mode
    voters: tuple[Member, ...]
    k: int
    why: str = ""


VoterChangeStep = Literal["lease", "postgres", "barrier", "probe"]

STEPS: dict[str, tuple[VoterChangeStep, ...]] = {
    "to-quorum": ("probe", "postgres", "barrier", "lease"),
    "add": ("lease", "postgres"),
    "remove": ("postgres", "barrier", "lease"),
    "raise-k": ("postgres", "barrier", "lease"),
    "lower-k": ("lease", "postgres"),
    "to-alone": ("lease", "postgres"),
    "to-async": ("lease", "postgres"),
    "candidates": ("lease",),
}
"""The order of the steps for each kind of change.

`probe` sets `synchronous_standby_names` to a name that no standby has, until a commit is seen waiting (S5). `guard.py`
determines the fencing rule during a change.
"""


def next_change(
    lease: LeaseState, desired: DesiredQuorum, streams: Sequence[Stream], absent_for: dict[Member, int]
) -> VoterChange | None:
    """Return the next change of voters, or None if none is due.

    `absent_for` maps each voter to the nanoseconds for which it has not streamed. A value of 0 or no entry means it
    streams.
    """
    wanted = set(desired.instances) - set(lease.leaving) - set(desired.nonvoting)
    # A member joins the voters only with less than one segment of lag, so that adding it delays no commit for long.
    ready = sorted(
        s.member for s in streams if s.streaming and s.lag_bytes < SEGMENT_SIZE and s.member.instance in wanted
    )
    streaming = {s.member for s in streams if s.streaming}
    if lease.holder is not None and lease.holder.instance not in wanted and not desired.asynchronous:
        # The primary must hand over before it is removed, and only a voter can take over. It needs one even if a single
        # instance is to remain.
        desired = replace(desired, number=max(1, desired.number))
    if desired.asynchronous and lease.mode != "async":
        # Leave mode `quorum` even if no replica is ready, because this change is then what unblocks writes.
        candidates = tuple(ready) or lease.voters
        return VoterChange("to-async", "async", candidates, 0, "sync.mode is async") if candidates else None
    if lease.mode != "quorum" and not desired.asynchronous and (k := _achievable_quorum(desired, len(ready))):
        return VoterChange("to-quorum", "quorum", tuple(ready), k, "enough standbys are streaming")
    if lease.mode == "async":
        return _next_of_async(lease, desired, wanted, streams, absent_for)
    if lease.mode == "alone":
        return None
    if desired.number == 0:
        return VoterChange("to-alone", "alone", (), 0, "the spec needs no voters")
    if lease.k > desired.number:
        return VoterChange("lower-k", "quorum", lease.voters, desired.number, f"number is {desired.number}")
    for gone, cause in _removable(lease, wanted, streaming, absent_for):
        rest = tuple(v for v in lease.voters if v != gone)
        if sum(v in streaming for v in rest) >= lease.k:
            return VoterChange("remove", "quorum", rest, lease.k, cause)
    if fresh := [m for m in ready if m not in lease.voters]:
        voters = tuple(sorted((*lease.voters, fresh[0])))
        return VoterChange("add", "quorum", voters, lease.k, f"{fresh[0].instance} is streaming")
    if lease.k < (k := _achievable_quorum(desired, sum(v in streaming for v in lease.voters))):
        return VoterChange("raise-k", "quorum", lease.voters, k, f"number is {desired.number}")
    left = sum(absent_for.get(v, 0) < DEGRADE_AFTER for v in lease.voters)
    if desired.required or left >= lease.k:
        return None
    if not left:
        return VoterChange("to-alone", "alone", (), 0, "no voter answers, and durability is preferred")
    if left == sum(v in streaming for v in lease.voters):  # otherwise another voter may still return
        return VoterChange(
            "lower-k", "quorum", lease.voters, left, f"{left} voters answer, and durability is preferred"
        )
    return None


def _achievable_quorum(desired: DesiredQuorum, available: int) -> int:
    """Return the k that `available` streaming replicas allow, or 0 if they are too few."""
    return min(desired.number, available) if available >= desired.number or not desired.required else 0


def _next_of_async(
    lease: LeaseState,
    desired: DesiredQuorum,
    wanted: set[str],
    streams: Sequence[Stream],
    absent_for: dict[Member, int],
) -> VoterChange | None:
    """Return the next change to the failover candidates in mode `async`.

    The last candidate stays listed while it is unavailable, because it is only elected if it lags little. A candidate
    that is leaving the cluster stays listed until another one streams.
    """
    assert lease.holder is not None
    if desired.number == 0 and not desired.asynchronous:
        return VoterChange("to-alone", "alone", (), 0, "the spec needs no voters")
    near = {s.member for s in streams if s.streaming and s.lag_bytes <= MAX_ASYNC_LAG}
    # Joining requires half the limit, so that a replica near the limit does not flap.
    caught_up = (s.member for s in streams if s.streaming and s.lag_bytes <= MAX_ASYNC_LAG // 2)
    fresh = sorted(m for m in caught_up if m.instance in wanted and m not in lease.voters)
    removable = next(_removable(lease, wanted, {s.member for s in streams if s.streaming}, absent_for), None)
    if removable is None:
        far = next((s for s in streams if s.streaming and s.member in lease.voters and s.member not in near), None)
        removable = (far.member, f"{far.member.instance} is {far.lag_bytes >> 20} MiB behind") if far else None
    if removable is not None and removable[0].instance not in wanted and not wanted <= {lease.holder.instance}:
        # Its volume is deleted next, so another candidate must be receiving the writes by then.
        others = {v for v in lease.voters if v != removable[0]}
        removable = removable if any(s.streaming and s.member in others for s in streams) else None
    if removable is not None and (rest := tuple(v for v in lease.voters if v != removable[0])):
        return VoterChange("candidates", "async", rest, 0, removable[1])
    if fresh:
        return VoterChange(
            "candidates", "async", tuple(sorted((*lease.voters, fresh[0]))), 0, f"{fresh[0].instance} is streaming"
        )
    if removable is not None and removable[0].instance not in wanted:
        return VoterChange("to-alone", "alone", (), 0, removable[1])
    return None


def _removable(
    lease: LeaseState, wanted: set[str], streaming: set[Member], absent_for: dict[Member, int]
) -> Iterator[tuple[Member, str]]:
    """Yield the voters that may be removed, each with its reason, in order of precedence.

    A voter whose instance has returned as another incarnation is certainly gone.
    """
    for v in lease.voters:
        if v.instance not in wanted:
            yield v, f"{v.instance} is leaving"
    for v in lease.voters:
        if v not in streaming and any(s.instance == v.instance for s in streaming):
            yield v, f"{v.instance} has a new volume"
    for v in lease.voters:
        if v not in streaming and absent_for.get(v, 0) >= REMOVE_AFTER:
            yield v, f"{v.instance} has not streamed for {REMOVE_AFTER // 1_000_000_000} s"


def standby_names(lease: LeaseState, desired: DesiredQuorum) -> str:
    """Return the primary's `synchronous_standby_names` for the current Lease.

    The value is never empty in mode `quorum`, nor with `required` before clients were first admitted (I5). It is empty
    in mode `async`. It is also empty in mode `alone` if clients may already rely on writes succeeding: with a single
    instance, with `preferred`, or when a cluster that has clients grows from one instance.
    """
    if lease.mode == "quorum":
        return render_names(lease.k, map(str, lease.voters))
    if lease.mode == "alone" and desired.number and desired.required and not lease.opened:
        return UNSATISFIABLE
    return ""


def names_if_elected(lease: LeaseState, me: Member) -> str:
    """Return the `synchronous_standby_names` that `me` would need if it were elected now.

    A voter runs with this value in advance, so that an election needs no configuration reload. The value has no effect
    on a standby, and the winner checks it again.

    Mode `async` would need no names. A standby still runs with a placeholder, in case the Lease is in mode `quorum` by
    the time it is elected. Names that are added at promotion do not take effect in every backend at once, whereas
    removing names does no harm (S5).
    """
    if lease.mode != "quorum" or me not in lease.voters or lease.holder is None:
        return UNSATISFIABLE
    return render_names(lease.k, map(str, successors(lease, me)))
