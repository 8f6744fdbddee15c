"""Share one read among the requests of all open dashboards."""

from __future__ import annotations

import asyncio
import math
import time
from collections.abc import Callable, Coroutine
from typing import Any, Generic, TypeVar

T = TypeVar("T")


class SharedRead(Generic[T]):
    """The result or error of `read`, reused for `max_age` seconds after it ended."""

    def __init__(self, read: Callable[[], Coroutine[Any, Any, T]], max_age: float) -> None:
        self._read = read
        self._max_age = max_age
        self._current: asyncio.Task[T] | None = None
        self._finished: asyncio.Task[T] | None = None
        self._expires = math.inf

    async def get(self, patience: float | None = None) -> T:
        """Return a current result, or the previous one if a new read takes longer than `patience` seconds."""
        if self._current is None or time.monotonic() >= self._expires:
            self._current, self._expires = asyncio.create_task(self._read()), math.inf
            self._current.add_done_callback(self._on_done)
        task = self._current
        await asyncio.wait([task], timeout=patience if self._finished is not None else None)
        return (task if task.done() or self._finished is None else self._finished).result()

    def invalidate(self) -> None:
        self._current = None

    def _on_done(self, task: asyncio.Task[T]) -> None:
        if not task.cancelled():
            task.exception()  # mark it as retrieved, in case every caller has stopped waiting
        if task is self._current:
            self._finished, self._expires = task, time.monotonic() + self._max_age
