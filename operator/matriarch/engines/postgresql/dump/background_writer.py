"""Work on pieces in a thread of its own, a few of them behind whoever feeds it.

A socket holds 200 KiB: without room in between a server writes only while nobody compresses, and the other way round.
"""

from __future__ import annotations

import queue
import threading
from collections.abc import Callable
from typing import Generic, TypeVar

T = TypeVar("T")

_PIECES = 16


class BackgroundWriter(Generic[T]):
    """What fails in the thread is raised to whoever feeds it next; what comes after it is not looked at."""

    def __init__(self, work: Callable[[T], None], name: str) -> None:
        self._work = work
        self._pieces: queue.Queue[tuple[T] | None] = queue.Queue(maxsize=_PIECES)
        self._failed: BaseException | None = None
        self._thread = threading.Thread(target=self._run, name=name, daemon=True)  # begins with the first piece

    def put(self, piece: T) -> None:
        """May wait until there is room."""
        if self._failed is not None:
            raise self._failed
        if self._thread.ident is None:
            self._thread.start()
        self._pieces.put((piece,))

    def finish(self) -> None:
        """All was worked on."""
        self.end()
        if self._failed is not None:
            raise self._failed

    def end(self) -> None:
        """The thread is gone when it returns; may be called again."""
        if self._thread.is_alive():
            self._pieces.put(None)
            self._thread.join()

    def _run(self) -> None:
        while (held := self._pieces.get()) is not None:
            if self._failed is None:  # afterwards it only empties the queue, so that nobody waits for ever
                try:
                    self._work(held[0])
                except BaseException as error:  # noqa: BLE001 - raised by whoever feeds
                    self._failed = error
