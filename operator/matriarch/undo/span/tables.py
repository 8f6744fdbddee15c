"""Find the named tables in the live database, and match them and their columns with those of an earlier time.

An object is matched by its OID or number, which survives a rename, and otherwise by its name, as after a recreation.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from matriarch.common.errors import Refused
from matriarch.common.reasons import Reason
from matriarch.decide.restore.table_names import TableName, resolve_tables
from matriarch.postgres.managed_objects import AUDIT_OWNER
from matriarch.sql import keys
from matriarch.sql.catalog import Table, read_tables, read_tables_by_oid, read_trees
from matriarch.sql.server import Session
from matriarch.sql.user_objects import USER_SCHEMA
from matriarch.undo import catalog
from matriarch.undo.catalog import Column, Relation, cannot_undo
from matriarch.undo.difference import hypertable_of
from matriarch.undo.span.search import SpanFootprint


@dataclass(frozen=True, slots=True)
class TableState:
    """The definition of a table at one time."""

    root: Relation
    columns: list[Column]
    keys: list[list[str]]
    leaves: dict[int, Table]

    def find_leaf(self, other: Table) -> Table | None:
        by_name = (leaf for leaf in self.leaves.values() if str(leaf) == str(other) or not self.root.is_partitioned)
        return self.leaves.get(other.oid) or next(by_name, None)

    def match_columns(self, live: TableState) -> dict[Column, Column]:
        """Map live columns to this state's. Generated columns are left out, because they are computed again."""
        numbers = {column.number for column in live.columns} if live.root.oid == self.root.oid else set()
        stored = [column for column in self.columns if not column.generated]
        by_number = {column.number: column for column in stored if column.number in numbers}
        by_name = {column.name: column for column in stored if column.number not in numbers}
        matches: dict[Column, Column] = {}
        for column in live.columns:
            earlier = by_number.get(column.number) or by_name.get(column.name)
            if earlier and not column.generated:
                matches[column] = earlier
        return matches


@dataclass(frozen=True, slots=True)
class NamedTable:
    name: TableName
    live: TableState
    partitions: list[Relation]  # its leaves
    named_columns: set[str]
    moves_rows: bool  # A named column is in the partition key.

    async def find_oid(self, session: Session) -> int | None:
        """Return the table's OID in another state of the database. This takes no lock."""
        condition = "c.relkind IN ('r', 'p') AND (c.oid = $1 OR (n.nspname, c.relname) = ($2, $3))"
        oids = [table.oid for table in await read_tables(session, condition, self.live.root.oid, *self.name)]
        return self.live.root.oid if self.live.root.oid in oids else next(iter(oids), None)


_PARTITION_KEY = """
    SELECT quote_ident(attname) FROM pg_partition_tree($1::oid) JOIN pg_depend ON (objid, refobjid) = (relid, relid)
    JOIN pg_attribute ON (attrelid, attnum) = (objid, objsubid) WHERE classid = 'pg_class'::regclass AND deptype = 'i'
"""


async def read_state(session: Session, oid: int) -> TableState:
    root = await catalog.read_relation(session, oid)
    indexes = await catalog.read_unique_indexes(session, oid)
    leaves = await read_tables_by_oid(session, root.leaves)
    if any(leaf.unlogged or leaf.kind == "f" for leaf in leaves.values()):
        raise Refused(f"{root.name} is unlogged or foreign, so the WAL lacks its rows.", reason=Reason.CANNOT_UNDO)
    unique = [index.expressions for index in indexes if index.identifies_rows]
    return TableState(root, await catalog.read_columns(session, oid), unique, leaves)


async def select_tables(session: Session, typed: Sequence[str], columns: Sequence[str]) -> list[NamedTable]:
    """Raises Refused, before anything is restored, for a name that does not exist or a table that cannot be undone."""
    all_tables = await read_tables(session, f"c.relkind IN ('r', 'p') AND {USER_SCHEMA}")
    tables_by_name = {TableName(table.schema, table.name): table for table in all_tables}
    selected = []
    unmatched = set(columns)
    place = f"The database {await session.fetchval('SELECT current_database()')}"
    advice = "If it was dropped, create it again first. --database selects another database."
    for name in resolve_tables(typed, tables_by_name, place=place, advice=advice):
        table = tables_by_name[name]
        if table.root != table.oid:
            raise Refused(f"{table.printed_name} is a partition. Name its partitioned table.", reason=Reason.BAD_SPEC)
        state = await read_state(session, table.oid)
        if table.owner == AUDIT_OWNER or await hypertable_of(session, state.root):
            raise cannot_undo(f"Undo does not write to {table.printed_name}, which is an audit trail or a hypertable.")
        named_columns = set()
        for plain, column in zip(table.columns, state.columns, strict=True):
            if matched := _column_spellings(name, plain.name).intersection(columns):
                named_columns.add(column.name)
                unmatched -= matched
        partitions = [await catalog.read_relation(session, oid) for oid in state.leaves]
        moves_rows = any(column in named_columns for (column,) in await session.fetch(_PARTITION_KEY, table.oid))
        selected.append(NamedTable(name, state, partitions, named_columns, moves_rows))
    if unmatched:
        message = f"The named tables have no column {min(unmatched)}. If it was dropped, add it again first."
        raise Refused(message, reason=Reason.BAD_SPEC)
    return selected


def _column_spellings(table: TableName, column: str) -> set[str]:
    """Return the ways to type a column's name, with and without its table."""
    unqualified = TableName("", column).spellings()
    qualified = {f"{prefix}.{spelling}" for prefix in table.spellings() for spelling in unqualified}
    return qualified.union(unqualified)


async def warn_of_related_tables(session: Session, tables: Sequence[NamedTable], span: SpanFootprint) -> list[str]:
    """Point out tables that were not named, although the mistake may have cascaded to or from them."""
    named = [table.live.root.oid for table in tables]
    related = set()

    async def lost_rows(table: Table) -> bool:
        parts = await read_trees(session, [table.oid])
        return any(part.oid in span.truncated or part.file_number in span.deleted_from for part in parts)

    for key in await keys.read_foreign_keys(session, keys.FROM_OR_TO, named):
        is_reset = key.on_delete.startswith("SET") and key.child.file_number in span.blocks
        if await lost_rows(key.parent) and (is_reset or await lost_rows(key.child)):
            related |= {end.printed_name for end in (key.child, key.parent) if end.root not in named}
    return [f"The span also changed the related table {name}. Add it with --table." for name in sorted(related)]
