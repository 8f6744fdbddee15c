"""Find the requested tables in the restored backup, and read who could see their rows."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from matriarch.common.errors import Refused
from matriarch.common.reasons import Reason
from matriarch.decide.restore.table_names import COPY_MARK, TableName, resolve_tables
from matriarch.sql.catalog import Table, find_table, read_sizes, read_trees
from matriarch.sql.server import Session
from matriarch.sql.user_objects import USER_SCHEMA

_RELATIONS = f"""
    SELECT nspname, relname, starts_with(coalesce(obj_description(c.oid, 'pg_class'), ''), $1)
    FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
    WHERE relkind IN ('r', 'p', 'v', 'm', 'f') AND {USER_SCHEMA}
"""  # noqa: S608 - made of constants
_CAN_READ = "SELECT has_table_privilege($1::name, $2::oid, 'SELECT') AND has_schema_privilege($1, $3::text, 'USAGE')"


@dataclass(frozen=True, kw_only=True)
class TableFacts(Table):
    owner_can_read: bool
    parts: list[Table]  # itself, its partitions and its child tables


@dataclass(frozen=True, slots=True)
class SourceTable:
    name: TableName
    facts: TableFacts
    children: tuple[TableName, ...]
    """Tables that inherit from this one. They may have more columns, so each gets a copy. Partitions do not."""
    size: int


async def read_table(session: Session, name: TableName) -> TableFacts | None:
    if (table := await find_table(session, *name)) is None:
        return None
    can_read = await session.fetchval(_CAN_READ, table.owner, table.oid, table.schema)
    return TableFacts(**vars(table), owner_can_read=can_read, parts=await read_trees(session, [table.oid]))


async def select_tables(session: Session, typed: Sequence[str], *, has_unlogged_rows: bool) -> list[SourceTable]:
    """Return the named tables and those that inherit from them. Raises Refused if the backup lacks their rows."""
    available = [
        TableName(schema, name)
        for schema, name, is_copy in await session.fetch(_RELATIONS, COPY_MARK)
        if not is_copy or f"{schema}.{name}" in typed  # an earlier copy must not make a name ambiguous
    ]
    pending = resolve_tables(typed, available)
    tables = dict[TableName, SourceTable]()
    while pending:
        name = pending.pop(0)
        facts = await read_table(session, name)
        assert facts is not None
        if obstacle := await _obstacle(session, facts, has_unlogged_rows=has_unlogged_rows):
            raise Refused(f"{name.sql} {obstacle}", reason=Reason.UNSUPPORTED_TABLE)
        children: tuple[TableName, ...] = ()
        if facts.kind == "r" and not await _is_hypertable(session, name):
            children = tuple(TableName(part.schema, part.name) for part in facts.parts if facts.oid in part.parents)
        sizes = await read_sizes(session, [facts] if children else facts.parts)
        tables[name] = SourceTable(name, facts, children, sum(sizes.values()))
        pending += children
    return list(tables.values())


async def _obstacle(session: Session, table: TableFacts, *, has_unlogged_rows: bool) -> str:
    if table.kind in ("v", "m"):
        return "is a view. Restore the tables that it reads."
    if any(part.kind == "f" for part in table.parts) or await _is_distributed(session, table):
        return "has rows on other servers, which this backup lacks. Restore into a new cluster."
    if any(part.unlogged for part in table.parts) and not has_unlogged_rows:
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
