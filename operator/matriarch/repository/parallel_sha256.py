"""Compute a SHA-256 so that a second copy of the data can be compared with it in several threads.

SHA-256 is sequential, but the first pass can keep its state at the start of each segment. If every segment of the copy
leads from its own state to the next one, the whole copy has the same digest.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Iterator
from contextlib import closing

from matriarch.common.workers import map_ahead

SEGMENT = 2 << 20  # bytes
MAX_STATES = 16_384  # about 5 MiB. The data after that many segments is compared in one thread.


class CheckpointedSha256:
    def __init__(self) -> None:
        self._digest = hashlib.sha256()
        self._states = [self._digest.copy()]
        self._size = 0

    def update(self, data: bytes) -> None:
        for part in _split(data, self._size):
            self._digest.update(part)
            self._size += len(part)
            if self._size % SEGMENT == 0 and len(self._states) < MAX_STATES:
                self._states.append(self._digest.copy())

    def hexdigest(self) -> str:
        return self._digest.hexdigest()

    def matches(self, pieces: Iterable[bytes], threads: int) -> bool:
        """Return whether the pieces have the SHA-256 of the data so far."""
        rest = self._states[-1].copy()
        size = 0

        def segments() -> Iterator[list[memoryview]]:
            nonlocal size
            parts = []
            for piece in pieces:
                for part in _split(piece, size):
                    size += len(part)
                    if size > (len(self._states) - 1) * SEGMENT:
                        rest.update(part)
                        continue
                    parts.append(part)
                    if size % SEGMENT == 0:
                        yield parts
                        parts = []

        with closing(map_ahead(self._leads_to_next_state, enumerate(segments()), threads)) as results:
            return all(results) and size == self._size and rest.digest() == self._digest.digest()

    def _leads_to_next_state(self, segment: tuple[int, list[memoryview]]) -> bool:
        number, parts = segment
        digest = self._states[number].copy()
        for part in parts:
            digest.update(part)
        return digest.digest() == self._states[number + 1].digest()


def _split(data: bytes, offset: int) -> Iterator[memoryview]:
    """Cut the data, which starts at `offset`, at the borders of segments."""
    remaining = memoryview(data)
    length = SEGMENT - offset % SEGMENT
    while remaining:
        yield remaining[:length]
        remaining = remaining[length:]
        length = SEGMENT
