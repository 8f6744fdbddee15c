"""Run a migration's UPDATE that Citus refuses because of a function, such as `SET token = gen_random_uuid()`.

The statement runs on a temporary copy of the table on the coordinator, and the changed values are written back. Writes
to the table wait until the migration commits.
"""

from __future__ import annotations

import re
from dataclasses import dataclass

import asyncpg

from matriarch.common.errors import Refused
from matriarch.migrations.statements import IDENTIFIER, QUALIFIED
from matriarch.postgres.sql import quote
from matriarch.sql.sessions import Connection
from matriarch.topology.citus.catalog import read_row_key

LARGEST_BYTES = 256 << 20  # The coordinator's volume must hold several times as much.

_UPDATE = re.compile(rf"(?i)UPDATE\s+(?P<table>{QUALIFIED})\s+(?:(?:AS\s+)?(?P<alias>{IDENTIFIER})\s+)?(?=SET\b)")
_VOLATILITY = re.compile(r"VOLATILE|STABLE|IMMUTABLE")

_READ_TABLE = """
    SELECT c.oid, relname, column_to_column_name(logicalrelid, partkey), ARRAY(
        SELECT quote_ident(attname)
        FROM pg_attribute
        WHERE attrelid = c.oid AND attnum > 0 AND NOT attisdropped
        ORDER BY attnum
    )
    FROM pg_dist_partition
    JOIN pg_class c ON c.oid = logicalrelid
    WHERE c.oid = to_regclass($1)
"""
_READ_SIZE = "SELECT coalesce(sum(pg_column_size(ROW({columns}))), 0) FROM {table}"

# Each row of the copy keeps its original values in the column matriarch_old.
_CREATE_COPY = """
    LOCK {table} IN EXCLUSIVE MODE;
    CREATE TABLE pg_temp.matriarch_backfill (LIKE {table} INCLUDING DEFAULTS, matriarch_old {table});
    INSERT INTO pg_temp.matriarch_backfill SELECT {columns} FROM {table};
    UPDATE pg_temp.matriarch_backfill SET matriarch_old = ROW({columns})
"""
_UPDATE_COPY = "UPDATE pg_temp.matriarch_backfill AS {alias} {clauses}"
_READ_CHANGES = "SELECT {flags} FROM pg_temp.matriarch_backfill"
# The volatile function makes Citus send the rows to all copies of a reference table.
_WRITE_BACK = """
    WITH matriarch_changes AS MATERIALIZED (
        SELECT {new_values}, {old_keys}, random() AS matriarch_volatile
        FROM pg_temp.matriarch_backfill
        WHERE {row_has_changed}
    )
    UPDATE {table} t
    SET {assignments}
    FROM matriarch_changes c
    WHERE {keys_match}
"""
_DROP_COPY = "DROP TABLE pg_temp.matriarch_backfill"


@dataclass(frozen=True, slots=True, kw_only=True)
class _Update:
    """An UPDATE of a table that Citus manages. All text except `shard_key` is quoted as SQL."""

    table: str
    alias: str  # the name by which the clauses refer to the table
    clauses: str  # from SET to the end
    table_oid: int
    columns: tuple[str, ...]  # all columns of the table
    shard_key: str | None  # None for a reference table


async def execute(session: Connection, sql: str) -> None:
    """Run any statement in the open transaction. Raises Refused, or asyncpg's errors."""
    update = await _read_update(session, sql)
    if update is None:
        await session.execute(sql)
        return
    await session.execute("SAVEPOINT matriarch_backfill")
    try:
        await session.execute(sql)
    except asyncpg.FeatureNotSupportedError as error:
        if not _VOLATILITY.search(str(error)):
            raise
        await session.execute("ROLLBACK TO matriarch_backfill")
        await _update_through_copy(session, update)
    await session.execute("RELEASE matriarch_backfill")


async def _read_update(session: Connection, sql: str) -> _Update | None:
    """Return None for any other statement or table."""
    match = _UPDATE.match(sql)
    if match is None:
        return None
    row = await session.fetchrow(_READ_TABLE, match["table"])
    if row is None:
        return None
    oid, name, shard_key, columns = row
    return _Update(
        table=match["table"],
        alias=match["alias"] or quote(name),
        clauses=sql[match.end() :],
        table_oid=oid,
        columns=tuple(columns),
        shard_key=shard_key,
    )


async def _update_through_copy(session: Connection, update: _Update) -> None:
    table = update.table
    columns = ", ".join(update.columns)
    key = list(await read_row_key(session, update.table_oid))
    if not key or await session.fetchval(_READ_SIZE.format(table=table, columns=columns)) > LARGEST_BYTES:
        raise Refused(
            f"Citus cannot call a function that is not immutable in this UPDATE. Matriarch can if {table} has a "
            f"primary key and at most {LARGEST_BYTES >> 20} MiB. Otherwise let the application compute the values"
        )
    if update.shard_key:  # an `unenforced` key is unique only together with the shard key
        key.append(update.shard_key)

    await session.execute(_CREATE_COPY.format(table=table, columns=columns))
    await session.execute(_UPDATE_COPY.format(alias=update.alias, clauses=update.clauses))
    if changed := await _read_changed_columns(session, update.columns):
        await session.execute(_write_back_sql(table, changed, key))
    await session.execute(_DROP_COPY)


async def _read_changed_columns(session: Connection, columns: tuple[str, ...]) -> list[str]:
    flags = ", ".join(f"bool_or({_has_changed_sql(column)})" for column in columns)
    (row,) = await session.fetch(_READ_CHANGES.format(flags=flags))
    return [column for column, has_changed in zip(columns, row, strict=True) if has_changed]


def _write_back_sql(table: str, changed: list[str], key: list[str]) -> str:
    """Match the rows by their original key, because the statement may have changed it."""
    old_keys = []
    keys_match = []
    for position, column in enumerate(map(quote, key)):
        alias = f"matriarch_key{position}"
        old_keys.append(f"(matriarch_old).{column} AS {alias}")
        keys_match.append(f"t.{column} = c.{alias}")
    return _WRITE_BACK.format(
        table=table,
        new_values=", ".join(changed),
        old_keys=", ".join(old_keys),
        row_has_changed=" OR ".join(_has_changed_sql(column) for column in changed),
        assignments=", ".join(f"{column} = c.{column}" for column in changed),
        keys_match=" AND ".join(keys_match),
    )


def _has_changed_sql(column: str) -> str:
    """Compare the stored bytes, because types such as json have no equality operator."""
    return f"NOT record_image_eq(ROW({column}), ROW((matriarch_old).{column}))"
