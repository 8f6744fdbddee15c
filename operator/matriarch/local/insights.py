"""Open the database at Prisma's `DATABASE_URL` as a source of insights, without Kubernetes."""

from __future__ import annotations

import hashlib
import logging
import os
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

import asyncpg

from matriarch.common.database_url import is_sqlite_url, sqlite_path
from matriarch.common.folder_owner import make_folder
from matriarch.common.state_folder import state_folder
from matriarch.insights.postgresql import inspections
from matriarch.insights.postgresql.server import Server
from matriarch.insights.postgresql.source import PostgresSource
from matriarch.insights.source import Source
from matriarch.insights.sqlite.source import SqliteSource
from matriarch.reports.forecast import Forecasts
from matriarch.reports.insights import Inspection, Topic
from matriarch.sql import server as postgresql

log = logging.getLogger(__name__)

INSPECTION_TIME_LIMIT = 3600.0  # seconds
_RECORD_HISTORY = "To record a history, keep `matriarch serve` running, or run this command every hour."


def open_source(url: str, history_path: str | os.PathLike[str] | None = None, *, queries: Sequence[str] = ()) -> Source:
    """Return the source of either engine. It connects on first use. Raises Refused (BadSpec) for an invalid URL.

    Without `history_path`, the history is kept in memory. `queries` are the statements to plan on SQLite.
    """
    if is_sqlite_url(url):
        return SqliteSource(sqlite_path(url), history_path, queries=queries)
    return PostgresSource(postgresql_server(url), history_path)


def history_path(url: str) -> Path | None:
    """Return this database's file in the user's state directory, or None to keep the history in memory."""
    if is_sqlite_url(url):
        address = str(sqlite_path(url))
    else:
        server = postgresql.Server.from_url(url)
        address = f"{server.address}/{server.database or 'postgres'}"
    try:
        folder = state_folder()
        make_folder(folder, 0o700)
    except (OSError, RuntimeError) as error:
        log.warning("warning: the metrics history is kept in memory only: %s", error)
        return None
    return folder / f"history-{hashlib.sha256(os.fsencode(address)).hexdigest()[:16]}.db"


async def inspect_database(url: str, topic: Topic) -> Inspection:
    """Like `Source.inspect`, but with time to read a large database, because a user can interrupt the command."""
    if is_sqlite_url(url):
        return await SqliteSource(sqlite_path(url), time_limit=INSPECTION_TIME_LIMIT).inspect(topic)
    return await inspections.inspect(postgresql_server(url), topic, INSPECTION_TIME_LIMIT)


async def forecast_database(url: str) -> Forecasts:
    """Add a sample first. Raises MatriarchError if the database cannot be read."""
    source = open_source(url, history_path(url))
    await source.sample()
    result = await source.forecast()
    return result if result.forecasts else replace(result, notes=(*result.notes, _RECORD_HISTORY))


def postgresql_server(url: str) -> Server:
    """Return the server of `url`. Only the URL's database is analyzed, or all if it names none."""
    return analyzed_server(postgresql.Server.from_url(url))


def analyzed_server(target: postgresql.Server) -> Server:
    async def connect(database: str) -> asyncpg.Connection[Any]:
        return await _connect(target, database)

    databases = (target.database,) if target.database else None
    return Server(target.address, connect, connect, target.database or "postgres", databases)


async def _connect(target: postgresql.Server, database: str) -> asyncpg.Connection[Any]:
    schema = None if target.schema == "public" else target.schema  # PgBouncer refuses a search path
    return await target.connect_as_application(database, name="matriarch insights", schema=schema, allow_shared=True)
