"""Read the rows of large tables directly from the server, in the same format as pg_dump.

pg_dump reads one row at a time and writes 4 KiB at a time, and the resulting wake-ups keep one of two CPUs busy. Here,
a session that shares the dump's snapshot runs the same `COPY … TO STDOUT`, and each read takes all the data available
on the socket.

asyncpg opens the session, so all its authentication methods work. Once the snapshot is imported, this module parses the
protocol messages itself (see "Message Formats" in the PostgreSQL manual). Each CopyData message holds one row. native.c
strips the message headers and checksums the rows (see logical/row_checksum.py) while they are in the CPU cache. Without
native.c, pg_dump reads every table.
"""

from __future__ import annotations

import asyncio
import ctypes
import time
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass
from itertools import chain, repeat
from typing import TypeVar

import asyncpg

from matriarch.backup.postgresql.dump.large_tables import LargeTable
from matriarch.backup.postgresql.logical import fingerprint
from matriarch.backup.postgresql.logical.native import LONG, NATIVE
from matriarch.backup.postgresql.logical.row_checksum import RowChecksum
from matriarch.backup.postgresql.subprocesses import STALL_TIMEOUT
from matriarch.common.errors import Unavailable
from matriarch.common.reasons import Reason
from matriarch.postgres.sql import literal
from matriarch.sql.server import Server, Session

T = TypeVar("T")

_BUFFER_BYTES = 1 << 20
_MIN_READ_BYTES = 128 << 10  # Bytes. After a smaller read, the reader sleeps briefly.
_FLUSH_BYTES = 256 << 10  # Bytes of rows to collect before passing them on.
_READ_DELAY = 0.0003  # Seconds. A socket buffers about 200 KiB, which the server writes in half a millisecond.
_CANCEL_CHECK_INTERVAL = 0.5  # Seconds between cancellation checks.
_HEADER_BYTES = 5  # Bytes of a message header: type and length.
_LARGE_ROW_BYTES = 256 << 10  # Bytes. A larger row is passed on in pieces as it arrives.
_CLOSED = "the server closed the connection during COPY"

# Message types
_QUERY = b"Q"
_COPY_DATA = b"d"
_COMMAND_COMPLETE = b"C"
_ERROR_RESPONSE = b"E"
_READY_FOR_QUERY = b"Z"


@dataclass(frozen=True, slots=True)
class Sink:
    """Callbacks that receive a database's SQL in order, chunk by chunk. They must not keep a reference to a chunk."""

    dump: Callable[[memoryview], None]
    """Receives pg_dump's output, including the rows that it dumps."""
    rows: Callable[[bytes | memoryview], None]
    """Receives rows that are already checksummed, and the SQL written around them."""


class CopyReader:
    """A dedicated session for reading rows.

    It runs in the event loop of the thread that consumes the rows, so it blocks when the destination does. Call `begin`
    early, because it locks the tables. Later it could queue behind a session that is waiting to alter one of them.
    """

    def __init__(self, server: Server, database: str, label: str, snapshot: str, tables: Sequence[LargeTable]) -> None:
        self._server = server
        self._database = database
        self._label = label
        self._snapshot = snapshot
        self._tables = tables
        self._session: Session | None = None
        self.ended = False

    async def begin(self, check_abort: Callable[[], None]) -> None:
        """Connect, import the snapshot and lock the tables. `check_abort` is called periodically and can raise.

        Raises Unavailable, Refused (see Server.connect) or asyncpg.PostgresError.
        """
        await await_with_check(self._begin(), check_abort)

    async def _begin(self) -> None:
        self._session = session = await self._server.connect(self._database, name=self._label)
        await session.execute("BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY")
        await session.execute(f"SET TRANSACTION SNAPSHOT {literal(self._snapshot)}")
        await session.execute("SET LOCAL synchronize_seqscans = off")  # Read the rows in physical order.
        await fingerprint.lock_tables(session, [table.table for table in self._tables])

    @property
    def session(self) -> Session:
        """Return the session. Valid only after `begin`."""
        assert self._session is not None
        return self._session

    def end(self) -> None:
        self.ended = True
        if self._session is not None:
            self._session.terminate()


