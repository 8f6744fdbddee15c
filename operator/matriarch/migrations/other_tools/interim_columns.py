"""Name the tables and columns that one run of a tool both adds and removes.

The migration that adds them may have been deployed since the backup, so they may have data by now. A comparison before
and after the run cannot see them. A trigger on the copy's history therefore records the schema after each migration.
"""
# ruff: noqa: S608 - only constants and quoted names are interpolated

from __future__ import annotations

import contextlib
import re
from collections.abc import AsyncIterator, Collection, Iterator, Sequence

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


@contextlib.asynccontextmanager
async def watch_interim_columns(copy: Copy, histories: Sequence[str], found: list[Loss]) -> AsyncIterator[None]:
    """Add what existed only during the block to `found`. `histories` are the SQL names of the tool's tables."""
    if copy.superuser is None:
        schema = _SQLITE_SCHEMA
        seen = _SEEN
        events = ("INSERT", "UPDATE")
        setup = f"CREATE TABLE {_SEEN} (name, sql, UNIQUE (name, sql));" + "".join(
            f"CREATE TRIGGER {_SEEN}_{event} AFTER {event} ON {histories[0]} "
            f"BEGIN INSERT OR IGNORE INTO {_SEEN} {schema}; END;"
            for event in events
        )
        cleanup = "".join(f"DROP TRIGGER IF EXISTS {_SEEN}_{event};" for event in events) + f"DROP TABLE {_SEEN}"
    else:
        schema = _POSTGRESQL_SCHEMA
        seen = f"{_SEEN}.columns"
        cleanup = f"DROP SCHEMA {_SEEN} CASCADE"
        setup = _POSTGRESQL_SETUP + "".join(
            f"CREATE TRIGGER {_SEEN} AFTER INSERT OR UPDATE ON {table} EXECUTE FUNCTION {_SEEN}.record();"
            for table in histories
        )
    (before,) = await _read_columns(copy, [schema], then=setup)
    yield
    after, recorded = await _read_columns(copy, [schema, f"SELECT * FROM {seen}"], then=cleanup)
    tables = {table for table, _ in before | after}
    interim = sorted(recorded - before - after)
    found += dict.fromkeys(Loss("Column", *each) if each[0] in tables else Loss("Table", each[0]) for each in interim)


async def find_histories(copy: Copy, names: Collection[str]) -> list[str]:
    async with open_database(copy.url) as database:
        return [quote(*filter(None, (t.schema, t.name))) for t in await database.read_tables() if t.name in names]


async def _read_columns(copy: Copy, queries: Sequence[str], *, then: str) -> list[set[tuple[str, str]]]:
    """Return each query's pairs of a table and a column, and run the statements in `then`."""
    if copy.superuser is None:
        async with open_database(copy.url, durable=False) as database:
            results = [{pair for row in await database.query(query) for pair in _parse(*row)} for query in queries]
            await database.query(then)
        return results
    async with copy.superuser.session(Server.from_url(copy.url).database or "", name="matriarch rehearsal") as session:
        results = [{(row[0], row[1]) for row in await session.fetch(query)} for query in queries]
        await session.execute(then)
    return results


def _parse(table: str, definition: str) -> Iterator[tuple[str, str]]:
    """Yield the columns of a CREATE TABLE. SQLite's parser would need the application's functions and collations."""
    code = next(split_statements(definition, "sqlite")).code
    for clause in split_clauses(code.partition("(")[2], ","):
        if not re.match(r"(?i)\s*(CONSTRAINT|PRIMARY|UNIQUE|CHECK|FOREIGN)\b", clause):
            yield from ((table, name) for name in parse_name(clause, "sqlite")[:1])
