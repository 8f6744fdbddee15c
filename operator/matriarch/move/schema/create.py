"""Derive the schema from the source's definitions and values, and create it in the caller's transaction."""

from __future__ import annotations

import asyncio
from collections.abc import Collection

import asyncpg

from matriarch.common.error_text import safe_error_text
from matriarch.common.errors import Refused
from matriarch.common.progress import ProgressTracker
from matriarch.move import target
from matriarch.move.column_type import ColumnType
from matriarch.move.findings import Findings, Notice
from matriarch.move.options import Options
from matriarch.move.plan import match_tables, why_left_out
from matriarch.move.schema.catalog import read_definition
from matriarch.move.schema.ddl import SchemaStatement, write_schema
from matriarch.move.schema.type_choice import TypeChoice
from matriarch.move.source import Source, SourceTable
from matriarch.postgres.sql import quote
from matriarch.sql.server import Session

_BATCH_BYTES = 512 << 10
_REJECTED = (asyncpg.SyntaxOrAccessError, asyncpg.DataError, asyncpg.ProgramLimitExceededError)


async def create_schema(
    session: Session, source: Source, schema: str, options: Options, findings: Findings, tracker: ProgressTracker
) -> set[str]:
    """Create the tables that the target lacks, and return their names in the source. Raises Refused."""
    existing = match_tables(
        source.read_tables(), [table.name for table in await target.read_tables(session, schema)], options
    )
    for name in existing:
        findings.add(Notice.TABLE_EXISTS, name, None, "the target already has the table; its columns are kept")
    statements = await derive_schema(source, schema, options, findings, tracker, existing=existing)
    if not await session.fetchval("SELECT EXISTS (SELECT FROM pg_namespace WHERE nspname = $1)", schema):
        await session.execute(f"CREATE SCHEMA {quote(schema)}")
    for statement in statements:
        try:
            await session.execute(statement.sql)
        except _REJECTED as error:
            denied = isinstance(error, asyncpg.InsufficientPrivilegeError)
            advice = "Connect as the owner of the schema." if denied else "Edit and run the output of --print-schema."
            raise Refused(
                f"PostgreSQL rejected the definition of {statement.table}: {safe_error_text(error)}. Nothing was "
                f"created. {advice}",
                reason="MoveRejected",
            ) from None
    return {statement.table for statement in statements}


async def derive_schema(
    source: Source,
    schema: str,
    options: Options,
    findings: Findings,
    tracker: ProgressTracker,
    *,
    existing: Collection[str] = (),
) -> list[SchemaStatement]:
    """Return the statements for all moved tables but the `existing` ones, and report what they do not cover."""
    tables = []
    for table in source.read_tables():
        if table.name in existing or why_left_out(table, options) or table.storage_of:
            continue
        if table.kind == "unreadable":
            findings.add(Notice.NOT_TRANSLATED, table.name, None, "not translated: the virtual table")
        else:
            tables.append(table)
    types = {table.name: await _choose_types(source, table, options, findings, tracker) for table in tables}
    statements = write_schema([read_definition(source, table) for table in tables], types, schema, options, findings)
    others = [(table.name, "the virtual table") for table in source.read_tables() if table.kind == "derived"]
    others += source.query("SELECT tbl_name, type || ' ' || name FROM sqlite_schema WHERE type IN ('view', 'trigger')")
    for name, what in others:
        if name not in options.skip and name not in existing:
            findings.add(Notice.NOT_TRANSLATED, name, None, f"not translated: {what}")
    return statements


async def _choose_types(
    source: Source, table: SourceTable, options: Options, findings: Findings, tracker: ProgressTracker
) -> dict[str, ColumnType]:
    choices = {
        name: TypeChoice(table.declared_types[name], table.framework, options.value_rules(table, name, "timestamp"))
        for name in table.columns
        if f"{table.name}.{name}" not in options.skip
    }
    names = list(choices)
    rows = 0
    for batch in source.read_batches(table, names, large=names, streamable=names, batch_bytes=_BATCH_BYTES):
        for choice, values in zip(choices.values(), zip(*batch, strict=True), strict=False):
            choice.add(values)
        rows += len(batch)
        tracker.note = f"{table.name}, {rows:,} rows"
        await asyncio.sleep(0)  # Let progress and Ctrl-C through.
    types = {}
    for name, choice in choices.items():
        types[name], note = choice.result()
        if note:
            findings.add(Notice.TYPE_CHANGED, table.name, name, note)
    return types
