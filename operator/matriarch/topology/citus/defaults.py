"""Keep the copies of a reference table equal when a migration fills a column.

Citus sends `ALTER TABLE` to every shard as text, so each computes its own `now()` or `gen_random_uuid()`. The catalog
shows which columns a statement has filled. Their values are then read from one copy and written to all.
"""

from __future__ import annotations

import contextlib
import re
from collections.abc import AsyncIterator, Sequence

import asyncpg

from matriarch.common.errors import Refused
from matriarch.migrations.statements import Statement
from matriarch.postgres.sql import quote
from matriarch.sql.row_security import all_rows_visible
from matriarch.sql.sessions import Connection
from matriarch.topology.citus.catalog import read_row_key
from matriarch.topology.citus.ddl_guard import EXEMPT_SESSION

_RUNS_CODE = r"(DO|CALL|SELECT)\b"
_CLOCK = r"(?i)\b(now|today|(statement|transaction)_timestamp|current_(time|date)|localtime)(stamp)?\b"
_COLUMNS = r"""
    SELECT attrelid, attnum, attname, a.ctid::text AS version, relfilenode, atthasmissing,
           adbin IS NOT NULL AND adbin::text !~ 'SQLVALUEFUNCTION|COERCEVIAIO' AND NOT EXISTS (
               SELECT FROM regexp_matches(adbin::text, 'funcid (\d+)', 'g') m JOIN pg_proc p ON p.oid = m[1]::oid
               WHERE provolatile <> 'i') AS has_constant_default
    FROM pg_dist_partition JOIN pg_class c ON c.oid = logicalrelid JOIN pg_attribute a ON attrelid = c.oid
    LEFT JOIN pg_attrdef ON (adrelid, adnum) = (attrelid, attnum)
    WHERE repmodel = 't' AND attnum > 0 AND NOT attisdropped AND attgenerated = ''
"""
_HAS_VOLATILE = "SELECT EXISTS (SELECT FROM pg_proc WHERE lower(proname) = ANY($1) AND provolatile = 'v')"
_TABLE = """
    SELECT $1::oid::regclass::text, EXISTS (SELECT FROM pg_constraint WHERE confrelid = $1),
           ARRAY(SELECT attname::text FROM pg_attribute WHERE attrelid = $1 AND attidentity = 'a')
"""
_COPY = "pg_temp.matriarch_copy"


@contextlib.asynccontextmanager
async def equal_copies(session: Connection, statement: Statement) -> AsyncIterator[None]:
    """Run the statement inside this block. Raises Refused if the copies cannot be made equal."""
    await session.execute(EXEMPT_SESSION)  # Each time, because a migration can reset its settings.
    runs_code = bool(statement.match(_RUNS_CODE))
    before = await _read_columns(session) if runs_code or statement.match(r"ALTER TABLE\b") else {}
    yield
    if not before:
        return
    after = await _read_columns(session)
    varies = await _conversion_varies(session, statement)
    files = {table: column["relfilenode"] for (table, _), column in before.items()}
    filled: dict[int, list[str]] = {}
    for (table, number), column in after.items():
        rewritten = column["relfilenode"] != files.get(table)
        if old := before.get((table, number)):
            may_differ = rewritten and varies and column["version"] != old["version"]
        else:  # Code can replace the default that filled the column, and 'now' becomes a constant.
            is_constant = column["has_constant_default"] and not re.search(r"(?i)'now'|SET\s+DEFAULT", statement.text)
            may_differ = (rewritten or column["atthasmissing"]) and not is_constant
        if may_differ and table in files:
            filled.setdefault(table, []).append(column["attname"])
    for table, columns in filled.items():
        every = [column["attname"] for column in after.values() if column["attrelid"] == table]
        async with all_rows_visible(session, [table]):
            await _overwrite(session, table, columns, every, all_columns=runs_code)  # Code may have copied the values.


async def _read_columns(session: Connection) -> dict[tuple[int, int], asyncpg.Record]:
    return {(row["attrelid"], row["attnum"]): row for row in await session.fetch(_COLUMNS)}


async def _conversion_varies(session: Connection, statement: Statement) -> bool:
    """Return whether a USING clause, which no catalog keeps, can give each shard other values."""
    using = re.search(r"(?is)\bUSING\b.*", statement.text)
    if using is None:
        return False
    calls = re.findall(r'(\w+)"?\s*\(', using[0].lower())
    return bool(re.search(_CLOCK, using[0]) or await session.fetchval(_HAS_VOLATILE, calls))


async def _overwrite(
    session: Connection, oid: int, filled: Sequence[str], every: Sequence[str], *, all_columns: bool
) -> None:
    ((table, is_referenced, identities),) = await session.fetch(_TABLE, oid)
    if not await session.fetch(f"SELECT 1 FROM {table} LIMIT 1"):  # noqa: S608
        return
    if key := await read_row_key(session, oid, without=filled):
        changed = [name for name in every if name not in (*key, *identities)] if all_columns else filled
        columns = ", ".join(map(quote, [*key, *changed]))
        values = ", ".join(f"{name} = c.{name}" for name in map(quote, changed))
        same_row = " AND ".join(f"t.{name} = c.{name}" for name in map(quote, key))
        # The volatile function makes Citus send the rows to all copies.
        rows = f"SELECT *, random() AS matriarch_volatile FROM {_COPY}"  # noqa: S608
        write = f"WITH c AS MATERIALIZED ({rows}) UPDATE {table} t SET {values} FROM c WHERE {same_row}"  # noqa: S608
    elif not is_referenced:
        columns = ", ".join(map(quote, every))
        write = f"DELETE FROM {table}; INSERT INTO {table} ({columns}) OVERRIDING SYSTEM VALUE TABLE {_COPY}"  # noqa: S608
    else:
        raise Refused(
            f"Each shard would compute its own {', '.join(filled)} in the reference table {table}, and no other key "
            "identifies its rows. Give it a unique key of NOT NULL columns first"
        )
    await session.execute(
        f"LOCK {table} IN EXCLUSIVE MODE;"  # noqa: S608
        f"CREATE TABLE {_COPY} AS SELECT {columns} FROM {table}; {write}; DROP TABLE {_COPY}"
    )
