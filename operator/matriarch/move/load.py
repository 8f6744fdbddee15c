"""Write checked rows into PostgreSQL. The caller provides the transaction.

Only a superuser can switch foreign keys off, but the owner of a table can drop them and add them again. That allows
any order of tables and rows, including cycles, and validates each key with one join. Secondary indexes are also built
after the rows, which is faster.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import AsyncIterator, Mapping, Sequence
from itertools import chain, islice

import asyncpg

from matriarch.common.errors import Refused
from matriarch.common.progress import ProgressTracker
from matriarch.move.columns import convert_column
from matriarch.move.copy_format import encode_rows
from matriarch.move.findings import format_key
from matriarch.move.large_values import encode_large_row
from matriarch.move.plan import TablePlan
from matriarch.move.source import Source
from matriarch.move.values import LargeValue
from matriarch.postgres.session_settings import TEXT_OUTPUT, set_sql
from matriarch.postgres.sql import quote
from matriarch.sql.application import adopt_sql, application_settings, with_function_paths
from matriarch.sql.catalog import Table
from matriarch.sql.keys import FROM_OR_TO, read_foreign_keys
from matriarch.sql.server import Session

# A batch fits into the socket's buffer, so the server stores it while the next one is converted.
BATCH_BYTES = 128 << 10

# Each query returns the statement that removes an obstacle to the load, and the statement that restores it.
# An index stays in place if it has a property that its definition does not include.
_INDEXES = """
    SELECT format('DROP INDEX %s', indexrelid::regclass), pg_get_indexdef(indexrelid)
    FROM pg_index JOIN pg_class c ON c.oid = indexrelid
    WHERE indrelid = ANY($1) AND indisvalid AND NOT indisreplident AND NOT indisclustered AND relkind = 'i'
      AND reltablespace = 0 AND obj_description(indexrelid, 'pg_class') IS NULL
      AND NOT EXISTS (SELECT FROM pg_constraint WHERE conindid = indexrelid AND contype <> 'f')
    ORDER BY indexrelid
"""
# The source may have older rows that such a check does not cover.
_UNVALIDATED_CHECKS = """
    SELECT format('ALTER TABLE %s DROP CONSTRAINT %I', conrelid::regclass, conname),
           format('ALTER TABLE %1$s ADD CONSTRAINT %2$I %3$s; COMMENT ON CONSTRAINT %2$I ON %1$s IS %4$L',
                  conrelid::regclass, conname, pg_get_constraintdef(oid), obj_description(oid, 'pg_constraint'))
    FROM pg_constraint WHERE contype = 'c' AND NOT convalidated AND coninhcount = 0 AND conrelid = ANY($1) ORDER BY oid
"""
_TRIGGERS = """
    SELECT format('ALTER TABLE ONLY %s DISABLE TRIGGER %I', tgrelid::regclass, tgname),
           format('ALTER TABLE ONLY %s ENABLE %s TRIGGER %I', tgrelid::regclass,
                  CASE tgenabled WHEN 'A' THEN 'ALWAYS' END, tgname)
    FROM pg_trigger WHERE tgrelid = ANY($1) AND NOT tgisinternal AND tgenabled IN ('O', 'A')
"""
_PARTITIONS = "SELECT ARRAY(SELECT relid::oid FROM unnest($1::oid[]) AS parent, pg_partition_tree(parent))"


async def tables_read_by_load(session: Session, tables: Sequence[Table]) -> set[int]:
    """Return the tables, their partitions, and the other side of each foreign key that the load validates."""
    oids = [table.oid for table in tables]
    keys = await read_foreign_keys(session, "conrelid = ANY ($1) OR confrelid = ANY ($1)", oids)
    related = (end.oid for key in keys for end in (key.child, key.parent))
    return {*await with_partitions(session, tables), *related}


async def with_partitions(session: Session, tables: Sequence[Table]) -> set[int]:
    oids = [table.oid for table in tables]
    return {*oids, *await session.fetchval(_PARTITIONS, oids)}


async def read_row_settings(session: Session, schema: str) -> dict[str, str]:
    """Return the settings that checks and defaults expect. A client may put the tables' schema on the path itself."""
    settings = (await application_settings(session)).for_rows()
    return settings | {"search_path": f"pg_catalog, {quote(schema)}, {settings['search_path']}"}


