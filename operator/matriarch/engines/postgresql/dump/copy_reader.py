r"""The rows of big tables, straight from the server: what pg_dump would write of them, without pg_dump in between.

pg_dump reads a row at a time and passes it on by 4 KiB, which keeps one of two processors busy with waking up. Here a
session with the dump's own snapshot asks for the same `COPY … TO STDOUT`, and what it sends is taken from the socket
as much at a time as is there. asyncpg makes the session, with all ways to log in; once it is in the snapshot, this
reads the server's messages itself (PostgreSQL's manual, "Message Formats"): of a COPY they are a row each, and native.c
takes them out of their envelopes and sums them up (rowsum) while they are in the processor's cache. Without native.c
every table is left to pg_dump.
"""

from __future__ import annotations

import asyncio
import ctypes
import time
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from typing import TypeVar

import asyncpg

from matriarch.common.errors import Unavailable
from matriarch.common.reasons import Reason
from matriarch.engines.postgresql.dump.large_tables import LargeTable
from matriarch.engines.postgresql.logical import fingerprint
from matriarch.engines.postgresql.logical.native import LONG, NATIVE
from matriarch.engines.postgresql.logical.row_checksum import RowChecksum
from matriarch.engines.postgresql.server import Server, Session
from matriarch.engines.postgresql.subprocesses import STALL

T = TypeVar("T")

_BUFFER = 1 << 20
_GATHER = 128 << 10  # bytes; with less than this at a time it naps
_ENOUGH = 256 << 10  # bytes of rows that are handed on in one go
_NAP = 0.0003  # seconds; a socket takes about 200 KiB, which a server writes in half a millisecond
_LOOK = 0.5  # seconds between looks at whether to go on
_ENVELOPE = 5  # bytes before a message's content: its kind, its length
_LARGE = 256 << 10  # bytes of a row that is handed on in pieces, as it comes
_CLOSED = "the server closed the connection during COPY"


@dataclass(frozen=True, slots=True)
class Sink:
    """Where the text of a database goes, piece by piece, in its order. Nobody keeps a piece."""

    dump: Callable[[memoryview], None]
    """What pg_dump wrote, with the rows of its tables."""
    rows: Callable[[bytes | memoryview], None]
    """Rows that are summed up already, and lines of ours around them."""


class CopyReader:
    """A session of its own for the rows, in the event loop of the thread that takes them: it waits where they go.

    `begin` early, for it locks the tables: later it would queue behind whoever waits to alter one of them.
    """

    def __init__(self, server: Server, database: str, label: str, snapshot: str, tables: Sequence[LargeTable]) -> None:
        self._server, self._database, self._label = server, database, label
        self._snapshot, self._tables = snapshot, tables
        self._session: Session | None = None
        self.ended = False

    async def begin(self, look: Callable[[], None]) -> None:
        """`look` is called now and then, and ends it by what it raises.

        Raises Unavailable, Refused (see Server.connect), asyncpg.PostgresError.
        """
        await watched(self._begin(), look)

    async def _begin(self) -> None:
        self._session = session = await self._server.connect(self._database, name=self._label)
        await session.execute("BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY")
        await session.execute(f"SET TRANSACTION SNAPSHOT {fingerprint.literal(self._snapshot)}")
        await session.execute("SET LOCAL synchronize_seqscans = off")  # rows in the order in which they lie
        if session.get_server_version() >= (17,):
            await session.execute("SET LOCAL transaction_timeout = 0")
        await fingerprint.lock_tables(session, [one.table for one in self._tables])

    @property
    def session(self) -> Session:
        """Once it has begun."""
        assert self._session is not None
        return self._session

    def end(self) -> None:
        self.ended = True
        if self._session is not None:
            self._session.terminate()


async def watched(work: Awaitable[T], look: Callable[[], None]) -> T:
    """Its result. `look` is called now and then, and ends it by what it raises."""
    task = asyncio.ensure_future(work)
    try:
        while not (await asyncio.wait((task,), timeout=_LOOK))[0]:
            look()
        return task.result()
    finally:
        if not task.done():
            task.cancel()
            await asyncio.gather(task, return_exceptions=True)


async def copy(
    session: Session, statement: str, rows: RowChecksum, take: Callable[[memoryview], None], look: Callable[[], None]
) -> int:
    """Run one COPY TO STDOUT; `take` gets the rows' text in pieces, and `rows` their sum. How many bytes it has.

    Raises asyncpg.PostgresError, OSError, Unavailable (SourceChanged, DumpFailed); then the session can only be ended.
    """
    transport = session.transport
    if transport.is_closing():
        raise ConnectionError(_CLOSED)
    own = transport.get_protocol()
    reader = _Reader(rows, take)

    def alive() -> None:
        look()
        if time.monotonic() - reader.heard > STALL:
            raise Unavailable(
                f"The server sent no row for {STALL:.0f} s; look at locks and at the server.",
                reason=Reason.SOURCE_CHANGED,
            )

    transport.set_protocol(reader)
    query = statement.encode() + b"\0"
    transport.write(b"Q" + (len(query) + 4).to_bytes(4, "big") + query)
    tag = await watched(reader.tag, alive)
    transport.set_protocol(own)
    if tag != f"COPY {rows.rows}":
        raise Unavailable(
            f"Of a table {rows.rows} rows came, and the server says {tag!r}; the backup is made again.",
            reason=Reason.DUMP_FAILED,
        )
    return reader.size


