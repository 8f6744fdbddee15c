"""Run a migration's UPDATE that Citus refuses because of a function, such as `SET token = gen_random_uuid()`.

The statement runs on a temporary copy of the table on the coordinator, and the changed values are written back. Writes
to the table wait until the migration commits.
"""

from __future__ import annotations

import re

import asyncpg

from matriarch.common.errors import Refused
from matriarch.migrations.statements import IDENTIFIER, QUALIFIED
from matriarch.postgres.sql import quote
from matriarch.sql.sessions import Connection
from matriarch.topology.citus.catalog import read_row_key

LARGEST_BYTES = 256 << 20  # The coordinator's volume must hold several times as much.

_UPDATE = re.compile(rf"(?i)UPDATE\s+(?P<table>{QUALIFIED})\s+(?:(?:AS\s+)?(?P<alias>{IDENTIFIER})\s+)?(?=SET\b)")
_TABLE = """
    SELECT c.oid, relname, column_to_column_name(logicalrelid, partkey), ARRAY(
        SELECT quote_ident(attname) FROM pg_attribute
        WHERE attrelid = c.oid AND attnum > 0 AND NOT attisdropped ORDER BY attnum)
    FROM pg_dist_partition JOIN pg_class c ON c.oid = logicalrelid WHERE c.oid = to_regclass($1)
"""
_COPY = "pg_temp.matriarch_backfill"
_OLD = "matriarch_old"


async def execute(session: Connection, sql: str) -> None:
    """Run any statement in the open transaction. Raises Refused, or asyncpg's errors."""
    update = _UPDATE.match(sql)
    if update is None or (found := await session.fetchrow(_TABLE, update["table"])) is None:
        await session.execute(sql)
        return
    await session.execute("SAVEPOINT matriarch_backfill")
    try:
        await session.execute(sql)
    except asyncpg.FeatureNotSupportedError as error:
        if not re.search(r"VOLATILE|STABLE|IMMUTABLE", str(error)):
            raise
        await session.execute("ROLLBACK TO matriarch_backfill")
        await _update_through_copy(session, update, *found)
    await session.execute("RELEASE matriarch_backfill")


async def _update_through_copy(
    session: Connection, update: re.Match[str], oid: int, name: str, shard_key: str | None, columns: list[str]
) -> None:
    table = update["table"]
    listed = ", ".join(columns)
    key = await read_row_key(session, oid)
    size = f"SELECT coalesce(sum(pg_column_size(ROW({listed}))), 0) FROM {table}"  # noqa: S608
    if not key or await session.fetchval(size) > LARGEST_BYTES:
        raise Refused(
            f"Citus cannot call a function that is not immutable in this UPDATE. Matriarch can if {table} has a "
            f"primary key and at most {LARGEST_BYTES >> 20} MiB. Otherwise let the application compute the values"
        )
    await session.execute(f"""
        LOCK {table} IN EXCLUSIVE MODE; CREATE TABLE {_COPY} (LIKE {table} INCLUDING DEFAULTS, {_OLD} {table});
        INSERT INTO {_COPY} SELECT {listed} FROM {table}; UPDATE {_COPY} SET {_OLD} = ROW({listed})
    """)  # noqa: S608
    await session.execute(f"UPDATE {_COPY} AS {update['alias'] or quote(name)} {update.string[update.end() :]}")
    differs = {column: f"NOT record_image_eq(ROW({column}), ROW(({_OLD}).{column}))" for column in columns}
    (flags,) = await session.fetch(f"SELECT {', '.join(f'bool_or({d})' for d in differs.values())} FROM {_COPY}")  # noqa: S608
    if changed := [column for column, flag in zip(columns, flags, strict=True) if flag]:
        # An `unenforced` key is unique only together with the shard key.
        keys = {f"matriarch_key{n}": quote(column) for n, column in enumerate(filter(None, (*key, shard_key)))}
        await session.execute(f"""
            WITH matriarch_changes AS MATERIALIZED (
                SELECT {", ".join([*changed, *(f"({_OLD}).{column} AS {alias}" for alias, column in keys.items())])}
                FROM {_COPY} WHERE {" OR ".join(differs[column] for column in changed)})
            UPDATE {table} t SET {", ".join(f"{column} = c.{column}" for column in changed)}
            FROM matriarch_changes c WHERE {" AND ".join(f"t.{column} = c.{alias}" for alias, column in keys.items())}
        """)  # noqa: S608
    await session.execute(f"DROP TABLE {_COPY}")