async def await_with_check(work: Awaitable[T], check_abort: Callable[[], None]) -> T:
    """Await `work` and return its result. `check_abort` is called periodically and can raise to cancel it."""
    task = asyncio.ensure_future(work)
    try:
        while not (await asyncio.wait((task,), timeout=_CANCEL_CHECK_INTERVAL))[0]:
            check_abort()
        return task.result()
    finally:
        if not task.done():
            task.cancel()
            await asyncio.gather(task, return_exceptions=True)


async def copy(
    session: Session,
    statement: str,
    rows: RowChecksum,
    take: Callable[[memoryview], None],
    check_abort: Callable[[], None],
) -> int:
    """Run one COPY TO STDOUT, pass its text to `take` in chunks, update `rows`, and return the size in bytes.

    Raises asyncpg.PostgresError, OSError or Unavailable (SourceChanged, DumpFailed). After an error the session is
    unusable and must be terminated.
    """
    return await copy_batch(session, {statement: rows}, take, check_abort)


async def copy_batch(
    session: Session,
    checksums: Mapping[str, RowChecksum],
    take: Callable[[memoryview], None],
    check_abort: Callable[[], None],
) -> int:
    """Like `copy`, for several statements in one round trip. `checksums` has one entry for each statement."""
    transport = session.transport
    if transport.is_closing():
        raise ConnectionError(_CLOSED)
    driver_protocol = transport.get_protocol()
    reader = _Reader(list(checksums.values()), take)

    def check_progress() -> None:
        check_abort()
        if time.monotonic() - reader.last_received > STALL_TIMEOUT:
            raise Unavailable(
                f"The server sent no rows for {STALL_TIMEOUT:.0f} s; check the server and its locks.",
                reason=Reason.SOURCE_CHANGED,
            )

    transport.set_protocol(reader)
    query = "; ".join(checksums).encode() + b"\0"
    transport.write(_QUERY + (len(query) + 4).to_bytes(4, "big") + query)
    tags = await await_with_check(reader.tags, check_progress)
    transport.set_protocol(driver_protocol)
    for rows, tag in zip(checksums.values(), chain(tags, repeat("")), strict=False):
        if tag != f"COPY {rows.rows}":
            raise Unavailable(
                f"Received {rows.rows} rows of a table, but the server reported {tag!r}; the backup will be retried.",
                reason=Reason.DUMP_FAILED,
            )
    return reader.size


