"""A client for PostgreSQL's logical replication protocol, which asyncpg lacks. It logs in with a certificate."""

from __future__ import annotations

import asyncio
import mmap
import ssl
import struct
import tempfile
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from matriarch.common.errors import Unavailable
from matriarch.search.config import Config
from matriarch.search.pgoutput import Changes, Decoder, Message
from matriarch.search.rows import BATCH_ROWS, TEXT_FORMAT

_TLS_REQUEST = 80877103
_PROTOCOL_3 = 3 << 16
_LARGEST_IN_MEMORY = 1 << 20  # bytes; a larger message goes to a temporary file
_STATUS_INTERVAL = 1.0  # seconds
_LOGIN_TIMEOUT = 10.0


class Stream:
    """One replication connection. PostgreSQL gives a slot to one connection at a time, which excludes other workers."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, slot: str) -> None:
        self.pid = 0
        self.confirmed = 0
        self.is_full = asyncio.Event()
        self._reader = reader
        self._writer = writer
        self._slot = slot
        self._has_space = asyncio.Event()
        self._decoder = Decoder(())

    async def log_in(self, database: str) -> None:
        settings = {"user": self._slot, "database": database, "replication": "database", "client_encoding": "UTF8"}
        settings |= {**TEXT_FORMAT, "application_name": "matriarch-search", "wal_sender_timeout": "30s"}
        pairs = "".join(f"{name}\0{value}\0" for name, value in settings.items())
        self._send(b"", struct.pack("!I", _PROTOCOL_3) + pairs.encode() + b"\0")
        await self._read_until(b"Z")

    async def drop_slot(self) -> None:
        await self._command(f"DROP_REPLICATION_SLOT {self._slot}")

    async def create_slot(self) -> None:
        """This waits for the write transactions that are running."""
        await self._command(f"CREATE_REPLICATION_SLOT {self._slot} LOGICAL pgoutput (SNAPSHOT 'nothing', FAILOVER)")

    async def start(self, key: tuple[str, ...]) -> None:
        self._decoder = Decoder(key)
        options = f"proto_version '1', publication_names '{self._slot}'"
        await self._command(f"START_REPLICATION SLOT {self._slot} LOGICAL 0/0 ({options})", until=b"W")

    async def receive(self) -> None:
        """Collect changes for `take` until the connection fails. Reading stops while a full batch is waiting."""
        while True:
            kind, message = await self._read()
            if kind in (b"c", b"C"):
                raise ConnectionResetError("the server is shutting down")
            if kind == b"d" and message[:1] == b"w":
                self._decoder.decode(message, 25)
            elif kind == b"d" and message[:1] == b"k":  # keeps the slot moving while only other tables change
                self._decoder.advance(struct.unpack_from("!Q", message, 1)[0])
            changes = self._decoder.changes
            if max(len(changes.keys), len(changes.transactions) // 10) >= BATCH_ROWS:
                self.is_full.set()
                self._has_space.clear()
                await self._has_space.wait()

    def take(self) -> Changes:
        self.is_full.clear()
        self._has_space.set()
        return self._decoder.take()

    def confirm(self, position: int) -> None:
        """Let the slot advance to `position`."""
        if position > self.confirmed:
            self.confirmed = position
            self._send_status()

    async def keep_alive(self) -> None:
        while True:
            self._send_status()
            await asyncio.sleep(_STATUS_INTERVAL)

    def _send_status(self) -> None:
        self._send(b"d", b"r" + struct.pack("!QQQqB", self.confirmed, self.confirmed, self.confirmed, 0, 1))

    def _send(self, kind: bytes, body: bytes) -> None:
        self._writer.write(kind + struct.pack("!I", len(body) + 4) + body)

    async def _command(self, text: str, until: bytes = b"Z") -> None:
        self._send(b"Q", text.encode() + b"\0")
        await self._read_until(until)

    async def _read_until(self, last: bytes) -> None:
        while True:
            kind, message = await self._read()
            if kind == last:
                return
            if kind == b"K":
                (self.pid,) = struct.unpack_from("!I", message)
            elif kind == b"R" and message[:4] != bytes(4):
                raise ConnectionRefusedError("the server asks for a password instead of a certificate")

    async def _read(self) -> tuple[bytes, Message]:
        kind, length = struct.unpack("!cI", await self._reader.readexactly(5))
        if (length := length - 4) > _LARGEST_IN_MEMORY:
            with tempfile.TemporaryFile() as file:
                for start in range(0, length, _LARGEST_IN_MEMORY):
                    file.write(await self._reader.readexactly(min(_LARGEST_IN_MEMORY, length - start)))
                file.flush()
                return kind, mmap.mmap(file.fileno(), length, access=mmap.ACCESS_READ)
        message = await self._reader.readexactly(length)
        if kind == b"E":
            fields = {field[:1]: field[1:].decode(errors="replace") for field in message.split(b"\0")}
            reason = "SlotInUse" if fields[b"C"] == "55006" else "ClusterUnavailable"
            raise Unavailable(f"Replication failed: {fields[b'M']}.", reason=reason)
        return kind, message


@asynccontextmanager
async def open_stream(config: Config, tls: ssl.SSLContext) -> AsyncIterator[Stream]:
    """Raises Unavailable, OSError or EOFError if the connection fails."""
    reader, writer = await asyncio.wait_for(asyncio.open_connection(config.host, config.port), _LOGIN_TIMEOUT)
    try:
        stream = Stream(reader, writer, config.source.slot)
        async with asyncio.timeout(_LOGIN_TIMEOUT):
            writer.write(struct.pack("!II", 8, _TLS_REQUEST))
            if await reader.read(2) != b"S":  # anything after this byte would be unauthenticated
                raise ConnectionRefusedError("the server does not offer TLS")
            await writer.start_tls(tls, server_hostname=config.host)
            await stream.log_in(config.source.database)
        yield stream
    finally:
        writer.transport.abort()
