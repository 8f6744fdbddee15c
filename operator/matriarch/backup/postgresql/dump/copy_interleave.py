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

    def write_statement(self, text: str) -> None:
        """Write SQL other than row data. No other thread may be writing."""
        line = text.encode()
        self.size += len(line)
        self.take(line)

    def close(self) -> None:
        """End the open COPY block, if any. The caller must hold the lock, so that no row is split."""
        if self.open is not None:
            self.open = None
            self.write_statement("\\.\n\n\n")


class TableRows:
    """The writer for one table's rows. Leaving the context without `finish` releases the stream, even mid-row."""

    def __init__(self, stream: InterleavedWriter, head: str) -> None:
        """Prepare to write the table that `head` names, together with its column list."""
        self._stream = stream
        self._head = head
        self._buffer: list[bytes] = []
        self._buffered_bytes = 0
        self._holds_lock = False
        self._has_block = False

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        if self._holds_lock:
            self._unlock()

    def take(self, rows: memoryview) -> None:
        """Accept complete rows, or part of a large row, which is streamed as it arrives."""
        if not self._holds_lock:
            if self._buffered_bytes < BUFFER_BYTES and self._stream.open not in (self, None):
                self._buffer.append(bytes(rows))
                self._buffered_bytes += len(rows)
                return
            self._take_over()
        self._stream.take(rows)
        if bytes(rows[-1:]) == b"\n":  # Otherwise keep the lock until the row ends. Line feeds in values are escaped.
            self._unlock()

    def finish(self) -> None:
        """Write the buffered rows and end the COPY block. An empty table gets a block too."""
        if self._buffer or not self._has_block:
            self._take_over()
        elif (
            not self._holds_lock
        ):  # If the lock is still held, the last row is incomplete. The size check reports that.
            self._lock()
        if self._stream.open is self:
            self._stream.close()
        self._unlock()

    def _take_over(self) -> None:
        """Take the lock, open this table's COPY block if necessary, and write the buffered rows."""
        self._lock()
        self._has_block = True
        if self._stream.open is not self:
            self._stream.close()
            self._stream.write_statement(f"COPY {self._head} FROM stdin;\n")
            self._stream.open = self
        buffered = self._buffer
        self._buffer = []
        self._buffered_bytes = 0
        for rows in buffered:
            self._stream.take(rows)

    def _lock(self) -> None:
        self._stream.lock.acquire()  # Released by `_unlock`, which `__exit__` calls after a failure.
        self._holds_lock = True

    def _unlock(self) -> None:
        self._holds_lock = False
        self._stream.lock.release()
