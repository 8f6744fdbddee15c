"""Open every PostgreSQL session outside the agent's failover loop, with settings that are known to apply.

Settings are sent at login, where they override `ALTER ROLE` and `ALTER DATABASE` and survive `RESET ALL`. Some proxies
silently drop them, so they are read back. The next choice is the login's `options`, which Neon's proxy forwards. The
last is `SET`, unless a pooler would pass the settings on to its other clients.
"""

from __future__ import annotations

import asyncio
import socket
import ssl
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from contextlib import asynccontextmanager, suppress
from typing import Any, TypeAlias

import asyncpg

from matriarch.common.errors import Unavailable
from matriarch.postgres.session_settings import as_options, set_sql
from matriarch.postgres.sql import literal
from matriarch.sql.pooler import shares_backend

Connection: TypeAlias = "asyncpg.Connection[asyncpg.Record]"

CONNECT_TIMEOUT = 5.0
DRIVER_ERRORS = (OSError, asyncpg.PostgresError, asyncpg.InterfaceError, asyncpg.InternalClientError)

# Sent at login, so they override `ALTER DATABASE ... SET`. With this search path, a statement cannot call a user's
# function or operator by accident.
SETTINGS = {
    "application_name": "matriarch",
    "search_path": "pg_catalog, pg_temp",
    "role": "none",
    "statement_timeout": "20s",
    "lock_timeout": "3s",
    "idle_in_transaction_session_timeout": "60s",
    "default_transaction_isolation": "read committed",
    "standard_conforming_strings": "on",
    "synchronous_commit": "on",
}
_UNTRACKED = {"pg_stat_statements.track": "none"}  # keeps the session out of the charts; needs a superuser

# Citus can forward SET LOCAL to its shards, but repeats the whole script there. These switch that off.
NO_FORWARDING_SQL = "SET LOCAL citus.propagate_set_commands = none"
_NO_FORWARDING = {"citus.propagate_set_commands": "none"}

_LOST = (
    OSError,
    asyncpg.ConnectionDoesNotExistError,
    asyncpg.AdminShutdownError,
    asyncpg.CrashShutdownError,
    asyncpg.CannotConnectNowError,
    asyncpg.ReadOnlySQLTransactionError,  # the Service still pointed to a former primary
)

_SETUP_TIMEOUT = 120.0  # Seconds. A pooler queues the first statement until it has a free backend.
_NOT_SETTINGS = ("options", "replication")  # start-up parameters of the protocol itself
_IDLE: int = getattr(socket, "TCP_KEEPIDLE", None) or socket.TCP_KEEPALIVE  # type: ignore[attr-defined]  # on macOS


class Session(asyncpg.Connection):
    """A connection that detects a dead peer with TCP keepalives. It has no timeout, because a query may take hours."""

    login: Callable[[Mapping[str, str]], Awaitable[Session]]  # opens another session, with these start-up parameters
    dropped: Mapping[str, str] = {}  # the settings that a proxy has kept from the login, and that RESET would lose
    is_shared: bool = False  # A pooler gives the backend to other clients too, so the dropped settings were not set.

    def __init__(self, protocol: Any, transport: asyncio.Transport, *args: Any, **more: Any) -> None:
        super().__init__(protocol, transport, *args, **more)
        self.transport = transport
        sock = transport.get_extra_info("socket")
        if sock is not None and sock.family != socket.AF_UNIX:
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
            sock.setsockopt(socket.IPPROTO_TCP, _IDLE, 30)
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, 10)
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPCNT, 3)

    async def repeat_dropped_settings(self) -> None:
        """Set the dropped settings that the session has not set itself. Call it after anything that may reset them."""
        if self.dropped:
            for (name,) in await self.fetch(_with_other_source(self.dropped, "session")):
                await self.execute(set_sql({name: self.dropped[name]}))


class SharedBackendError(ConnectionError):
    """A pooler has dropped the settings, and would pass a SET on to its other clients."""


