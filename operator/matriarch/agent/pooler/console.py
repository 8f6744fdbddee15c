"""A client for PgBouncer's Unix socket: the admin console, and a warm-up login.

The console supports only the simple query protocol.
"""

from __future__ import annotations

import asyncio
import contextlib
import struct
from pathlib import Path

from matriarch.common.connection_errors import connection_error_text
from matriarch.common.errors import Refused, Unavailable
from matriarch.postgres.config.pgbouncer import CONSOLE_DATABASE, CONSOLE_USER, LOOKUP_DATABASE

_PROTOCOL_VERSION = 196608  # protocol version 3.0
_MAX_MESSAGE_BYTES = 1 << 24  # maximum message size in bytes
_FIRST_LOGIN_TIMEOUT = 5.0  # seconds; kube-proxy can lag by one or two
LOGIN_POLLS = 50
STALL_TIMEOUT = 15.0
"""Seconds without a response after which PgBouncer is stuck rather than slow. If it exits, a command fails at once."""

Row = dict[str, str]


class Console:
    """One connection to the admin console. Commands run one at a time, and reconnect after a connection failure."""

    def __init__(self, socket: Path) -> None:
        self._socket = socket
        self._streams: tuple[asyncio.StreamReader, asyncio.StreamWriter] | None = None
        self._lock = asyncio.Lock()

    async def query(self, command: str, *, timeout: float = STALL_TIMEOUT) -> list[Row]:
        """Run one command and return its rows.

        Raises:
            Refused: PgBouncer returned an error.
            Unavailable: The connection failed, or PgBouncer did not respond within `timeout` seconds.
        """
        try:
            async with asyncio.timeout(timeout), self._lock:
                try:
                    return await self._execute(command)
                except Refused:
                    raise
                except BaseException:
                    self.close()
                    raise
        except (OSError, EOFError, TimeoutError, ValueError, struct.error) as e:
            raise Unavailable(f"PgBouncer admin command {command} failed: {connection_error_text(e)}") from e

    def close(self) -> None:
        """Close the connection. PgBouncer abandons a PAUSE that is still pending on it."""
        streams = self._streams
        self._streams = None
        if streams is not None:
            streams[1].close()

    async def _execute(self, command: str) -> list[Row]:
        if self._streams is None:
            self._streams = await asyncio.open_unix_connection(self._socket)
            self._streams[1].write(_startup(CONSOLE_DATABASE))
            await self._read_response()
        self._send(b"Q", command.encode() + b"\0")
        return await self._read_response()

    def _send(self, kind: bytes, body: bytes) -> None:
        assert self._streams is not None
        self._streams[1].write(kind + struct.pack("!i", len(body) + 4) + body)

    async def _read_response(self) -> list[Row]:
        """Read messages up to the next ReadyForQuery, and return the rows."""
        assert self._streams is not None
        reader = self._streams[0]
        columns: list[str] = []
        rows: list[Row] = []
        error = ""
        while True:
            kind, length = struct.unpack("!ci", await reader.readexactly(5))
            if not 4 <= length <= _MAX_MESSAGE_BYTES:
                raise ValueError(f"invalid message length of {length} bytes")
            body = await reader.readexactly(length - 4)
            match kind:
                case b"R" if body[:4] != bytes(4):
                    raise ValueError("PgBouncer asks for a password")
                case b"T":
                    columns = _columns(body)
                case b"D":
                    rows.append(dict(zip(columns, _values(body), strict=True)))
                case b"E":
                    error = _message(body)
                    if not rows and b"SFATAL" in body:
                        raise ValueError(error)
                case b"Z":
                    if error:
                        raise Refused(error, reason="PgBouncer")
                    return rows


async def logins_end(console: Console, database: str | None = None) -> bool:
    """Wait briefly until no server login runs, for one database or all. Return whether they ended.

    Call this before PAUSE, which would interrupt them. PgBouncer then rejects new queries until a login has succeeded.
    """
    for _ in range(LOGIN_POLLS):
        pools = [pool for pool in await console.query("SHOW POOLS") if database in (None, pool["database"])]
        if all(pool["sv_login"] == "0" for pool in pools):
            return True
        await asyncio.sleep(0.01)
    return False


async def first_login(socket: Path) -> None:
    """Connect as a client until PgBouncer asks for a password, then disconnect.

    Call this when the servers become available again. PgBouncer remembers that its login for `auth_query` failed, and
    retries only after it has rejected one client for that reason, however much later that client arrives.
    """
    with contextlib.suppress(OSError, EOFError, TimeoutError):
        async with asyncio.timeout(_FIRST_LOGIN_TIMEOUT):
            while True:
                reader, writer = await asyncio.open_unix_connection(socket)
                with contextlib.closing(writer):
                    writer.write(_startup(LOOKUP_DATABASE))
                    if await reader.readexactly(1) == b"R":
                        return
                await asyncio.sleep(0.2)


def _startup(database: str) -> bytes:
    words = f"user\0{CONSOLE_USER}\0database\0{database}\0\0".encode()
    return struct.pack("!ii", len(words) + 8, _PROTOCOL_VERSION) + words


def _columns(body: bytes) -> list[str]:
    (count,) = struct.unpack_from("!h", body)
    names = []
    at = 2
    for _ in range(count):
        end = body.index(0, at)
        names.append(body[at:end].decode())
        at = end + 19  # skip the name's terminator and six numeric fields
    return names


def _values(body: bytes) -> list[str]:
    (count,) = struct.unpack_from("!h", body)
    values = []
    at = 2
    for _ in range(count):
        (length,) = struct.unpack_from("!i", body, at)
        at += 4
        values.append("" if length < 0 else body[at : at + length].decode())
        at += max(length, 0)
    return values


def _message(body: bytes) -> str:
    fields = {part[:1]: part[1:] for part in body.split(b"\0") if part}
    return fields.get(b"M", b"").decode(errors="replace")
