"""Name the tables and columns that one run of a tool both adds and removes.

The migration that adds them may have been deployed since the backup, so they may have data by now. A comparison before
and after the run cannot see them. A trigger on the copy's history therefore records the schema after each migration.
"""
# ruff: noqa: S608 - only constants and quoted names are interpolated

from __future__ import annotations

import contextlib
import re
from collections.abc import AsyncIterator, Collection, Iterator, Sequence
from dataclasses import dataclass

from matriarch.migrations.database import open_database
from matriarch.migrations.guards.losses import Loss
from matriarch.migrations.restored_copy import Copy
from matriarch.migrations.statements import parse_name, split_clauses, split_statements
from matriarch.postgres.sql import quote
from matriarch.sql.catalog import COLUMN_NAMES
from matriarch.sql.server import Server

_SEEN = "matriarch_seen"
# A trigger cannot use pragma_table_info in every build of SQLite.
_SQLITE_SCHEMA = f"SELECT name, sql FROM sqlite_master WHERE type = 'table' AND rootpage > 0 AND name <> '{_SEEN}'"
_POSTGRESQL_SCHEMA = f"""
    SELECT regexp_replace(nspname || '.' || relname, '^public[.]', ''), attname
    FROM ({COLUMN_NAMES}) columns WHERE nspname <> '{_SEEN}'
"""
_POSTGRESQL_SETUP = f"""
    CREATE SCHEMA {_SEEN} CREATE TABLE columns (relation text, name text, UNIQUE (relation, name));
    CREATE FUNCTION {_SEEN}.record() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER
    SET search_path = pg_catalog, pg_temp AS $$ BEGIN
        INSERT INTO {_SEEN}.columns {_POSTGRESQL_SCHEMA} ON CONFLICT DO NOTHING; RETURN NULL;
    END $$;
"""
_TABLE_CONSTRAINT = re.compile(r"(?i)\s*(CONSTRAINT|PRIMARY|UNIQUE|CHECK|FOREIGN)\b")


@dataclass(frozen=True, slots=True)
class _RecorderSql:
    """The statements that record the schema on one engine."""

    setup: str
    read_current: str
    read_recorded: str
    cleanup: str


def _sqlite_recorder(history: str) -> _RecorderSql:
    create_triggers = ""
    drop_triggers = ""
    for event in ("INSERT", "UPDATE"):
        create_triggers += (
            f"CREATE TRIGGER {_SEEN}_{event} AFTER {event} ON {history} "
            f"BEGIN INSERT OR IGNORE INTO {_SEEN} {_SQLITE_SCHEMA}; END;"
        )
        drop_triggers += f"DROP TRIGGER IF EXISTS {_SEEN}_{event};"
    return _RecorderSql(
        setup=f"CREATE TABLE {_SEEN} (name, sql, UNIQUE (name, sql));" + create_triggers,
        read_current=_SQLITE_SCHEMA,
        read_recorded=f"SELECT * FROM {_SEEN}",
        cleanup=drop_triggers + f"DROP TABLE {_SEEN}",
    )


def _postgresql_recorder(histories: Sequence[str]) -> _RecorderSql:
    create_triggers = "".join(
        f"CREATE TRIGGER {_SEEN} AFTER INSERT OR UPDATE ON {table} EXECUTE FUNCTION {_SEEN}.record();"
        for table in histories
    )
    return _RecorderSql(
        setup=_POSTGRESQL_SETUP + create_triggers,
        read_current=_POSTGRESQL_SCHEMA,
        read_recorded=f"SELECT * FROM {_SEEN}.columns",
        cleanup=f"DROP SCHEMA {_SEEN} CASCADE",
    )


@contextlib.asynccontextmanager
async def watch_interim_columns(copy: Copy, histories: Sequence[str], found: list[Loss]) -> AsyncIterator[None]:
    """Add what existed only during the block to `found`. `histories` are the SQL names of the tool's tables."""
    sql = _sqlite_recorder(histories[0]) if copy.superuser is None else _postgresql_recorder(histories)
    (before,) = await _read_columns(copy, [sql.read_current], then=sql.setup)
    yield
    after, recorded = await _read_columns(copy, [sql.read_current, sql.read_recorded], then=sql.cleanup)

    lasting_columns = before | after
    lasting_tables = {table for table, _ in lasting_columns}
    losses = [
        Loss("Column", table, column) if table in lasting_tables else Loss("Table", table)
        for table, column in sorted(recorded - lasting_columns)
    ]
    found += dict.fromkeys(losses)  # A table is reported once, and not for each of its columns.


async def find_histories(copy: Copy, names: Collection[str]) -> list[str]:
    async with open_database(copy.url) as database:
        histories = [table for table in await database.read_tables() if table.name in names]
    return [quote(table.schema, table.name) if table.schema else quote(table.name) for table in histories]


async def _read_columns(copy: Copy, queries: Sequence[str], *, then: str) -> list[set[tuple[str, str]]]:
    """Return each query's pairs of a table and a column, and run the statements in `then`."""
    results: list[set[tuple[str, str]]] = []
    if copy.superuser is None:
        async with open_database(copy.url, durable=False) as database:
            for query in queries:
                tables = await database.query(query)
                results.append({pair for table, definition in tables for pair in _parse_columns(table, definition)})
            await database.query(then)
        return results
    async with copy.superuser.session(Server.from_url(copy.url).database or "", name="matriarch rehearsal") as session:
        for query in queries:
            rows = await session.fetch(query)
            results.append({(table, column) for table, column in rows})
        await session.execute(then)
    return results


def _parse_columns(table: str, definition: str) -> Iterator[tuple[str, str]]:
    """Yield the columns of a CREATE TABLE. SQLite's parser would need the application's functions and collations."""
    code = next(split_statements(definition, "sqlite")).code
    for clause in split_clauses(code.partition("(")[2], ","):
        if not _TABLE_CONSTRAINT.match(clause):
            yield from ((table, name) for name in parse_name(clause, "sqlite")[:1])
