"""Run the queries of health checks and inspections within limits, and note what could not be read.

Each query has a read-only transaction of its own with local settings, so that no lock outlives it and no setting leaks
into a session that a pooler shares with the application.
"""

from __future__ import annotations

import contextlib
from collections.abc import AsyncIterator
from dataclasses import dataclass
from typing import Any

import asyncpg

from matriarch.common.error_text import safe_error_text
from matriarch.common.errors import MatriarchError, Unavailable
from matriarch.common.reasons import Reason
from matriarch.insights.postgresql.server import Connect, Server

QUERY_TIMEOUT = 5.0  # seconds
MAX_DATABASES = 20
ERRORS = (asyncpg.PostgresError, asyncpg.InterfaceError, asyncpg.InternalClientError, OSError)

USER_SCHEMA = "n.nspname !~ '^pg_' AND n.nspname <> 'information_schema'"
"""A condition on `pg_namespace n`."""

_SETTINGS = """
    SET LOCAL search_path = pg_catalog, pg_temp; SET LOCAL jit = off; SET LOCAL max_parallel_workers_per_gather = 0;
    SET LOCAL lock_timeout = 500; SET LOCAL statement_timeout = {milliseconds}
"""
_DATABASES = """
    SELECT datname FROM pg_database WHERE datallowconn AND NOT datistemplate AND datconnlimit <> -2 ORDER BY 1
"""


@dataclass(frozen=True, slots=True)
class Reader:
    connection: asyncpg.Connection[Any]
    database: str
    notes: list[str]

    async def fetch(self, query: str, *arguments: object, seconds: float = QUERY_TIMEOUT) -> list[Any]:
        """Return the rows. Raises one of ERRORS."""
        settings = _SETTINGS.format(milliseconds=max(1, round(seconds * 1000)))
        try:
            await self.connection.execute(f"BEGIN READ ONLY; {settings}", timeout=QUERY_TIMEOUT)
            return await self.connection.fetch(query, *arguments, timeout=seconds + 2)
        finally:
            with contextlib.suppress(*ERRORS):
                await self.connection.execute("ROLLBACK", timeout=QUERY_TIMEOUT)

    async def try_fetch(self, what: str, query: str, *arguments: object) -> list[Any] | None:
        """Return the rows, or add a note that `what` was not checked and return None."""
        try:
            return await self.fetch(query, *arguments)
        except ERRORS as error:
            self.notes.append(f"Not checked in {self.database}: {what} ({safe_error_text(error)}).")
            return None


@contextlib.asynccontextmanager
async def open_reader(connect: Connect, database: str, notes: list[str]) -> AsyncIterator[Reader]:
    """Connect to one database. Raises MatriarchError if that fails, or if a query's error leaves the block."""
    connection = None
    try:
        connection = await connect(database)
        yield Reader(connection, database, notes)
    except ERRORS as error:
        message = f"Cannot read the database {database}: {safe_error_text(error)}."
        raise Unavailable(message, reason=Reason.SOURCE_UNAVAILABLE) from error
    finally:
        if connection is not None:
            with contextlib.suppress(*ERRORS):
                await connection.close(timeout=2)


@contextlib.asynccontextmanager
async def note_failure(what: str, notes: list[str]) -> AsyncIterator[None]:
    """Turn a MatriarchError into a note, so that one closed database does not hide the others."""
    try:
        yield
    except MatriarchError as error:
        notes.append(f"Not checked: {what}. {error}")


async def list_databases(server: Server, reader: Reader) -> list[str]:
    names = list(server.databases) if server.databases is not None else [n for (n,) in await reader.fetch(_DATABASES)]
    if len(names) > MAX_DATABASES:
        reader.notes.append(f"Only the first {MAX_DATABASES} of {len(names)} databases were checked.")
    return names[:MAX_DATABASES]


async def note_hidden_sessions(reader: Reader) -> None:
    if not (await reader.fetch("SELECT pg_has_role('pg_read_all_stats', 'USAGE')"))[0][0]:
        reader.notes.append("The state of other roles' sessions is hidden. Grant pg_monitor to this role to see it.")
