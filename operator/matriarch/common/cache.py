"""Share the result of slow work between requests, so that the load on the database does not depend on the callers."""

from __future__ import annotations

import asyncio
import math
import time
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Generic, TypeVar

T = TypeVar("T")

_MAX_AGE = 300.0  # seconds


class Cached(Generic[T]):
    """Runs `compute` on demand, never twice at once, and keeps its result for at least `max_age` seconds."""

    def __init__(self, compute: Callable[[], Awaitable[T]], max_age: float, *, idle_factor: float = 4) -> None:
        """Slow work is repeated less often: its result is also kept for `idle_factor` times its duration."""
        self._compute = compute
        self._max_age = max_age
        self._idle_factor = idle_factor
        self._task: asyncio.Task[T] | None = None
        self._expires = 0.0
        self._finished = math.inf
        self._latest: T | None = None

    @property
    def age(self) -> float:
        """The seconds since the result was computed, or 0 while there is none."""
        return max(0.0, time.monotonic() - self._finished)

    async def get(self, *, may_be_old: bool = False) -> T:
        """Wait for a current result, or with `may_be_old` for any valid one. An exception is cached like a result."""
        return await asyncio.shield(self._current_task(may_be_old))

    async def latest(self, wait: float, *, may_be_old: bool = False) -> T | None:
        """Wait up to `wait` seconds for a current result. After that, return the previous one, if there is any."""
        done, _ = await asyncio.wait([self._current_task(may_be_old)], timeout=wait)
        return done.pop().result() if done else self._latest

    def invalidate(self) -> None:
        """Start again at the next request, without waiting for work that began earlier."""
        self._task = None
        self._finished = math.inf

    def _current_task(self, may_be_old: bool) -> asyncio.Task[T]:
        if self._task is None or (time.monotonic() >= self._expires and not may_be_old):
            self._task = asyncio.ensure_future(self._compute())
            self._expires = self._finished = math.inf
            self._task.add_done_callback(partial(self._on_done, time.monotonic()))
        return self._task

    def _on_done(self, started: float, task: asyncio.Task[T]) -> None:
        succeeded = not task.cancelled() and task.exception() is None  # retrieved even if no caller waits
        if task is self._task:
            now = self._finished = time.monotonic()
            self._expires = now + max(self._max_age, min(self._idle_factor * (now - started), _MAX_AGE))
            if succeeded:
                self._latest = task.result()
