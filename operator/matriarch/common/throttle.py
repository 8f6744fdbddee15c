"""A rate limit in bytes per second, shared by all threads of a process."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable

_BURST_SECONDS = 1.0


class Throttle:
    """A thread-safe limiter to an average of `rate` bytes per second, with a burst of one second's worth after a pause.

    `sleep` is called without the lock held. An exception from it ends the caller's wait (see `StopFlag.sleep`).
    """

    def __init__(self, rate: int, sleep: Callable[[float], None], clock: Callable[[], float] = time.monotonic) -> None:
        self.rate = rate
        self._sleep = sleep
        self._clock = clock
        self._lock = threading.Lock()
        self._free_at = clock()  # when the bytes granted so far will have been transferred

    def __call__(self, size: int) -> None:
        """Wait until `size` bytes may be transferred. The time that they use up delays the next caller."""
        with self._lock:
            now = self._clock()
            start = max(self._free_at, now - _BURST_SECONDS)
            self._free_at = start + size / self.rate
        if start > now:
            self._sleep(start - now)
