"""The shared ticks of the agent's polling loops, and a candidate's delay between checks."""

from __future__ import annotations

import asyncio

import pytest
from hypothesis import given
from hypothesis import strategies as st

from matriarch.agent.election.candidate import next_check_delay
from matriarch.agent.ticks import TICK_INTERVAL, next_tick, until_tick
from matriarch.decide.ha.election import VoteResponse


@given(now=st.floats(0, 1e7), intervals=st.integers(1, 10))
def test_next_tick_is_aligned_and_never_immediate(now: float, intervals: int) -> None:
    remaining = until_tick(now, intervals)
    assert TICK_INTERVAL / 10 <= remaining <= intervals * TICK_INTERVAL + TICK_INTERVAL / 10
    assert (now + remaining) / (intervals * TICK_INTERVAL) == pytest.approx(
        round((now + remaining) / (intervals * TICK_INTERVAL)), abs=1e-6
    )


@given(now=st.floats(0, 1e7), early=st.floats(0, TICK_INTERVAL / 20))
def test_a_timer_that_fires_early_does_not_fire_twice(now: float, early: float) -> None:
    woken = now + until_tick(now) - early
    assert until_tick(woken) > TICK_INTERVAL / 2


async def test_tasks_that_begin_at_different_times_wake_together() -> None:
    loop = asyncio.get_running_loop()
    woken = []

    async def wait_for_tick(after: float) -> None:
        await asyncio.sleep(after)
        await next_tick(5)
        woken.append(round(loop.time() / (5 * TICK_INTERVAL), 1))

    await next_tick(5)
    await asyncio.gather(wait_for_tick(0.0), wait_for_tick(0.05), wait_for_tick(0.11))
    assert len(set(woken)) == 1


@pytest.mark.parametrize(
    ("wait", "leads", "seconds"),
    [
        pytest.param(None, False, TICK_INTERVAL, id="unknown wait: next tick"),
        pytest.param(250_000_000, False, 0.25, id="a beat is due in 250 ms"),
        pytest.param(-5, False, TICK_INTERVAL, id="overdue"),
        pytest.param(3_000_000_000, False, 0.5, id="promised to another for 3 s: still checks twice a second"),
        pytest.param(None, True, 0.5, id="leads"),
    ],
)
def test_candidate_check_delay(wait: int | None, leads: bool, seconds: float) -> None:
    assert next_check_delay(VoteResponse(yes=False, why="", wait=wait), leads=leads) == seconds
