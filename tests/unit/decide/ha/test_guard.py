"""The guard that keeps a primary from fencing, in each mode and between modes, and when it yields the Lease."""

from __future__ import annotations

from dataclasses import replace

import pytest

from matriarch.agent.clock import SECOND
from matriarch.agent.election.renewals import ALONE_INTERVAL as OFTEN
from matriarch.agent.election.renewals import ASYNC_INTERVAL, DEFAULT_INTERVAL, renewal_interval
from matriarch.agent.heartbeat.clock_jump import jumped
from matriarch.decide.ha.election import ASYNC_FENCE, ASYNC_LEASE
from matriarch.decide.ha.guard import RESTART_TIMEOUT, Guard, guard_during, guard_of, should_yield
from matriarch.decide.ha.lease import LeaseState
from matriarch.decide.ha.member import Member
from matriarch.decide.ha.voters import VoterChange

A, B, C = (Member(f"orders-{i}", f"{i}" * 12) for i in (1, 2, 3))
QUORUM = LeaseState(epoch=5, holder=A, bootstrap="orders-1", mode="quorum", voters=(B, C), k=1)
ASYNCHRONOUS = replace(QUORUM, mode="async", k=0)
ALONE = replace(QUORUM, mode="alone", voters=(), k=0)


@pytest.mark.parametrize(
    ("lease", "guard"),
    [(ALONE, None), (QUORUM, Guard((B, C), 1)), (ASYNCHRONOUS, Guard((B, C), 0, by_lease=True))],
)
def test_guard_of_each_lease_mode(lease: LeaseState, guard: Guard | None) -> None:
    assert guard_of(lease) == guard


@pytest.mark.parametrize(
    ("lease", "change", "guard"),
    [
        (QUORUM, VoterChange("to-async", "async", (B,), 0), Guard((B, C), 1, by_lease=True)),
        (ASYNCHRONOUS, VoterChange("to-quorum", "quorum", (B,), 1), Guard((B,), 1, by_lease=True)),
        (ALONE, VoterChange("to-async", "async", (B,), 0), Guard((), 0, by_lease=True)),
        (ALONE, VoterChange("to-quorum", "quorum", (B,), 1), None),
        (QUORUM, VoterChange("remove", "quorum", (B,), 1), Guard((B,), 1)),
        (QUORUM, VoterChange("add", "quorum", (B, C), 1), None),
        (ASYNCHRONOUS, VoterChange("candidates", "async", (B,), 0), None),
        (ASYNCHRONOUS, VoterChange("to-alone", "alone", (), 0), None),
    ],
)
def test_guard_required_before_a_voter_change_starts(
    lease: LeaseState, change: VoterChange, guard: Guard | None
) -> None:
    assert guard_during(lease, change) == guard


def test_renewals_come_often_enough_for_the_fence() -> None:
    assert renewal_interval(ASYNCHRONOUS, 0, by_lease=True) == ASYNC_INTERVAL
    assert 4 * ASYNC_INTERVAL * SECOND < ASYNC_FENCE
    assert renewal_interval(QUORUM, 2) == DEFAULT_INTERVAL
    assert renewal_interval(QUORUM, 0) == OFTEN
    assert renewal_interval(replace(ALONE, k=1), 0) == OFTEN, "on the way to quorum no voter answers yet"
    assert renewal_interval(replace(ASYNCHRONOUS, k=1), 0, by_lease=True) == OFTEN, (
        "the same applies to a voter lost during the change"
    )


def test_primary_that_cannot_start_yields_for_longer_than_the_lease_lasts() -> None:
    assert not should_yield(ASYNCHRONOUS, RESTART_TIMEOUT - 1), "a restart loses no data"
    assert should_yield(ASYNCHRONOUS, RESTART_TIMEOUT)
    assert should_yield(ASYNCHRONOUS, 2 * RESTART_TIMEOUT - 1)
    assert ASYNC_LEASE < RESTART_TIMEOUT
    assert not should_yield(ASYNCHRONOUS, 2 * RESTART_TIMEOUT), "it retries if no other instance was elected"
    assert should_yield(QUORUM, RESTART_TIMEOUT)
    assert not should_yield(ALONE, RESTART_TIMEOUT), "mode alone has no elections"


def test_machine_pause_is_detected_and_a_small_clock_step_is_not() -> None:
    assert jumped(0, ASYNC_FENCE + 1)
    assert not jumped(0, ASYNC_FENCE)
    assert not jumped(ASYNC_FENCE + 1, 0), "a clock that was set back hides nothing"
