"""Open an administrative PostgreSQL session whose behaviour the database's owner cannot change."""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from typing import TypeAlias

import asyncpg

from matriarch.common.errors import Unavailable

Connection: TypeAlias = "asyncpg.Connection[asyncpg.Record]"

CONNECT_TIMEOUT = 5.0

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

_LOST = (
    OSError,
    asyncpg.ConnectionDoesNotExistError,
    asyncpg.AdminShutdownError,
    asyncpg.CrashShutdownError,
    asyncpg.CannotConnectNowError,
    asyncpg.ReadOnlySQLTransactionError,  # the Service still pointed to a former primary
)


class ResponseTooLargeError(ConnectionError):
    """Raised by a TLS context that limits the size of responses."""


@asynccontextmanager
async def open_session(
    subject: str, host: str, database: str, user: str, password: str, tls: ssl.SSLContext, *, port: int = 5432
) -> AsyncIterator[Connection]:
    """Open a session with `SETTINGS`. `subject` names the server in messages, such as `cluster orders`.

    Raises Unavailable if the login fails, or the connection is lost inside the block. Other errors of statements pass
    through as asyncpg raises them.
    """
    try:
        connection = await asyncpg.connect(
            host=host,
            port=port,
            database=database,
            user=user,
            password=password,
            ssl=tls,
            timeout=CONNECT_TIMEOUT,
            server_settings=SETTINGS | (_UNTRACKED if user == "postgres" else {}),
        )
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
