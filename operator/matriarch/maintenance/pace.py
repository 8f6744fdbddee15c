"""Keep heavy work inside its window, and slow enough for the application and the replicas."""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass
from datetime import UTC, datetime

PAUSE_FACTOR = 3  # After a batch, the work rests this many times as long as the batch took.
MAX_PAUSE = 5.0  # seconds
LAG_POLL = 1.0  # seconds


class OutOfTime(Exception):  # noqa: N818 - named after the outcome
    """The deadline has passed. The message completes the task's report."""


@dataclass(slots=True)
class Pace:
    deadline: datetime
    lagging_replica: Callable[[], Awaitable[str | None]]
    activity: str = "Starting"
    """What the run is doing, for progress reports."""
    paused_seconds: float = 0.0
    _next_poll: float = 0.0

    @property
    def seconds_left(self) -> float:
        return (self.deadline - datetime.now(UTC)).total_seconds()

    def check_deadline(self) -> None:
        if self.seconds_left <= 0:
            raise OutOfTime("The window closed.")

    async def proceed(self, activity: str) -> None:
        """Return when the next piece of work may start. Raises OutOfTime."""
        self.check_deadline()
        if time.monotonic() >= self._next_poll:
            while replica := await self.lagging_replica():
                if self.seconds_left <= 0:
                    raise OutOfTime(f"The window closed while replica {replica} was lagging.")
                self.activity = f"Paused until replica {replica} catches up"
                await asyncio.sleep(LAG_POLL)
                self.paused_seconds += LAG_POLL
            self.check_deadline()
            self._next_poll = time.monotonic() + LAG_POLL
        self.activity = activity

    @asynccontextmanager
    async def batch(self, activity: str, *, weight: int = 1) -> AsyncIterator[None]:
        """Wait until a batch may start, and rest after it. `weight` multiplies the rest."""
        await self.proceed(activity)
        started = time.monotonic()
        yield
        await asyncio.sleep(min((time.monotonic() - started) * PAUSE_FACTOR * weight, MAX_PAUSE))