async def prepare_tables(
    session: Session,
    tables: Sequence[Table],
    settings: Mapping[str, str],
    *,
    disable_triggers: bool,
    keep_unchecked_rows: bool = False,
) -> list[str]:
    """Empty the tables and remove their foreign keys, indexes and triggers. Return the statements that restore them.

    The transaction has `settings` until the last of those statements.
    """
    oids = [table.oid for table in tables]
    steps = [(key.drop_sql(), key.add_sql()) for key in await read_foreign_keys(session, FROM_OR_TO, oids)]
    steps += [
        (drop, with_function_paths(create, settings["search_path"]))
        for drop, create in await session.fetch(_INDEXES, oids)
    ]
    if keep_unchecked_rows:
        steps += map(tuple, await session.fetch(_UNVALIDATED_CHECKS, oids))
    partitions = await session.fetchval(_PARTITIONS, oids) if disable_triggers else []
    steps += map(tuple, await session.fetch(_TRIGGERS, oids + partitions))
    steps.insert(0, (adopt_sql(settings), set_sql(TEXT_OUTPUT, local=True)))
    for remove, _ in steps:
        await session.execute(remove)
    table_list = ", ".join(table.own_rows for table in tables)
    await session.execute(f"TRUNCATE {table_list}")
    return [restore for _, restore in reversed(steps)]


async def encode_table(source: Source, plan: TablePlan, tracker: ProgressTracker) -> AsyncIterator[bytes]:
    """Yield the COPY text of a table that has passed the check."""
    types = [column.type for column in plan.columns.values()]
    rows = 0
    for batch in plan.read_batches(source, BATCH_BYTES):
        if LargeValue in map(type, batch[0]):
            for piece in encode_large_row(types, batch[0]):
                yield piece
        else:
            yield encode_rows(map(convert_column, types, zip(*batch, strict=True)))
        rows += len(batch)
        tracker.note = f"{plan.name}, {rows:,} rows"
        await asyncio.sleep(0)  # Let progress and Ctrl-C through.


async def copy_table(session: Session, source: Source, plan: TablePlan, text: AsyncIterator[bytes]) -> int:
    """Copy the table's rows, and return how many PostgreSQL stored. Raises Refused if a row violates a constraint."""
    try:
        status = await session.copy_to_table(
            plan.target.name,
            schema_name=plan.target.schema,
            columns=plan.target_columns,
            source=text,
            freeze=not plan.target.partitioned,  # Saves the first vacuum from rewriting every page.
        )
    except (asyncpg.IntegrityConstraintViolationError, asyncpg.DataError) as error:
        raise _row_rejected(error, source, plan) from None
    return int(status.removeprefix("COPY "))


def _row_rejected(error: asyncpg.PostgresError, source: Source, plan: TablePlan) -> Refused:
    """Name the row by its key. The server's message is not used, because it can contain values."""
    details = error.as_dict()
    line = re.search(r", line (\d+)", details.get("context", ""))
    row = "a row"
    if line:
        rows = chain.from_iterable(plan.read_batches(source, BATCH_BYTES))
        row_index = int(line[1]) - 1
        rejected = next(islice(rows, row_index, None), ())
        values = dict(zip(plan.selected_columns, rejected, strict=False))
        key = {name: values.get(name) for name in plan.source.key}
        row = f"the row {format_key(key)}"
    cause = f"constraint {details['constraint_name']}" if "constraint_name" in details else type(error).__name__
    return Refused(
        f"PostgreSQL rejected {row} of {plan.name} ({cause}). No rows were moved. Correct it and run the move again.",
        reason="RowRejected",
    )
