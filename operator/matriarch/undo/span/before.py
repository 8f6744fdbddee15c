"""Export the rows of the named tables as they were before a span, from a standby on its way through the WAL.

A standby cannot read a table that an open transaction has locked exclusively, as TRUNCATE and DROP do before their
commit. Such a table is read just before the lock, after which no other transaction can have changed it.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path

from matriarch.common.errors import Corrupt
from matriarch.common.reasons import Reason
from matriarch.sql.catalog import Table, read_trees
from matriarch.sql.server import Session
from matriarch.undo.difference import in_blocks
from matriarch.undo.footprint import BlockSet
from matriarch.undo.records import RecordPosition
from matriarch.undo.snapshots import Standby
from matriarch.undo.span.search import SpanFootprint
from matriarch.undo.span.tables import NamedTable, TableState, read_state

_WITH_INDEXES = """
    WITH heaps AS (SELECT unnest(ARRAY[oid, reltoastrelid]) AS oid FROM pg_class WHERE oid = ANY ($1))
    TABLE heaps UNION SELECT indexrelid FROM pg_index JOIN heaps ON oid = indrelid
"""
_PLANNER_CALLS_FUNCTIONS = """
    SELECT EXISTS (
        SELECT FROM pg_depend WHERE refclassid IN ('pg_proc'::regclass, 'pg_operator'::regclass) AND objid IN (
            SELECT indexrelid FROM pg_index WHERE indrelid = $1
            UNION SELECT oid FROM pg_statistic_ext WHERE stxrelid = $1))
"""


@dataclass(frozen=True, slots=True)
class ExportedLeaf:
    file: Path  # COPY text of the columns that the live table also has
    is_whole: bool  # Otherwise it has only the blocks that the span wrote.
    has_tids: bool  # as its first column


@dataclass(frozen=True, slots=True)
class ExportedTable:
    state: TableState
    leaves: dict[int, ExportedLeaf] = field(default_factory=dict)


async def export_tables(
    standby: Standby, span: SpanFootprint, tables: Sequence[NamedTable], folder: Path
) -> dict[int, ExportedTable]:
    """Return the tables that existed before the span, by their live OID."""
    exported: dict[int, ExportedTable] = {}
    stops: set[RecordPosition] = set()

    async def is_due(session: Session, oids: list[int]) -> bool:
        """Return whether this is the last stop at which the relations can be read. If not, plan that stop."""
        relations = await session.fetch(_WITH_INDEXES, oids)
        last = min((span.locked_at.get(oid, span.first.position) for (oid,) in relations), default=span.first.position)
        if last > standby.position:
            stops.add(last)
        return last <= standby.position

    while True:
        async with standby.session(span.database) as session:
            await session.execute("SET enable_seqscan = off; SET constraint_exclusion = off")
            for table in tables:
                if (export := exported.get(table.live.root.oid)) is None:
                    if (oid := await table.find_oid(session)) is None:  # It may still be created, and then locked.
                        stops |= {at for at in (*span.locked_at.values(), span.first.position) if at > standby.position}
                        continue
                    if not await is_due(session, [part.oid for part in await read_trees(session, [oid])]):
                        continue
                    export = exported[table.live.root.oid] = ExportedTable(await read_state(session, oid))
                    await require_restored(standby, session, export.state)
                columns = list(export.state.match_columns(table.live).values())
                for oid, leaf in export.state.leaves.items():
                    if oid not in export.leaves and await is_due(session, [oid]):
                        file = folder / f"before-{table.live.root.oid}-{oid}"
                        export.leaves[oid] = await _export(session, span, leaf, [c.name for c in columns], file)
        if not stops:
            return exported
        await standby.pause_before(min(stops))
        stops.clear()


async def require_restored(standby: Standby, session: Session, state: TableState) -> None:
    """Fail if a file was left out as unrelated, because its table has another name now. It would look empty."""
    paths = await session.fetch("SELECT pg_relation_filepath(unnest($1::oid[]))", list(state.leaves))
    if any(path in standby.omitted for (path,) in paths):
        raise Corrupt(f"{state.root.name} was not restored.", reason=Reason.RESTORE_FAILED)


async def all_blocks(session: Session, leaf: Table) -> BlockSet:
    query = "SELECT pg_relation_size($1::oid) / current_setting('block_size')::int"
    return BlockSet(await session.fetchval(query, leaf.oid))


async def _export(session: Session, span: SpanFootprint, leaf: Table, columns: list[str], file: Path) -> ExportedLeaf:
    # No role can be created on a standby, and the superuser must not call the application's functions.
    if await session.fetchval(_PLANNER_CALLS_FUNCTIONS, leaf.oid):
        plain = await session.fetchval("SELECT ARRAY(SELECT (parse_ident(unnest($1::text[])))[1])", columns)
        await session.copy_from_table(leaf.name, schema_name=leaf.schema, columns=plain, output=file)  # has no plan
        return ExportedLeaf(file, is_whole=True, has_tids=False)
    is_whole = leaf.oid in span.altered
    blocks = await all_blocks(session, leaf) if is_whole else span.blocks.get(leaf.file_number, BlockSet())
    select = ", ".join(f"t.{name}" for name in ("ctid", *columns))
    await session.copy_from_query(in_blocks(select, leaf.identifier, blocks), output=file)
    return ExportedLeaf(file, is_whole, has_tids=True)
