"""An idle session with the primary, whose loss is the first sign of a failover.

Pooled connections follow it to the same address. It logs in as the pooler's role, which the primary admits exactly when
it admits clients.
"""

from __future__ import annotations

import asyncio
import functools
import socket
import ssl
from pathlib import Path
from typing import NamedTuple

import asyncpg

from matriarch.common.connection_errors import connection_error_text
from matriarch.common.errors import Unavailable
from matriarch.common.fixed_host import FixedHostContext
from matriarch.postgres.config.pgbouncer import LOOKUP_DATABASE, POOLER_ROLE
from matriarch.sql.sessions import Session, connect

_IDENTITY_QUERY = """
SELECT current_setting('cluster_name') AS instance, pg_postmaster_start_time()::text AS started,
       pg_is_in_recovery() AS standby, host(inet_server_addr()) AS address
"""
_ERRORS = (OSError, TimeoutError, asyncpg.PostgresError, asyncpg.InterfaceError, asyncpg.InternalClientError)
_KEEPALIVE = {socket.TCP_KEEPIDLE: 2, socket.TCP_KEEPINTVL: 1, socket.TCP_KEEPCNT: 3}
"""The same as PgBouncer's. If the pooler's watch is lost with the primary's node, nothing else reports that loss."""


class Identity(NamedTuple):
    """Identifies one run of a server. The identity changes when the server restarts."""

    instance: str
    started: str


class Sentinel:
    """An idle session. `lost` is set when it ends for any reason."""

    def __init__(self, connection: Session, identity: Identity, address: str, peer: str) -> None:
        self.identity = identity
        self.address = address
        """The address of the server's Pod."""
        self.peer = peer
        """The address that this session connected to: that of the Pod, or of the Service."""
        self.lost = asyncio.Event()
        self._connection = connection
        connection.add_termination_listener(lambda _: self.lost.set())
        if connection.is_closed():
            self.lost.set()

    async def value(self, query: str, *arguments: object, timeout: float) -> object:
        """Run a query. A failure closes the session and raises Unavailable."""
        try:
            return await self._connection.fetchval(query, *arguments, timeout=timeout)
        except _ERRORS as e:
            self.close()
            raise Unavailable(f"{self.identity.instance}: {connection_error_text(e)}") from e

    def close(self) -> None:
        """Close the session and wake any task that is waiting on `lost`."""
        self.lost.set()
        self._connection.terminate()


async def connect_to_primary(
    host: str, tls: Path, seconds: float, *, address: str | None = None, port: int = 5432
) -> Sentinel:
    """Open a session with a writable server within `seconds`. Raise Unavailable on failure or if it is a standby.

    The server needs a certificate for `host`, also if the session connects to `address` instead.
    """
    connection = None
    try:
        async with asyncio.timeout(seconds):
            connection = await connect(
                {"application_name": "matriarch_pooler", "idle_session_timeout": "0"},
                direct=True,
                host=address or host,
                port=port,
                user=POOLER_ROLE,
                database=LOOKUP_DATABASE,
                ssl=_context(tls, host),
                statement_cache_size=0,
            )
            peer = _watch_peer(connection)
            row = await connection.fetchrow(_IDENTITY_QUERY)
        assert row is not None
        if row["standby"]:
            raise Unavailable(f"{row['instance']} is a standby")
        return Sentinel(connection, Identity(row["instance"], row["started"]), row["address"], peer)
    except _ERRORS as e:
        if connection is not None:
            connection.terminate()
        raise Unavailable(f"{address or host}: {connection_error_text(e)}") from e
    except BaseException:
        if connection is not None:
            connection.terminate()
        raise


def _watch_peer(connection: Session) -> str:
    """Shorten the session's keepalives, and return the address that it connected to. Raises OSError."""
    if connection.is_closed():
        raise ConnectionResetError("the server closed the connection")
    sock = connection.transport.get_extra_info("socket")
    for option, value in _KEEPALIVE.items():
        sock.setsockopt(socket.IPPROTO_TCP, option, value)
    return str(sock.getpeername()[0])


def _context(tls: Path, host: str) -> ssl.SSLContext:
    """Load the certificates only when they have changed, because a failover causes many probes and needs the CPU."""
    versions = tuple((tls / name).stat().st_mtime_ns for name in ("server-ca.crt", "tls.crt", "tls.key"))
    return _load_context(tls, host, versions)


@functools.lru_cache(maxsize=1)
def _load_context(tls: Path, host: str, _versions: tuple[int, ...]) -> ssl.SSLContext:
    context = FixedHostContext(ssl.PROTOCOL_TLS_CLIENT)
    context.name = host
    context.load_verify_locations(tls / "server-ca.crt")
    context.load_cert_chain(tls / "tls.crt", tls / "tls.key")
    return context