class _Reader(asyncio.BufferedProtocol):
    """The server's messages from a query to ReadyForQuery."""

    def __init__(self, rows: RowChecksum, take: Callable[[memoryview], None]) -> None:
        assert NATIVE is not None
        self._rows, self._take, self._native = rows, take, NATIVE
        self._buffer = bytearray(_BUFFER)
        self._view = memoryview(self._buffer)
        self._address = ctypes.addressof(ctypes.c_char.from_buffer(self._buffer))
        self._longs = (ctypes.c_uint64 * (2 * _BUFFER // LONG))()
        self._ready = 0  # bytes of rows at the beginning of the buffer, out of their envelopes
        self._held = 0  # bytes in the buffer
        self._left = 0  # bytes of a large row that did not come yet
        self.size = 0  # bytes of all rows so far
        self._said = ""
        self._error: asyncpg.PostgresError | None = None
        self.heard = time.monotonic()
        self.tag: asyncio.Future[str] = asyncio.get_running_loop().create_future()
        """Of the command, once the server is ready for the next."""

    # asyncio calls these

    def get_buffer(self, _hint: int) -> memoryview:
        return self._view[self._held :]

    def buffer_updated(self, count: int) -> None:
        if self.tag.done():
            return
        self._held += count
        try:
            self._messages()
        except Exception as error:  # noqa: BLE001 - raised by whoever waits
            self.tag.set_exception(error)
            return
        self.heard = time.monotonic()
        if count < _GATHER and not self.tag.done():
            time.sleep(_NAP)  # what comes now is read in one go

    def eof_received(self) -> None:
        self.connection_lost(None)

    def connection_lost(self, error: Exception | None) -> None:
        if not self.tag.done():  # after its last words the server says no more
            self.tag.set_exception(self._error or error or ConnectionError(_CLOSED))

    def _messages(self) -> None:
        """All that is whole; of rows that are large also what came of them."""
        while self._held > self._ready:
            if self._left:
                self._go_on()
                continue
            self._open()
            at = self._ready
            if self._held - at < _ENVELOPE:
                break
            kind, size = bytes(self._view[at : at + 1]), int.from_bytes(self._view[at + 1 : at + 5], "big") + 1
            if size < _ENVELOPE or (kind != b"d" and size > _BUFFER - _ENOUGH):
                raise ConnectionError(f"a message of kind {kind!r} and {size} bytes came during COPY")
            if kind == b"d" and size > _LARGE:
                self._left = size - _ENVELOPE
                self.size += self._left
                self._hand_on()
                self._drop(_ENVELOPE)
            elif self._held - at < size:
                break
            elif kind == b"d":
                raise ConnectionError("a row that is no line came during COPY")
            else:
                content = bytes(self._view[at + _ENVELOPE : at + size])
                self._hand_on()
                self._drop(size)
                self._other(kind, content)
        if self._ready >= _ENOUGH:
            self._hand_on()

    def _open(self) -> None:
        """Whole rows come out of their envelopes, behind those that are ready."""
        kept, count, sums = ctypes.c_size_t(), ctypes.c_size_t(), (ctypes.c_uint64 * 4)()
        start = self._ready
        used: int = self._native.matriarch_copydata(
            self._address + start, self._held - start, ctypes.byref(kept), sums, self._longs, ctypes.byref(count)
        )
        self._rows.add(sums, self._view[start:], self._longs, count.value)
        self._ready += kept.value
        self.size += kept.value
        self._drop(used - kept.value)

    def _go_on(self) -> None:
        """With a large row. Nothing else is ready."""
        piece = self._view[: min(self._left, self._held)]
        self._rows.update(piece)
        self._take(piece)
        self._left -= len(piece)
        self._drop(len(piece))
        if not self._left and not self._rows.at_line_start:
            raise ConnectionError("a row that is no line came during COPY")

    def _hand_on(self) -> None:
        if size := self._ready:
            self._take(self._view[:size])
            self._ready = 0
            self._drop(size)

    def _drop(self, size: int) -> None:
        """So many bytes behind what is ready."""
        rest = bytes(self._view[self._ready + size : self._held])
        self._view[self._ready : self._ready + len(rest)] = rest
        self._held -= size

    def _other(self, kind: bytes, content: bytes) -> None:
        if kind == b"C":
            self._said = content.rstrip(b"\0").decode()
        elif kind == b"E":
            fields = [f.decode(errors="replace") for f in content.split(b"\0") if f]
            self._error = asyncpg.PostgresError.new({f[0]: f[1:] for f in fields})
        elif kind == b"Z":
            if self._error is not None:
                raise self._error
            self.tag.set_result(self._said)
        # else: the beginning of the rows and their end, notices, settings
