"""Process items in a pool of worker threads. A failure stops all workers and is raised to the caller."""

from __future__ import annotations

import threading
from collections import deque
from collections.abc import Callable, Generator, Iterable
from concurrent.futures import Future, ThreadPoolExecutor
from typing import TypeVar

from matriarch.common.cancellation import StopFlag

T = TypeVar("T")
R = TypeVar("R")


def work(items: Iterable[T], workers: int, make: Callable[[], Callable[[int, T], R]], stop: StopFlag) -> list[R]:
    """Process each item, with its index, in one of `workers` threads, and return the results in item order.

    Each thread calls `make` once to get its own function, which can hold per-thread resources. A failure is raised
    after all threads have finished.
    """
    source = enumerate(items)
    lock = threading.Lock()
    failed = threading.Event()
    results: dict[int, R] = {}

    def run() -> None:
        try:
            do = make()
            while not failed.is_set():
                stop.check()
                with lock:
                    number, item = next(source, (-1, None))
                if item is None:
                    return
                results[number] = do(number, item)
        except BaseException:
            failed.set()
            raise

    with ThreadPoolExecutor(max_workers=workers, thread_name_prefix="pack") as pool:
        running = [pool.submit(run) for _ in range(workers)]
    for future in running:
        future.result()
    return [results[n] for n in sorted(results)]


def map_ahead(function: Callable[[T], R], items: Iterable[T], workers: int) -> Generator[R]:
    """Like `map`, but threads compute a few results in advance. Close the generator to end them early."""
    pending: deque[Future[R]] = deque()
    with ThreadPoolExecutor(max_workers=workers, thread_name_prefix="ahead") as pool:
        try:
            for item in items:
                pending.append(pool.submit(function, item))
                if len(pending) > 2 * workers:
                    yield pending.popleft().result()
            while pending:
                yield pending.popleft().result()
        finally:
            pool.shutdown(cancel_futures=True)  # After a failure, each queued item could wait for its own timeout.
