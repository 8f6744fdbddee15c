"""Limit the request rate of each caller, and the number of requests in progress.

An open dashboard sends about five requests a second. The limits apply to each server process separately.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from matriarch.web.errors import TooManyRequests

REQUESTS_PER_SECOND = 100
BURST = 300
MAX_IN_PROGRESS = 256
MAX_IN_PROGRESS_PER_CALLER = 64
MAX_CALLERS = 4096


class Limiter:
    """A token bucket for each caller. Beyond MAX_CALLERS, the caller that was idle for longest is forgotten."""

    def __init__(self, clock: Callable[[], float] = time.monotonic) -> None:
        self._clock = clock
        self._buckets: dict[int, tuple[float, float]] = {}  # caller → (requests left, when they were counted)
        self._in_progress: list[int] = []

    @contextmanager
    def admit(self, caller: str) -> Iterator[None]:
        """Count one request for the duration of the block. Raises TooManyRequests."""
        key, now = hash(caller), self._clock()  # `caller` may be a token, which must not outlive its request
        if len(self._in_progress) >= MAX_IN_PROGRESS or self._in_progress.count(key) >= MAX_IN_PROGRESS_PER_CALLER:
            raise TooManyRequests("Too many requests are in progress: retry in a second.")
        left, counted_at = self._buckets.pop(key, (BURST, now))
        left = min(BURST, left + (now - counted_at) * REQUESTS_PER_SECOND)
        self._buckets[key] = (left - 1 if left >= 1 else left, now)
        if len(self._buckets) > MAX_CALLERS:
            del self._buckets[next(iter(self._buckets))]
        if left < 1:
            raise TooManyRequests(f"A caller may send {REQUESTS_PER_SECOND} requests a second: retry in a second.")
        self._in_progress.append(key)
        try:
            yield
        finally:
            self._in_progress.remove(key)
