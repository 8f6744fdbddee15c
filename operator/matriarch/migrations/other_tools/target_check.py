"""Observe whether an address, or the user's own tool, reaches the database of a deploy.

The application may be connecting and writing meanwhile, and the tool may have nothing to do. So only two observations
prove a miss: the database lacks the change that the copy got, or it has had no session at all.
"""

from __future__ import annotations

import asyncio
import contextlib
import re
from collections.abc import AsyncIterator, Collection
from dataclasses import dataclass

from matriarch.common.errors import MatriarchError, Refused
from matriarch.migrations.database import Database, open_database
from matriarch.migrations.drivers.base import Table
from matriarch.migrations.known_tools import KNOWN_TOOLS
from matriarch.migrations.reasons import MigrationReason
from matriarch.postgres.sql import quote

_CONNECT_TIMEOUT = 10  # seconds
_READ_TIMEOUT = 60  # seconds
_HISTORY_NAME = re.compile(r"migrations?$|schema_(history|version)$|db_version$|databasechangelog$", re.IGNORECASE)
# A clone or a provider's branch has the same system identifier, but has started at another time.
_IDENTITY = "SELECT pg_catalog.pg_postmaster_start_time(), pg_catalog.current_database()"
# Since version 15, a session is counted before it leaves pg_stat_activity. A pooler can lend out an open session.
_SESSIONS_IF_UNUSED = """
    SELECT sessions FROM pg_catalog.pg_stat_database
    WHERE datname = current_database() AND sessions > 0 AND current_setting('server_version_num')::int >= 150000
      AND NOT EXISTS (SELECT FROM pg_catalog.pg_stat_activity
                      WHERE datname = current_database() AND usesysid IS NOT NULL
                        AND application_name <> 'matriarch migrate')
"""


@dataclass(frozen=True, slots=True)
class SchemaState:
    """What migrations change, and applications do not."""

    columns: frozenset[tuple[str, str]]  # pairs of a table and a column
    histories: dict[str, set[str]]  # by readable history table: its entries, or their number

    def shows_change(self, before: SchemaState, after: SchemaState) -> bool:
        """Return whether a copy's change would be visible in this database, where the role may read fewer tables."""
        if before.columns != after.columns:
            return True
        return any(before.histories.get(table) != after.histories.get(table) for table in self.histories)


class TargetCheck:
    """Call `start` before the backup, `before_command` just before the real run, and `confirm` if that succeeds."""

    def __init__(self, database: Database, url: str) -> None:
        self._database = database
        self._url = url
        self._before: SchemaState | None = None
        self._expects_change = False
        self._sessions: int | None = None

    async def start(self) -> None:
        self._before = await _read_schema_state(self._url)

    @contextlib.asynccontextmanager
    async def watch_rehearsal(self, copy_url: str) -> AsyncIterator[None]:
        before = await _read_schema_state(copy_url)
        yield
        after = await _read_schema_state(copy_url)
        if self._before and before and after:
            self._expects_change = self._before.shows_change(before, after)

    async def before_command(self) -> None:
        self._sessions = await _count_sessions(self._database)

    async def confirm(self) -> bool:
        """Return whether the database was seen to change. Raises Refused (TargetNotReached)."""
        sessions = await _count_sessions(self._database)
        after = await _read_schema_state(self._url)
        if self._before is None or after is None:
            return False
        if after != self._before:
            return True
        if self._expects_change:
            raise self._not_reached("lacks the changes that the command made in the rehearsal")
        if sessions is not None and sessions == self._sessions:
            raise self._not_reached("got no connection from it")
        return False

    def _not_reached(self, evidence: str) -> Refused:
        return Refused(
            f"The command succeeded, but {self._database.description} {evidence}. It may have migrated another "
            "database: check that one, and make the command take its database from DATABASE_URL.",
            reason=MigrationReason.TARGET_NOT_REACHED,
        )


async def find_aliases(database: Database, urls: Collection[str]) -> set[str]:
    """Return those of the PostgreSQL URLs that lead to this database. One that does not answer is left out."""

    async def read_identity(url: str) -> object:
        with contextlib.suppress(MatriarchError, TimeoutError):
            async with asyncio.timeout(_CONNECT_TIMEOUT), open_database(url) as other:
                return await other.query(_IDENTITY)
        return None

    if not urls:
        return set()
    expected = await database.query(_IDENTITY)
    identities = await asyncio.gather(*map(read_identity, urls))
    return {url for url, identity in zip(urls, identities, strict=True) if identity == expected}


async def _read_schema_state(url: str) -> SchemaState | None:
    """Return None if the database does not answer. The connection is new, because a tool may replace a SQLite file."""
    with contextlib.suppress(MatriarchError, TimeoutError):
        async with asyncio.timeout(_READ_TIMEOUT), open_database(url) as database:
            columns: set[tuple[str, str]] = set()
            histories = {}
            for table in await database.read_tables():
                columns.update((table.label, column.name) for column in table.columns)
                if query := _history_query(table):
                    with contextlib.suppress(Refused):  # The table may belong to another role.
                        histories[table.label] = {str(entry) for (entry,) in await database.query(query)}
            return SchemaState(frozenset(columns), histories)
    return None


def _history_query(table: Table) -> str | None:
    tool = next((tool for tool in KNOWN_TOOLS if {table.name, table.label} & set(tool.history_tables)), None)
    if tool is None and not _HISTORY_NAME.search(table.name):
        return None
    selected = tool.history_column if tool else "count(*)"
    name = quote(*filter(None, (table.schema, table.name)))
    return f"SELECT {selected} FROM {name}"  # noqa: S608 - a constant and a quoted name


async def _count_sessions(database: Database) -> int | None:
    """Return how many sessions the database has had, or None if a command could use it without raising that number."""
    if database.engine == "postgresql":
        with contextlib.suppress(MatriarchError):
            # Statistics are read before the activity, so a session that ends in between shows only in a second read.
            first = await database.query(_SESSIONS_IF_UNUSED)
            if first and first == await database.query(_SESSIONS_IF_UNUSED):
                return int(first[0][0])
    return None
