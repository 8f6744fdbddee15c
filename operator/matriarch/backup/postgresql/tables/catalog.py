"""Find the requested tables in the restored backup, and read who could see their rows."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from matriarch.common.errors import Refused
from matriarch.common.reasons import Reason
from matriarch.decide.restore.table_names import COPY_MARK, TableName, resolve_tables
from matriarch.sql.server import Session

_RELATIONS = """
    SELECT nspname, relname, starts_with(coalesce(obj_description(c.oid, 'pg_class'), ''), $1)
    FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
    WHERE relkind IN ('r', 'p', 'v', 'm', 'f') AND nspname !~ '^pg_' AND nspname <> 'information_schema'
"""
_TABLE = """
    SELECT c.oid, c.relkind::text, pg_get_userbyid(c.relowner),
           has_table_privilege(c.relowner, c.oid, 'SELECT') AND has_schema_privilege(c.relowner, n.oid, 'USAGE'), tree.*
    FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace, LATERAL (
        WITH RECURSIVE parts (oid) AS (SELECT c.oid UNION SELECT inhrelid FROM pg_inherits, parts WHERE inhparent = oid)
        SELECT bool_or(relrowsecurity), bool_or(relrowsecurity AND relforcerowsecurity), bool_or(relkind = 'f'),
               bool_or(relpersistence = 'u'), array_agg(oid)
        FROM parts JOIN pg_class USING (oid)) tree
    WHERE nspname = $1 AND relname = $2
"""
_CHILDREN = """
    SELECT nspname, relname FROM pg_inherits JOIN pg_class c ON c.oid = inhrelid
    JOIN pg_namespace n ON n.oid = relnamespace WHERE inhparent = $1 AND relpersistence <> 't' ORDER BY 1, 2
"""


@dataclass(frozen=True, slots=True)
class TableFacts:
    """A table together with its partitions and child tables."""

    oid: int
    kind: str
    owner: str
    owner_can_read: bool
    row_security: bool
    forced_row_security: bool
    has_foreign_rows: bool
    has_unlogged_rows: bool
    parts: list[int]


@dataclass(frozen=True, slots=True)
class SourceTable:
    name: TableName
    facts: TableFacts
    children: tuple[TableName, ...]
    """Tables that inherit from this one. They may have more columns, so each gets a copy. Partitions do not."""
    size: int


async def read_table(session: Session, name: TableName) -> TableFacts | None:
    row = await session.fetchrow(_TABLE, *name)
    return TableFacts(*row) if row else None


async def select_tables(session: Session, typed: Sequence[str], *, has_unlogged_rows: bool) -> list[SourceTable]:
    """Return the named tables and those that inherit from them. Raises Refused if the backup lacks their rows."""
    known = [
        TableName(schema, name)
        for schema, name, is_copy in await session.fetch(_RELATIONS, COPY_MARK)
        if not is_copy or f"{schema}.{name}" in typed  # an earlier copy must not make a name ambiguous
    ]
    pending, tables = resolve_tables(typed, known), dict[TableName, SourceTable]()
    while pending:
        name = pending.pop(0)
        facts = await read_table(session, name)
        assert facts is not None
        if obstacle := await _obstacle(session, facts, has_unlogged_rows=has_unlogged_rows):
            raise Refused(f"{name.sql} {obstacle}", reason=Reason.UNSUPPORTED_TABLE)
        children: tuple[TableName, ...] = ()
        if facts.kind == "r" and not await _is_hypertable(session, name):
            children = tuple(TableName(*row) for row in await session.fetch(_CHILDREN, facts.oid))
        size = await session.fetchval(
            "SELECT sum(pg_table_size(part))::bigint FROM unnest($1::oid[]) part",
            [facts.oid] if children else facts.parts,
        )
        tables[name] = SourceTable(name, facts, children, size)
        pending += children
    return list(tables.values())


async def _obstacle(session: Session, table: TableFacts, *, has_unlogged_rows: bool) -> str:
    if table.kind in ("v", "m"):
        return "is a view. Restore the tables that it reads."
    if table.has_foreign_rows or await _is_distributed(session, table):
        return "has rows on other servers, which this backup lacks. Restore into a new cluster."
    if table.has_unlogged_rows and not has_unlogged_rows:
        return "is unlogged, so only a logical backup of a primary has its rows."
    return ""


async def _is_distributed(session: Session, table: TableFacts) -> bool:
    query = "SELECT true FROM pg_dist_partition WHERE logicalrelid::oid = $1"
    return await _has_extension(session, "citus") and bool(await session.fetchval(query, table.oid))


async def _is_hypertable(session: Session, name: TableName) -> bool:
    query = "SELECT true FROM _timescaledb_catalog.hypertable WHERE schema_name = $1 AND table_name = $2"
    return await _has_extension(session, "timescaledb") and bool(await session.fetchval(query, *name))


async def _has_extension(session: Session, name: str) -> bool:
    return bool(await session.fetchval("SELECT true FROM pg_extension WHERE extname = $1", name))
