"""How fast a process may go: bytes a second that all of its threads take from together."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable


class Throttle:
    """At most `rate` bytes a second on average; who paused may catch up with a second's worth. For several threads.

    `sleep` is called without a lock; what it raises ends the caller's wait: see Stop.sleep.
    """

    def __init__(self, rate: int, sleep: Callable[[float], None], clock: Callable[[], float] = time.monotonic) -> None:
        self.rate, self._sleep, self._clock = rate, sleep, clock
        self._lock = threading.Lock()
        self._free_at = clock()

    def __call__(self, size: int) -> None:
        """Waits for the turn of `size` bytes. What they take is waited for by whoever comes next."""
        with self._lock:
            now = self._clock()
            start = max(self._free_at, now - 1.0)
            self._free_at = start + size / self.rate
        if start > now:
            self._sleep(start - now)
