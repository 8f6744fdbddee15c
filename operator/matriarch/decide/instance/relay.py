"""Decide whether a cascading replica streams from its relay (an upstream standby) or directly from the primary.

A relay reduces the primary's load but adds no safety. The replica leaves it when it is not a streaming standby of the
current primary. The replica returns once the relay has been healthy for a period that grows with each departure.

After a change of primary, every replica first follows the new primary directly, so that `decide/ha/attach.py` can
compare the local WAL with the primary's timeline history. A relay that still follows the old primary, or is rewound or
re-cloned meanwhile, therefore cannot add to that WAL. Pure.
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass, replace

from matriarch.decide.ha.lease import LeaseState
from matriarch.decide.ha.member import Member
from matriarch.postgres.lsn import SEGMENT_SIZE

SECOND = 1_000_000_000

MIN_HEALTHY_TIME, MAX_HEALTHY_TIME = 30 * SECOND, 600 * SECOND
"""How long a relay must be healthy before it is used. This doubles after each departure, up to MAX_HEALTHY_TIME."""
BACKOFF_RESET_AFTER = 1800 * SECOND
"""After streaming from a relay for this long, the replica resets its count of departures."""
FAULT_GRACE = 5 * SECOND
"""How long a fault is tolerated, so that an agent restart or a briefly broken stream causes no departure."""
STALL_TIMEOUT = 10 * SECOND
"""How long the relay may deliver nothing while the primary has more WAL. Replica repair would start soon after."""


@dataclass(frozen=True, slots=True)
class RelayStatus:
    """What a relay reports about itself.

    `upstream` is the instance that it streams from, or empty if there is none. `lsn` is the end of its WAL.
    """

    member: Member
    epoch: int
    upstream: str
    lsn: int


@dataclass(frozen=True, slots=True)
class RelayObservation:
    """One poll by a cascading replica.

    `status` is the relay's status, or None while it does not answer. `lsn` is where the local WAL ended before the
    relay was asked. Timestamps are boot-time nanoseconds, and 0 if the condition does not hold.
    """

    now: int
    lease: LeaseState
    status: RelayStatus | None
    lsn: int
    runs: bool = True  # the replica already follows an upstream; one that has just started begins at the primary
    votes: bool = False  # commits may still wait for this replica, so the primary must see its stream
    silent_since: int = 0  # since when the replica has had no stream
    still_since: int = 0  # since when the stream has delivered nothing although the primary has more WAL


@dataclass(frozen=True, slots=True)
class RelayState:
    """What a cascading replica remembers between polls. `relay` is set while it should stream from that member."""

    holder: Member | None = None
    relay: Member | None = None
    seen: Member | None = None  # the relay that `since` refers to
    since: int = 0  # when the relay became healthy or, while it is in use, when the replica moved to it
    unhealthy_since: int = 0
    departures: int = 0  # the number of recent departures from the relay
    why: str = ""  # why the relay is not used, worded to follow its name; empty while it is healthy


def choose_relay(wanted: str, own: str, lease: LeaseState, before: str) -> str:
    """Return the instance to use as the relay, or an empty string if there is none.

    A configured relay (`wanted`) takes precedence. Otherwise a voter is chosen, and the previous choice is kept as long
    as it is a voter.
    """
    if wanted:
        return wanted
    voters = sorted(v.instance for v in lease.voters if v.instance != own)
    if before in voters or not voters:
        return before if voters else ""
    return voters[int(own.rpartition("-")[2]) % len(voters)]  # spread the replicas over the relays


def update_relay_state(state: RelayState, observation: RelayObservation) -> RelayState:
    """Return the relay state after one poll."""
    lease = observation.lease
    status = observation.status
    now = observation.now
    if state.holder != lease.holder or lease.mode == "follow" or observation.votes or not observation.runs:
        state = RelayState(lease.holder, departures=state.departures)
    if status is not None and status.epoch > lease.epoch:
        return state  # this replica's Lease is out of date
    if status is not None and state.seen != status.member:
        state = replace(state, relay=None, seen=status.member, since=0, unhealthy_since=0)
    if cause := _rejection_reason(observation):
        unhealthy_since = state.unhealthy_since or now
        if state.relay is None:
            return replace(state, since=0, unhealthy_since=unhealthy_since, why=cause)
        return (
            _leave_relay(state, cause)
            if now - unhealthy_since >= FAULT_GRACE
            else replace(state, unhealthy_since=unhealthy_since)
        )
    state = replace(state, since=state.since or now, unhealthy_since=0, why="")
    if state.relay is not None:
        if _has_lasted(now, observation.silent_since, FAULT_GRACE) or _has_lasted(
            now, observation.still_since, STALL_TIMEOUT
        ):
            return _leave_relay(state, "forwards no WAL")
        return replace(state, departures=0) if now - state.since >= BACKOFF_RESET_AFTER else state
    if now - state.since < min(MIN_HEALTHY_TIME << min(state.departures, 10), MAX_HEALTHY_TIME):
        return state
    return replace(state, relay=state.seen, since=now)


def _rejection_reason(observation: RelayObservation) -> str:
    """Return why the relay must not be used, or an empty string if it may."""
    holder = observation.lease.holder
    status = observation.status
    if holder is None or observation.lease.mode == "follow":
        return "is not needed in a replica cluster"
    if status is None:
        return "does not answer"
    if status.member.instance == holder.instance:
        return "is the primary"
    if status.epoch < observation.lease.epoch or status.upstream != holder.instance:
        return f"does not stream from {holder.instance}"
    if status.lsn + SEGMENT_SIZE <= observation.lsn:
        return "has less WAL than this replica"
    return ""


def _leave_relay(state: RelayState, why: str) -> RelayState:
    return replace(state, relay=None, since=0, unhealthy_since=0, departures=state.departures + 1, why=why)


def _has_lasted(now: int, since: int, limit: int) -> bool:
    return since > 0 and now - since >= limit


@dataclass(frozen=True, slots=True)
class Cascading:
    """What a cascading replica reports to the primary. `timeline` is that of the last WAL that it has."""

    epoch: int
    timeline: int
    upstream: str
    lsn: int
    accepts_clients: bool


def follows(status: Cascading, *, epoch: int, timeline: int, through: Collection[str]) -> bool:
    """Return whether the reporting replica gets this primary's WAL, directly or through a streaming standby.

    `through` names the primary and those standbys. The replica must have WAL of the current timeline, which proves that
    it shows no data from a diverged history.
    """
    return (status.epoch, status.timeline) == (epoch, timeline) and status.upstream in through
