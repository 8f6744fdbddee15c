r"""The rows of several tables in one SQL text: some MiB of one, then of another, each piece in a COPY of its own.

A server writes the rows of a table with one processor, and takes longer to than everything that is done with them
here. So several sessions ask for a table each, and none has to wait for the end of another's. Rows of the one whose
turn it is are passed on as they come; another takes the turn over once it has enough.
"""

from __future__ import annotations

import threading
from collections.abc import Callable
from types import TracebackType
from typing import Self

PIECE = 4 << 20  # bytes of rows that wait before a turn is taken over; so much of each table is in memory


class InterleavedWriter:
    """A text that several threads write, one at a time."""

    def __init__(self, take: Callable[[bytes | memoryview], None]) -> None:
        """`take` gets the text piece by piece, and keeps none of a memoryview's."""
        self.take = take
        self.lock = threading.Lock()
        """Held while a piece or a row is written."""
        self.open: TableRows | None = None
        """Whose COPY has no end yet. Written under the lock."""
        self.size = 0
        """Bytes of what is around the rows."""

    def around(self, text: str) -> None:
        """While nobody else writes."""
        line = text.encode()
        self.size += len(line)
        self.take(line)

    def close(self) -> None:
        """The end of the COPY that is open. Under the lock, so that no row is cut."""
        if self.open is not None:
            self.open = None
            self.around("\\.\n\n\n")


class TableRows:
    """One table's way there. Leaving it without `finish` lets others write, whatever is missing."""

    def __init__(self, turns: InterleavedWriter, head: str) -> None:
        """`head`: the table and its columns."""
        self._turns, self._head = turns, head
        self._held: list[bytes] = []
        self._size = 0
        self._writes = self._spoke = False

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, at: TracebackType | None) -> None:
        if self._writes:
            self._rest()

    def take(self, rows: memoryview) -> None:
        """Whole rows, or a part of a large one, which is passed on as it comes."""
        if not self._writes:
            if self._size < PIECE and self._turns.open not in (self, None):
                self._held.append(bytes(rows))
                self._size += len(rows)
                return
            self._write()
        self._turns.take(rows)
        if bytes(rows[-1:]) == b"\n":  # else within a row; a line feed in its text is escaped
            self._rest()

    def finish(self) -> None:
        """All rows came. A table without any is in the text too."""
        if self._held or not self._spoke:
            self._write()
        elif not self._writes:  # else the last row has no end, and whoever compares the sizes tells
            self._lock()
        if self._turns.open is self:
            self._turns.close()
        self._rest()

    def _write(self) -> None:
        """Takes the turn, if it is another's, and writes what waited."""
        self._lock()
        self._spoke = True
        if self._turns.open is not self:
            self._turns.close()
            self._turns.around(f"COPY {self._head} FROM stdin;\n")
            self._turns.open = self
        held, self._held, self._size = self._held, [], 0
        for rows in held:
            self._turns.take(rows)

    def _lock(self) -> None:
        self._turns.lock.acquire()  # until `_rest`; who fails meanwhile gives it back
        self._writes = True

    def _rest(self) -> None:
        self._writes = False
        self._turns.lock.release()
