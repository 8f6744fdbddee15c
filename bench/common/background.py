"""Repeat an action in a thread beside a measurement."""

from __future__ import annotations

import contextlib
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor

LAST_ACTION_TIMEOUT = 120


@contextlib.contextmanager
def repeating(action: Callable[[], object], seconds: float) -> Iterator[None]:
    """Run `action` at this interval during the block. An error ends the repetition, and is raised after the block."""
    stop = threading.Event()

    def repeat() -> None:
        while not stop.wait(seconds - time.monotonic() % seconds):
            action()

    pool = ThreadPoolExecutor(1)
    repetition = pool.submit(repeat)
    try:
        yield
    finally:
        stop.set()
        pool.shutdown(wait=False)
    repetition.result(LAST_ACTION_TIMEOUT)