async def connect(
    settings: Mapping[str, str],
    *,
    after_login: Mapping[str, str] | None = None,
    direct: bool = False,
    allow_rejected: bool = False,
    allow_shared: bool = False,
    **arguments: Any,
) -> Session:
    """Open a session with `settings`. `arguments` are asyncpg's. Raises one of DRIVER_ERRORS.

    `after_login` has further settings, which a server or a pooler could reject at login. `direct` skips the check for a
    server of our own, which has no proxy. With `allow_shared`, the caller can do without the settings. `allow_rejected`
    treats rejected settings like dropped ones. It does not suit a caller that also runs pg_dump, which would fail.
    """
    options = {"options": settings["options"]} if settings.get("options") else {}
    required = {name: value for name, value in settings.items() if name not in _NOT_SETTINGS}

    async def login(parameters: Mapping[str, str]) -> Session:
        session = await asyncpg.connect(
            connection_class=Session, server_settings={**options, **parameters}, **arguments
        )
        session.login = login
        return session

    async def have_arrived() -> bool:
        # Only the simple protocol works on a replication connection, and through every pooler.
        return await session.execute(_with_other_source(required, "client"), timeout=_SETUP_TIMEOUT) == "SELECT 0"

    protocol = {name: value for name, value in settings.items() if name in _NOT_SETTINGS}
    try:
        session = await login(settings)
    except asyncpg.ProtocolViolationError:  # PgBouncer rejects the parameters that it does not know.
        if not allow_rejected:
            raise
        settings = protocol
        session = await login(settings)
    try:
        if not direct and required.keys() - {"application_name"} and not await have_arrived():
            session.terminate()
            try:
                session = await login(
                    protocol | {"options": f"{settings.get('options', '')} {as_options(required)}".lstrip()}
                )
            except DRIVER_ERRORS:  # The proxy rejects `options`.
                session = await login(settings)
            session.dropped = {} if await have_arrived() else required
        if session.dropped and "replication" not in settings and await shares_backend(session, lambda: login({})):
            if not allow_shared:
                raise SharedBackendError("its clients share their sessions")
            session.terminate()  # A pooler in statement mode has closed it during the probe.
            session = await login(settings)
            session.is_shared = True
        elif remaining := {**session.dropped, **(after_login or {})}:
            await session.execute(set_sql(remaining), timeout=_SETUP_TIMEOUT)
    except BaseException:  # Includes cancellation.
        session.terminate()
        raise
    return session


def _with_other_source(settings: Mapping[str, str], source: str) -> str:
    """Return a query for the settings whose values come from elsewhere. It is safe under any search path."""
    return f"""
        SELECT name FROM pg_catalog.pg_settings WHERE source OPERATOR(pg_catalog.<>) '{source}'
        AND name OPERATOR(pg_catalog.=) ANY (ARRAY[{", ".join(map(literal, settings))}])
    """  # noqa: S608 - quoted


class ResponseTooLargeError(ConnectionError):
    """Raised by a TLS context that limits the size of responses."""


@asynccontextmanager
async def open_session(
    subject: str, host: str, database: str, user: str, password: str, tls: ssl.SSLContext, *, port: int = 5432
) -> AsyncIterator[Connection]:
    """Open an administrative session on a cluster. `subject` names it in messages, such as `cluster orders`.

    Raises Unavailable if the login fails, or the connection is lost inside the block. Other errors of statements pass
    through as asyncpg raises them.
    """
    try:
        settings = SETTINGS | _NO_FORWARDING | (_UNTRACKED if user == "postgres" else {})
        login: dict[str, Any] = {"database": database, "user": user, "password": password, "ssl": tls}
        connection = await connect(settings, direct=True, host=host, port=port, timeout=CONNECT_TIMEOUT, **login)
    except asyncpg.InvalidCatalogNameError as error:
        raise Unavailable(f"{subject} has no database {database}", reason="DatabaseMissing") from error
    except (OSError, asyncpg.PostgresError, asyncpg.InterfaceError) as error:
        cause = str(error) or f"no response within {CONNECT_TIMEOUT:g} s"
        raise Unavailable(f"cannot connect to {subject}: {cause}", reason="ClusterUnavailable") from error
    try:
        yield connection
    except (*_LOST, asyncpg.InterfaceError) as error:
        if not isinstance(error, _LOST) and not connection.is_closed():
            raise
        cause = str(_find_size_error(error) or error) or "no response"
        raise Unavailable(f"lost the connection to {subject}: {cause}", reason="ClusterUnavailable") from error
    finally:
        with suppress(OSError, asyncpg.PostgresError, asyncpg.InterfaceError):
            async with asyncio.timeout(1):
                await connection.close()
        connection.terminate()


def _find_size_error(error: BaseException | None) -> BaseException | None:
    """asyncpg reports only a closed connection, and a failed rollback can add a further error."""
    while error is not None and not isinstance(error, ResponseTooLargeError):
        error = error.__cause__ or error.__context__
    return error
