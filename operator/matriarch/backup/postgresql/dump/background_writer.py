"""Process chunks in a background thread, behind a short queue.

A socket buffers about 200 KiB. Without a queue, the server's sending and our compression would alternate instead of
running in parallel.
"""

from __future__ import annotations

import queue
import threading
from collections.abc import Callable
from typing import Generic, TypeVar

T = TypeVar("T")

_MAX_QUEUED_PIECES = 16


class BackgroundWriter(Generic[T]):
    """A worker thread with a bounded queue.

    An error in the thread is raised by the next `put` or `finish`, and the remaining chunks are discarded.
    """

    def __init__(self, work: Callable[[T], None], name: str) -> None:
        self._work = work
        self._pieces: queue.Queue[tuple[T] | None] = queue.Queue(maxsize=_MAX_QUEUED_PIECES)
        self._failed: BaseException | None = None
        self._thread = threading.Thread(target=self._run, name=name, daemon=True)  # Started by the first chunk.

    def put(self, piece: T) -> None:
        """Queue a chunk, blocking while the queue is full."""
        if self._failed is not None:
            raise self._failed
        if self._thread.ident is None:
            self._thread.start()
        self._pieces.put((piece,))

    def finish(self) -> None:
        """Wait until all chunks are processed, and raise the thread's error if it had one."""
        self.end()
        if self._failed is not None:
            raise self._failed

    def end(self) -> None:
        """Stop the thread and wait for it to exit. Safe to call more than once."""
        if self._thread.is_alive():
            self._pieces.put(None)
            self._thread.join()

    def _run(self) -> None:
        while (item := self._pieces.get()) is not None:
            if self._failed is None:  # After a failure, keep draining the queue so that `put` cannot block forever.
                try:
                    self._work(item[0])
                except BaseException as error:  # noqa: BLE001 - raised in the producer's thread
                    self._failed = error
