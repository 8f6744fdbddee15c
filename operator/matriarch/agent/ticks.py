"""Shared ticks for the agent's periodic tasks, ten per second.

A task with its own timer would wake the process separately, and wake-ups are most of an idle agent's CPU cost.
"""

from __future__ import annotations

import asyncio

TICK_INTERVAL = 0.1  # seconds per tick


def until_tick(now: float, ticks: int = 1) -> float:
    """Return the seconds from `now` to the next whole multiple of `ticks` ticks, which is the same for all callers.

    A multiple less than a tenth of a tick away is skipped, because a timer may fire slightly early and would then fire
    twice.
    """
    every = ticks * TICK_INTERVAL
    left = every - now % every
    return left if left >= TICK_INTERVAL / 10 else left + every


async def next_tick(ticks: int = 1) -> None:
    """Sleep until the next shared tick, which is at most about `ticks` ticks away."""
    await asyncio.sleep(until_tick(asyncio.get_running_loop().time(), ticks))


async def sleep_aligned(seconds: float) -> None:
    """Sleep for up to about `seconds`, and wake on a shared tick."""
    await next_tick(max(round(seconds / TICK_INTERVAL), 1))
