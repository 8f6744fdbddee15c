"""Request the next ranges of an object while its reader processes the current one.

All readers in a process share one allowance, so memory does not grow with their number. A reader that gets none of it
makes its own requests. Background threads never retry, so an abandoned read does not wait out an outage.
"""

from __future__ import annotations

import threading
from collections import deque
from collections.abc import Callable, Generator, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from functools import partial

PER_READER, PER_PROCESS = 4, 6  # ranges that are requested but not yet consumed
_allowance = threading.BoundedSemaphore(PER_PROCESS)
_pool = ThreadPoolExecutor(PER_PROCESS, thread_name_prefix="read-ahead")  # starts its threads on demand


def read_ahead(
    offsets: Sequence[int], fetch: Callable[[int], bytes], retry: Callable[[Callable[[], bytes]], bytes]
) -> Generator[bytes]:
    """Yield `fetch(offset)` for each offset, in order. `retry` calls its argument until that succeeds."""
    ahead: deque[tuple[int, Future[bytes]]] = deque()

    def attempt(offset: int) -> bytes:
        if not ahead or ahead[0][0] != offset:
            return fetch(offset)
        try:
            return ahead.popleft()[1].result()
        finally:
            _allowance.release()

    try:
        for index, offset in enumerate(offsets):
            for later in offsets[index + len(ahead) : index + PER_READER]:
                if not _allowance.acquire(blocking=False):
                    break
                ahead.append((later, _pool.submit(fetch, later)))
            yield retry(partial(attempt, offset))
    finally:
        for _, request in ahead:
            request.cancel()
            _allowance.release()
