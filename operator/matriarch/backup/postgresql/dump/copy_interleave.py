"""Interleave the rows of several tables in one SQL stream, a few MiB at a time, each run in its own COPY block.

The server uses one CPU to output a table, and is slower than all the processing done here. Several sessions therefore
read one table each, and none has to wait for another's table to finish. The rows of the table with the open COPY block
pass straight through. Another table takes over once it has buffered enough rows.
"""

from __future__ import annotations

import threading
from collections.abc import Callable
from types import TracebackType
from typing import Self

BUFFER_BYTES = 4 << 20  # Bytes of rows that a table buffers in memory before it takes over the stream.


class InterleavedWriter:
    """An SQL stream that several threads write to, one at a time."""

    def __init__(self, take: Callable[[bytes | memoryview], None]) -> None:
        """Write to `take`, which receives the stream in chunks and must not keep a reference to a memoryview."""
        self.take = take
        self.lock = threading.Lock()
        """Held while a chunk or a row is being written."""
        self.open: TableRows | None = None
        """The table whose COPY block is open. Changed only under the lock."""
        self.size = 0
        """Bytes written other than row data."""

    def around(self, text: str) -> None:
        """Write SQL other than row data. No other thread may be writing."""
        line = text.encode()
        self.size += len(line)
        self.take(line)

    def close(self) -> None:
        """End the open COPY block, if any. The caller must hold the lock, so that no row is split."""
        if self.open is not None:
            self.open = None
            self.around("\\.\n\n\n")


class TableRows:
    """The writer for one table's rows. Leaving the context without `finish` releases the stream, even mid-row."""

    def __init__(self, turns: InterleavedWriter, head: str) -> None:
        """Prepare to write the table that `head` names, together with its column list."""
        self._turns = turns
        self._head = head
        self._held: list[bytes] = []
        self._size = 0
        self._writes = self._spoke = False

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, at: TracebackType | None) -> None:
        if self._writes:
            self._rest()

    def take(self, rows: memoryview) -> None:
        """Accept complete rows, or part of a large row, which is streamed as it arrives."""
        if not self._writes:
            if self._size < BUFFER_BYTES and self._turns.open not in (self, None):
                self._held.append(bytes(rows))
                self._size += len(rows)
                return
            self._write()
        self._turns.take(rows)
        if bytes(rows[-1:]) == b"\n":  # Otherwise keep the lock until the row ends. Line feeds in values are escaped.
            self._rest()

    def finish(self) -> None:
        """Write the buffered rows and end the COPY block. An empty table gets a block too."""
        if self._held or not self._spoke:
            self._write()
        elif not self._writes:  # If the lock is still held, the last row is incomplete. The size check reports that.
            self._lock()
        if self._turns.open is self:
            self._turns.close()
        self._rest()

    def _write(self) -> None:
        """Take the lock, open this table's COPY block if necessary, and write the buffered rows."""
        self._lock()
        self._spoke = True
        if self._turns.open is not self:
            self._turns.close()
            self._turns.around(f"COPY {self._head} FROM stdin;\n")
            self._turns.open = self
        held = self._held
        self._held = []
        self._size = 0
        for rows in held:
            self._turns.take(rows)

    def _lock(self) -> None:
        self._turns.lock.acquire()  # Released by `_rest`, which `__exit__` calls after a failure.
        self._writes = True

    def _rest(self) -> None:
        self._writes = False
        self._turns.lock.release()
