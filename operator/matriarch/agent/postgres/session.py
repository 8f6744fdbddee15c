"""The agent's SQL sessions, which connect as the superuser over the Unix socket and never wait for voters.

One persistent session serves the short queries of each poll. Anything that may block gets its own session.
"""

from __future__ import annotations

import asyncio
import socket
from collections.abc import AsyncIterator, Coroutine, Mapping
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import Any, TypeVar

import asyncpg

from matriarch.agent.postgres.background_query import BackgroundQuery
from matriarch.common.errors import Unavailable
from matriarch.postgres.config.preload import RESERVED_SPACE

AGENT_APPLICATION = "matriarch"

# These are sent as startup parameters, so they override ALTER ROLE and ALTER DATABASE settings.
_SETTINGS = {
    "application_name": AGENT_APPLICATION,
    "synchronous_commit": "local",
    "default_transaction_read_only": "off",
    RESERVED_SPACE: "0",
    "default_transaction_isolation": "read committed",
    "search_path": "pg_catalog",
    "row_security": "off",
    "role": "none",  # a database owner could set a default role that lacks the agent's privileges
    "local_preload_libraries": "",  # a missing library would terminate the session
    "session_preload_libraries": "",
    "statement_timeout": "0",
    "lock_timeout": "0",
    "transaction_timeout": "0",
    "idle_in_transaction_session_timeout": "10s",
    "idle_session_timeout": "0",
    "event_triggers": "off",  # a login trigger that fails or blocks would look like a hung server
    "client_min_messages": "warning",
    # Keep password verifiers and frequent health checks out of the log and the statistics.
    "log_disconnections": "off",
    "log_statement": "none",
    "log_min_duration_statement": "-1",
    "pg_stat_statements.track": "none",
}

_STATEMENT_CACHE_SIZE = 20
"""Size of the persistent session's prepared statement cache.

That session runs the same few queries several times a second, and planning would be most of their cost on both sides.
Caching is safe because they read only system views, whose columns do not change.
"""

_HUNG_AFTER = 10.0
"""Seconds after which the persistent session is discarded, if its login or query has not finished."""

T = TypeVar("T")

_ERRORS = (OSError, TimeoutError, asyncpg.PostgresError, asyncpg.InterfaceError, asyncpg.InternalClientError)


class Sessions:
    """Sessions with the server that listens on `<socket_dir>/.s.PGSQL.<port>`."""

    def __init__(self, socket_dir: Path, port: int = 5432) -> None:
        self.port = port
        self._socket_dir = socket_dir
        self._persistent: asyncpg.Connection[asyncpg.Record] | None = None
        self._lock = asyncio.Lock()
        self._running: asyncio.Task[Any] | None = None  # the persistent session's latest login or query

    async def open(self, *, database: str = "postgres", **settings: str) -> asyncpg.Connection[asyncpg.Record]:
        """Open a new session. The caller must apply a timeout, translate errors and close it."""
        return await self._connect(database, settings, prepared=0)

    def start_query(self, statement: str) -> BackgroundQuery:
        """Start one statement in its own session. Raise OSError if the server is not listening."""
        parameters = {"user": "postgres", "database": "postgres", **_SETTINGS}
        return BackgroundQuery(self._socket, parameters, statement)

    @property
    def _socket(self) -> Path:
        return self._socket_dir / f".s.PGSQL.{self.port}"

    def probe_postmaster(self) -> bool:
        """Probe the postmaster by connecting and disconnecting at once, which PostgreSQL does not log.

        Return True if a connection is now queued for the postmaster, and False if it is not listening. Never blocks.
        """
        with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as probe:
            probe.settimeout(0)
            try:
                probe.connect(str(self._socket))
            except BlockingIOError:
                return True  # the listen queue is already full
            except OSError:
                return False
        return True

    async def _connect(
        self, database: str, settings: Mapping[str, str], *, prepared: int
    ) -> asyncpg.Connection[asyncpg.Record]:
        return await asyncpg.connect(
            host=str(self._socket_dir),
            port=self.port,
            user="postgres",
            database=database,
            statement_cache_size=prepared,
            server_settings={**_SETTINGS, **settings},
        )

    @asynccontextmanager
    async def new(
        self, what: str, timeout: float, *, database: str = "postgres", **settings: str
    ) -> AsyncIterator[asyncpg.Connection[asyncpg.Record]]:
        """Open a session for the block, and limit both to `timeout` seconds. Raise Unavailable on any failure."""
        connection = None
        try:
            async with asyncio.timeout(timeout):
                connection = await self.open(database=database, **settings)
                yield connection
                await connection.close()
        except _ERRORS as error:
            raise _unavailable(what, error, timeout) from error
        finally:
            if connection is not None and not connection.is_closed():
                connection.terminate()

    async def fetch(self, what: str, query: str, *args: Any, timeout: float) -> list[asyncpg.Record]:
        """Run a query in the persistent session, opening it if needed.

        Any failure raises Unavailable. A login or query that outlasts `timeout` continues, and the next call waits for
        it. On a busy server, starting over would add load and never succeed.
        """
        limit = max(timeout, _HUNG_AFTER)
        try:
            async with asyncio.timeout(timeout), self._lock:
                if self._running is not None and not self._running.done():
                    await asyncio.wait([self._running])
                connection = self._persistent
                if connection is None or connection.is_closed():
                    connection = await self._shielded(self._reconnect(limit))
                return await self._shielded(_fetch(connection, query, args, limit))
        except _ERRORS as error:
            raise _unavailable(what, error, timeout) from error

    async def _shielded(self, work: Coroutine[Any, Any, T]) -> T:
        self._running = task = asyncio.create_task(work)
        task.add_done_callback(lambda _: task.cancelled() or task.exception())  # the caller may have timed out
        await asyncio.wait([task])
        return task.result()

    async def _reconnect(self, timeout: float) -> asyncpg.Connection[asyncpg.Record]:
        async with asyncio.timeout(timeout):
            self._persistent = await self._connect("postgres", {}, prepared=_STATEMENT_CACHE_SIZE)
        return self._persistent

    async def fetchrow(self, what: str, query: str, *args: Any, timeout: float) -> asyncpg.Record:
        """Run a query that returns exactly one row, and return that row."""
        return (await self.fetch(what, query, *args, timeout=timeout))[0]

    async def close(self) -> None:
        kept = self._persistent
        self._persistent = None
        if kept is not None and not kept.is_closed():
            with suppress(*_ERRORS):
                async with asyncio.timeout(0.2):
                    await kept.close()
            if not kept.is_closed():
                kept.terminate()


async def _fetch(
    connection: asyncpg.Connection[asyncpg.Record], query: str, args: tuple[Any, ...], timeout: float
) -> list[asyncpg.Record]:
    try:
        async with asyncio.timeout(timeout):
            return await connection.fetch(query, *args)
    except BaseException:
        connection.terminate()
        raise


def _unavailable(what: str, error: BaseException, timeout: float) -> Unavailable:
    reason = (
        f"no response within {timeout:g} s" if isinstance(error, TimeoutError) else str(error) or type(error).__name__
    )
    return Unavailable(f"PostgreSQL query failed ({what}): {reason}")
