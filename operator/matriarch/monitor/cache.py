"""Share the result of slow work between requests, so that the load on the database does not depend on the callers."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable
from typing import Generic, TypeVar

T = TypeVar("T")

_IDLE_FACTOR = 4  # work that is slow is repeated less often
_LONGEST_AGE = 300.0  # seconds


class Cached(Generic[T]):
    """Runs `compute` on demand, never twice at once, and keeps its result for at least `max_age` seconds."""

    def __init__(self, compute: Callable[[], Awaitable[T]], max_age: float) -> None:
        self._compute = compute
        self._max_age = max_age
        self._task: asyncio.Task[T] | None = None
        self._expires = 0.0
        self._latest: T | None = None

    async def get(self) -> T:
        """Wait for a current result. An exception is cached like a result."""
        return await asyncio.shield(self._current_task())

    async def latest(self, wait: float) -> T | None:
        """Wait up to `wait` seconds for a current result. After that, return the previous one, if there is any."""
        done, _ = await asyncio.wait([self._current_task()], timeout=wait)
        return done.pop().result() if done else self._latest

    def _current_task(self) -> asyncio.Task[T]:
        if self._task is None or (self._task.done() and time.monotonic() >= self._expires):
            self._task = asyncio.create_task(self._refresh())
        return self._task

    async def _refresh(self) -> T:
        started = time.monotonic()
        try:
            result = self._latest = await self._compute()
            return result
        finally:
            now = time.monotonic()
            self._expires = now + max(self._max_age, min(_IDLE_FACTOR * (now - started), _LONGEST_AGE))
