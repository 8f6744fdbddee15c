"""How a cascading replica chooses its upstream on each poll."""

from __future__ import annotations

from dataclasses import replace

import pytest

from matriarch.decide.ha.lease import LeaseState
from matriarch.decide.ha.member import Member
from matriarch.decide.instance.relay import (
    BACKOFF_RESET_AFTER,
    FAULT_GRACE,
    MAX_HEALTHY_TIME,
    MIN_HEALTHY_TIME,
    SECOND,
    STALL_TIMEOUT,
    Cascading,
    RelayObservation,
    RelayState,
    RelayStatus,
    choose_relay,
    follows,
    update_relay_state,
)
from matriarch.postgres.lsn import SEGMENT_SIZE

A, B, C = (Member(f"orders-{i}", f"{i}" * 12) for i in (1, 2, 3))
LEASE = LeaseState(epoch=5, holder=A, bootstrap="orders-1", mode="quorum", voters=(B, C), k=1)
LSN = 10 * SEGMENT_SIZE
HEALTHY = RelayStatus(B, 5, "orders-1", LSN)
START = 1000 * SECOND
OBSERVED = RelayObservation(START, LEASE, HEALTHY, LSN)
BY_RELAY = RelayState(A, relay=B, seen=B, since=START)


def poll_for(state: RelayState, observation: RelayObservation, seconds: int) -> RelayState:
    """Update the state once per second with the same observation."""
    for second in range(seconds + 1):
        state = update_relay_state(state, replace(observation, now=observation.now + second * SECOND))
    return state


def test_replica_starts_on_primary_and_moves_to_relay_that_stays_healthy() -> None:
    patience = MIN_HEALTHY_TIME // SECOND
    assert poll_for(RelayState(), OBSERVED, patience - 1).relay is None
    assert poll_for(RelayState(), OBSERVED, patience).relay == B


def test_voter_stays_on_the_primary() -> None:
    """Commits may wait for the replica until the primary has removed it from the voters."""
    assert poll_for(RelayState(), replace(OBSERVED, votes=True), 300).relay is None


AFTER_FAILOVER = replace(LEASE, epoch=6, holder=C, voters=(A, B))