class _Reader(asyncio.BufferedProtocol):
    """A parser for the server's response to one query, up to ReadyForQuery."""

    def __init__(self, checksums: Sequence[RowChecksum], take: Callable[[memoryview], None]) -> None:
        assert NATIVE is not None
        self._checksums = iter(checksums)
        self._rows = next(self._checksums)
        self._take = take
        self._native = NATIVE
        self._buffer = bytearray(_BUFFER_BYTES)
        self._view = memoryview(self._buffer)
        self._address = ctypes.addressof(ctypes.c_char.from_buffer(self._buffer))
        self._longs = (ctypes.c_uint64 * (2 * _BUFFER_BYTES // LONG))()
        self._ready = 0  # Bytes of row data at the start of the buffer, with the message headers removed.
        self._buffered = 0  # Total bytes in the buffer.
        self._row_remaining = 0  # Bytes of a large row that have yet to arrive.
        self.size = 0  # Bytes of all rows so far.
        self._completed: list[str] = []
        self._error: asyncpg.PostgresError | None = None
        self.last_received = time.monotonic()
        self.tags: asyncio.Future[list[str]] = asyncio.get_running_loop().create_future()
        """Resolves to the command tags once the server is ready for the next query."""

    # Callbacks for asyncio.

    def get_buffer(self, _hint: int) -> memoryview:
        return self._view[self._buffered :]

    def buffer_updated(self, count: int) -> None:
        if self.tags.done():
            return
        self._buffered += count
        try:
            self._messages()
        except Exception as error:  # noqa: BLE001 - raised in the task that awaits the tag
            self.tags.set_exception(error)
            return
        self.last_received = time.monotonic()
        if count < _MIN_READ_BYTES and not self.tags.done():
            time.sleep(_READ_DELAY)  # Let data accumulate, so that the next read is larger.

    def eof_received(self) -> None:
        self.connection_lost(None)

    def connection_lost(self, error: Exception | None) -> None:
        if not self.tags.done():  # The server closes the connection after a fatal error, so prefer that error.
            self.tags.set_exception(self._error or error or ConnectionError(_CLOSED))

    def _messages(self) -> None:
        """Process all complete messages in the buffer, and the part of a large row that has arrived."""
        while self._buffered > self._ready:
            if self._row_remaining:
                self._continue_large_row()
                continue
            self._extract_rows()
            offset = self._ready
            if self._buffered - offset < _HEADER_BYTES:
                break
            kind = bytes(self._view[offset : offset + 1])
            size = int.from_bytes(self._view[offset + 1 : offset + _HEADER_BYTES], "big") + 1
            if size < _HEADER_BYTES or (kind != _COPY_DATA and size > _BUFFER_BYTES - _FLUSH_BYTES):
                raise ConnectionError(f"unexpected message of type {kind!r} and {size} bytes during COPY")
            if kind == _COPY_DATA and size > _LARGE_ROW_BYTES:
                self._row_remaining = size - _HEADER_BYTES
                self.size += self._row_remaining
                self._flush_rows()
                self._drop(_HEADER_BYTES)
            elif self._buffered - offset < size:
                break
            elif kind == _COPY_DATA:
                raise ConnectionError("received a row without a final newline during COPY")
            else:
                content = bytes(self._view[offset + _HEADER_BYTES : offset + size])
                self._flush_rows()
                self._drop(size)
                self._handle_control_message(kind, content)
        if self._ready >= _FLUSH_BYTES:
            self._flush_rows()

    def _extract_rows(self) -> None:
        """Strip the headers of complete CopyData messages, checksum the rows and append them to the ready data."""
        row_bytes = ctypes.c_size_t()
        count = ctypes.c_size_t()
        sums = (ctypes.c_uint64 * 4)()
        start = self._ready
        used: int = self._native.matriarch_copydata(
            self._address + start,
            self._buffered - start,
            ctypes.byref(row_bytes),
            sums,
            self._longs,
            ctypes.byref(count),
        )
        self._rows.add(sums, self._view[start:], self._longs, count.value)
        self._ready += row_bytes.value
        self.size += row_bytes.value
        self._drop(used - row_bytes.value)

    def _continue_large_row(self) -> None:
        """Pass on the next piece of a large row. No other rows are ready at this point."""
        piece = self._view[: min(self._row_remaining, self._buffered)]
        self._rows.update(piece)
        self._take(piece)
        self._row_remaining -= len(piece)
        self._drop(len(piece))
        if not self._row_remaining and not self._rows.at_line_start:
            raise ConnectionError("received a row without a final newline during COPY")

    def _flush_rows(self) -> None:
        if size := self._ready:
            self._take(self._view[:size])
            self._ready = 0
            self._drop(size)

    def _drop(self, size: int) -> None:
        """Remove the `size` bytes that follow the ready data from the buffer."""
        rest = bytes(self._view[self._ready + size : self._buffered])
        self._view[self._ready : self._ready + len(rest)] = rest
        self._buffered -= size

    def _handle_control_message(self, kind: bytes, content: bytes) -> None:
        if kind == _COMMAND_COMPLETE:
            self._completed.append(content.rstrip(b"\0").decode())
            self._rows = next(self._checksums, self._rows)
        elif kind == _ERROR_RESPONSE:
            fields = [f.decode(errors="replace") for f in content.split(b"\0") if f]
            self._error = asyncpg.PostgresError.new({f[0]: f[1:] for f in fields})
        elif kind == _READY_FOR_QUERY:
            if self._error is not None:
                raise self._error
            self.tags.set_result(self._completed)
        # Other messages are ignored: CopyOutResponse, CopyDone, NoticeResponse and ParameterStatus.