@pytest.mark.parametrize(
    ("observation", "at_once"),
    [
        pytest.param(replace(OBSERVED, status=None), False, id="relay agent does not answer"),
        pytest.param(replace(OBSERVED, status=replace(HEALTHY, upstream="")), False, id="relay receives no WAL"),
        pytest.param(
            replace(OBSERVED, status=replace(HEALTHY, upstream="orders-3")), False, id="relay has another upstream"
        ),
        pytest.param(replace(OBSERVED, status=replace(HEALTHY, epoch=4)), False, id="relay is on an older epoch"),
        pytest.param(
            replace(OBSERVED, status=replace(HEALTHY, lsn=LSN - SEGMENT_SIZE)), False, id="relay LSN went backwards"
        ),
        pytest.param(
            replace(OBSERVED, status=replace(HEALTHY, member=replace(B, incarnation="new"))),
            True,
            id="relay was re-cloned",
        ),
        pytest.param(replace(OBSERVED, status=replace(HEALTHY, member=C)), True, id="another relay is chosen"),
        pytest.param(replace(OBSERVED, lease=AFTER_FAILOVER), True, id="new primary that the relay has not seen"),
        pytest.param(
            replace(OBSERVED, lease=AFTER_FAILOVER, status=replace(HEALTHY, epoch=6, upstream="orders-3")),
            True,
            id="new primary that the relay already follows",
        ),
        pytest.param(replace(OBSERVED, lease=replace(LEASE, epoch=6, holder=B)), True, id="relay became the primary"),
        pytest.param(replace(OBSERVED, lease=replace(LEASE, mode="follow", voters=())), True, id="a replica cluster"),
        pytest.param(replace(OBSERVED, runs=False), True, id="this replica has just started"),
        pytest.param(replace(OBSERVED, votes=True), True, id="this replica is still a voter"),
        pytest.param(replace(OBSERVED, silent_since=START - FAULT_GRACE), True, id="no stream from relay for too long"),
        pytest.param(replace(OBSERVED, still_since=START - STALL_TIMEOUT), True, id="relay forwards no WAL"),
    ],
)
def test_replica_leaves_an_unusable_relay(observation: RelayObservation, *, at_once: bool) -> None:
    assert (update_relay_state(BY_RELAY, observation).relay is None) is at_once
    assert poll_for(BY_RELAY, observation, FAULT_GRACE // SECOND).relay is None


@pytest.mark.parametrize(
    "observation",
    [
        pytest.param(OBSERVED, id="healthy"),
        pytest.param(
            replace(OBSERVED, status=replace(HEALTHY, epoch=6, upstream="orders-3")),
            id="local copy of the Lease is older",
        ),
        pytest.param(
            replace(OBSERVED, lease=replace(LEASE, epoch=6), status=replace(HEALTHY, epoch=6)), id="reclaimed"
        ),
        pytest.param(replace(OBSERVED, silent_since=START), id="stream is starting"),
        pytest.param(replace(OBSERVED, lsn=LSN + 1), id="relay is slightly behind because it was polled earlier"),
    ],
)
def test_replica_keeps_a_usable_relay(observation: RelayObservation) -> None:
    assert update_relay_state(BY_RELAY, observation).relay == B


def test_relay_is_kept_while_its_agent_restarts() -> None:
    state = poll_for(BY_RELAY, replace(OBSERVED, status=None), FAULT_GRACE // SECOND - 1)
    later = replace(OBSERVED, now=START + FAULT_GRACE)
    assert poll_for(state, later, 60) == BY_RELAY


def _seconds_until_back(state: RelayState, now: int) -> tuple[RelayState, int]:
    for second in range(1, 2000):
        state = update_relay_state(state, replace(OBSERVED, now=now + second * SECOND))
        if state.relay is not None:
            return state, second
    raise AssertionError("the replica never returned to the relay")


def test_repeated_relay_failures_back_off_up_to_a_limit() -> None:
    state = BY_RELAY
    now = START
    waited = []
    for _ in range(8):
        state = update_relay_state(state, replace(OBSERVED, now=now, silent_since=now - FAULT_GRACE))
        assert state.relay is None
        state, seconds = _seconds_until_back(state, now)
        now += seconds * SECOND
        waited.append(seconds)
    assert waited == [61, 121, 241, 481, 601, 601, 601, 601]
    assert max(waited) <= MAX_HEALTHY_TIME // SECOND + 1
    state = update_relay_state(state, replace(OBSERVED, now=now + BACKOFF_RESET_AFTER))
    assert state.departures == 0, "a long healthy period resets the backoff"


def test_flapping_relay_is_not_used() -> None:
    state = RelayState()
    for second in range(0, 600, 20):
        state = poll_for(state, replace(OBSERVED, now=START + second * SECOND), 18)
        state = update_relay_state(state, replace(OBSERVED, now=START + (second + 19) * SECOND, status=None))
        assert state.relay is None


@pytest.mark.parametrize(
    ("wanted", "own", "voters", "before", "relay"),
    [
        pytest.param("orders-2", "orders-4", (B, C), "orders-3", "orders-2", id="named relay"),
        pytest.param("orders-2", "orders-4", (), "", "orders-2", id="named relay without voters"),
        pytest.param("", "orders-4", (B, C), "", "orders-2", id="defaults to a voter"),
        pytest.param("", "orders-5", (B, C), "", "orders-3", id="next replica uses the next voter"),
        pytest.param("", "orders-4", (B, C), "orders-3", "orders-3", id="previous relay is kept"),
        pytest.param("", "orders-4", (B,), "orders-3", "orders-2", id="previous relay no longer votes"),
        pytest.param("", "orders-4", (), "orders-3", "", id="no voters"),
    ],
)
def test_choose_relay_prefers_named_then_previous_then_any_voter(
    wanted: str, own: str, voters: tuple[Member, ...], before: str, relay: str
) -> None:
    assert choose_relay(wanted, own, replace(LEASE, voters=voters), before) == relay


REPORT = Cascading(epoch=5, timeline=3, upstream="orders-2", lsn=LSN, accepts_clients=True)


@pytest.mark.parametrize(
    ("report", "expected"),
    [
        pytest.param(REPORT, True, id="through a streaming replica"),
        pytest.param(replace(REPORT, upstream="orders-1"), True, id="from the primary"),
        pytest.param(replace(REPORT, upstream="orders-3"), False, id="through a replica without a stream"),
        pytest.param(replace(REPORT, upstream=""), False, id="no upstream"),
        pytest.param(replace(REPORT, epoch=4), False, id="older epoch"),
        pytest.param(replace(REPORT, timeline=2), False, id="older timeline"),
    ],
)
def test_primary_counts_cascading_replica_only_if_it_receives_current_wal(report: Cascading, *, expected: bool) -> None:
    assert follows(report, epoch=5, timeline=3, through={"orders-1", "orders-2"}) is expected
