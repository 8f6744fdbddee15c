# ruff: noqa: S608 - names are quoted by PostgreSQL
"""Compare each changed row with the live one, and store what it should become in a temporary table.

old, new, live, target       the row before the transaction, after it, now, and after the undo
old_rel, new_rel, live_rel   the table or partition of each, or NULL without such a row; the target's is old_rel
at                           the live row's TID, which its lock or the preview's snapshot keeps valid
new_at                       the TID at which the transaction left the row
reverts, edited              the positions of the changed columns that can be reverted, and of those that cannot
action                       insert, update, delete, or NULL
"""

from __future__ import annotations

import uuid
from collections.abc import Iterable
from dataclasses import dataclass, replace

from matriarch.sql.keys import compare_all
from matriarch.sql.server import Session
from matriarch.undo import catalog
from matriarch.undo.catalog import Column, InitialValue, Relation, UniqueIndex, cannot_undo
from matriarch.undo.difference import TableDifference
from matriarch.undo.revert.access import run_as_owner
from matriarch.undo.revert.shape import RowShape, with_generated


@dataclass(frozen=True, slots=True)
class LiveLeaf:
    relation: Relation
    key: UniqueIndex | None
    indexes: list[UniqueIndex]
    file_number: int  # at the commit
    is_rewritten: bool  # since then
    initial: dict[str, InitialValue]

    @property
    def key_columns(self) -> list[str]:
        return self.key.expressions if self.key else []


@dataclass(frozen=True, slots=True)
class LiveTable:
    root: Relation
    columns: list[Column]
    leaves: list[LiveLeaf]
    shape: RowShape | None  # None if the difference has whole rows of the live table
    plan_view: str = ""  # see `share_plan`

    @property
    def plan(self) -> str:
        return self.plan_view or f"pg_temp.undo_plan_{self.root.oid}"

    @property
    def names(self) -> list[str]:
        return [column.name for column in self.columns]

    def positions(self, names: Iterable[str]) -> str:
        numbers = [self.names.index(name) + 1 for name in names]
        return f"ARRAY{numbers}::int[]"


def fields(row: str, names: Iterable[str]) -> list[str]:
    return [f"{row}.{name}" for name in names]


def identical(left: Iterable[str], right: Iterable[str]) -> str:
    """Compare values exactly. `=` does not exist for json, and ignores the scale of a numeric and the case of citext.

    Equal bytes are the fast path. The text decides, because a value can have several binary forms.
    """
    left_row = f"ROW({', '.join(left)})"
    right_row = f"ROW({', '.join(right)})"
    return f"(record_image_eq({left_row}, {right_row}) OR {left_row}::text = {right_row}::text)"


async def load_difference(session: Session, table: TableDifference) -> None:
    name = f"undo_rows_{table.root.oid}"
    await session.execute(
        f"CREATE TEMP TABLE {name} (id bigint, old_rel oid, new_rel oid, new_at tid, old text, new text)"
    )
    await session.copy_to_table(name, source=table.file)
    if len(table.leaves) > 1:
        await session.execute(f"CREATE INDEX ON {name} (new_rel, old_rel)")


async def open_table(session: Session, table: TableDifference, lock_mode: str) -> LiveTable:
    """Lock the table against schema changes. Raises Refused (CannotUndo) if its old rows no longer fit."""
    relations = []
    leaves = []
    for leaf in table.leaves:
        relation = await catalog.read_relation(session, leaf.relation.oid, leaf.relation.name)
        await session.execute(f"LOCK ONLY {relation.name} IN {lock_mode} MODE")
        if relation.root != table.root.oid or relation != await catalog.read_relation(session, relation.oid):
            raise cannot_undo(f"{relation.name} has been attached, detached or replaced since the transaction.")
        relations.append(relation)
    root = await catalog.read_relation(session, table.root.oid)
    columns = await catalog.read_columns(session, table.root.oid)
    live_names = {column.number: column.name for column in columns}
    for leaf, relation in zip(table.leaves, relations, strict=True):
        indexes = await catalog.read_unique_indexes(session, relation.oid)
        key_names = {live_names.get(column.number, "") for column in table.columns if column.name in leaf.key}
        key = next((index for index in indexes if index.identifies_rows and set(index.expressions) == key_names), None)
        if key is None and leaf.key:
            raise cannot_undo(f"The key of {relation.name} has changed since the transaction.")
        file_number = await session.fetchval("SELECT pg_relation_filenode($1::oid)", relation.oid)
        initial = await catalog.read_initial_values(session, relation)
        leaves.append(LiveLeaf(relation, key, indexes, leaf.file_number, file_number != leaf.file_number, initial))
    if table.span and not set(table.columns) <= set(columns):
        raise cannot_undo(f"The schema of {root.name} changed during the undo. Run the undo again.")
    if changed := changed_columns(table.columns, columns, is_rewritten=any(leaf.is_rewritten for leaf in leaves)):
        raise cannot_undo(
            f"The schema of {root.name} has changed since the transaction. Check {', '.join(changed)}. "
            "A span (--all) accepts dropped columns, and converted ones that --column names."
        )
    shape = None
    names = [live_names[column.number] for column in table.columns]
    if table.span:
        shape = RowShape(root, columns, {"old": table.span.old, "new": table.span.new}, table.span.reverted)
    elif len(columns) > len(names):
        shape = RowShape(root, columns, {"old": names, "new": names}, names)
    return LiveTable(root, columns, leaves, shape)


def changed_columns(then: list[Column], now: list[Column], *, is_rewritten: bool) -> list[str]:
    """Name the columns that were dropped, converted, or replaced by another column of their name."""
    by_number = {column.number: column for column in now}
    by_name = {column.name: column for column in now}

    def has_changed(old: Column) -> bool:
        new = by_number.get(old.number)
        if new is None or by_name.get(old.name, new) != new:
            return True
        if (new.generated, new.is_always_identity) != (old.generated, old.is_always_identity):
            return True
        return new.is_converted_from(old, is_rewritten=is_rewritten)

    return [column.name for column in then if has_changed(column)]


async def fill_plan(session: Session, table: LiveTable, *, lock: bool) -> None:
    row = table.root.name
    owners = ", ".join({leaf.relation.owner for leaf in table.leaves})
    await session.execute(f"""
        CREATE TABLE {table.plan} (id bigint, old_rel oid, new_rel oid, live_rel oid, at tid, action text,
            reverts int[], edited int[], target {row}, live {row}, old {row}, new {row}, new_at tid) ON COMMIT DROP;
        GRANT SELECT, INSERT, UPDATE ON {table.plan}, pg_temp.undo_rows_{table.root.oid} TO {owners}
    """)
    if len(table.leaves) > 1:
        await session.execute(f"CREATE INDEX ON {table.plan} (old_rel); CREATE INDEX ON {table.plan} (live_rel)")
    if table.shape:
        await session.execute(table.shape.create_types())
    locking = "FOR NO KEY UPDATE" if lock else ""
    for leaf in table.leaves:
        statements = (_updated_rows, _inserted_rows, _deleted_rows) if leaf.key else (_rows_without_key,)
        for statement in statements:
            await run_as_owner(session, leaf.relation, f"INSERT INTO {table.plan} {statement(table, leaf, locking)}")
    await session.execute(f"SET LOCAL default_statistics_target = 10; ANALYZE {table.plan} (id, at, action, old_rel)")


async def share_plan(session: Session, table: LiveTable, columns: list[str], reader: Relation) -> LiveTable:
    """Return the table with a plan that the owner of `reader` can read. Another owner sees only `columns` of each row.

    The views are dropped with the plan.
    """
    if any(leaf.relation.owner == reader.owner for leaf in table.leaves):
        return table
    view = f"pg_temp.undo_keys_{uuid.uuid4().hex}"
    columns = list(dict.fromkeys(columns))

    def values_of(version: str) -> str:
        return ", ".join(fields(f"(p.{version})", columns))

    rows = ", ".join(f"ROW({values_of(version)})::{view}_type AS {version}" for version in ("target", "live", "old"))
    await session.execute(f"""
        CREATE VIEW {view}_type AS SELECT {values_of("target")} FROM {table.plan} p;
        CREATE VIEW {view} AS SELECT id, old_rel, live_rel, at, action, edited, {rows} FROM {table.plan} p;
        GRANT SELECT ON {view} TO {reader.owner}
    """)
    return replace(table, plan_view=view)


def _changes(table: LiveTable, leaf: LiveLeaf, kind: str) -> str:
    """Return a FROM item `r` with the leaf's updated, inserted or deleted rows."""
    old = table.shape.type_of("old") if table.shape else table.root.name
    new = table.shape.type_of("new") if table.shape else table.root.name
    condition = {
        "updated": "old_rel IS NOT NULL AND new_rel",
        "inserted": "old_rel IS NULL AND new_rel",
        "deleted": "new_rel IS NULL AND old_rel",
    }[kind]
    return f"""(SELECT id, old_rel, new_rel, new_at, old::{old}, new::{new} FROM pg_temp.undo_rows_{table.root.oid}
                WHERE {condition} = {leaf.relation.oid}::oid OFFSET 0) r"""


def _with_live_rows(table: LiveTable, leaf: LiveLeaf, kind: str, locking: str) -> str:
    """Return a FROM list with the changes `c`, and the live rows `l` that have their key."""
    assert leaf.key is not None
    key = leaf.key.expressions
    version = "(r.old)" if kind == "deleted" else "(r.new)"
    old = "r.old"
    new = "r.new"
    if table.shape and kind == "updated":
        old, new = table.shape.updated(leaf.initial)
    elif table.shape and kind == "inserted":
        new = table.shape.inserted(leaf.initial)
    elif table.shape:
        old = table.shape.deleted(leaf.initial)
    return f"""
        {_changes(table, leaf, kind)}
        LEFT JOIN LATERAL (
            SELECT t.tableoid AS rel, t.ctid AS at, t.xmin AS writer,
                   ROW({", ".join(fields("t", table.names))})::{table.root.name} AS live
            FROM {leaf.relation.scan} t
            WHERE {compare_all(leaf.key.comparisons, fields("t", key), fields(version, key))}
            OFFSET 0 {locking}) l ON true
        CROSS JOIN LATERAL (SELECT r.id, r.old_rel, r.new_rel, r.new_at, {old} AS old, {new} AS new OFFSET 0) c"""


def _same(column: Column, left: str, right: str) -> str:
    return "true" if column.generated else identical([f"({left}).{column.name}"], [f"({right}).{column.name}"])


def _updated_rows(table: LiveTable, leaf: LiveLeaf, locking: str) -> str:
    can_revert = ", ".join(
        f"""CASE WHEN {_same(column, "c.old", "c.new")} THEN NULL WHEN l.at IS NULL THEN false
                 WHEN {_same(column, "l.live", "c.new")} THEN true
                 WHEN NOT {_same(column, "l.live", "c.old")} THEN false END"""
        for column in table.columns
    )
    merged = ", ".join(
        f"CASE WHEN s.can_revert[{position}] THEN (s.old).{name} ELSE (s.live).{name} END AS {name}"
        for position, name in enumerate(table.names, 1)
    )
    return f"""
        SELECT id, old_rel, new_rel, rel, at, CASE WHEN true = ANY (can_revert) THEN 'update' END,
               array_positions(can_revert, true), array_positions(can_revert, false),
               CASE WHEN at IS NULL THEN NULL WHEN record_image_eq(live, new) THEN old
                    ELSE {with_generated(table.root, table.columns, merged)} END,
               live, old, new, new_at
        FROM (SELECT c.*, l.*, ARRAY[{can_revert}] AS can_revert
              FROM {_with_live_rows(table, leaf, "updated", locking)} OFFSET 0) s"""


def _inserted_rows(table: LiveTable, leaf: LiveLeaf, locking: str) -> str:
    """A missing row may have another key now. It is a conflict until the WAL shows that it was deleted."""
    same = ", ".join(_same(column, "l.live", "c.new") for column in table.columns)
    return f"""
        SELECT id, old_rel, new_rel, rel, at, CASE WHEN cardinality(edited) = 0 THEN 'delete' END,
               NULL, edited, NULL, live, NULL, new, new_at
        FROM (SELECT c.*, l.*, CASE WHEN l.at IS NOT NULL THEN array_positions(ARRAY[{same}], false)
                                    ELSE {table.positions(leaf.key_columns)} END AS edited
              FROM {_with_live_rows(table, leaf, "inserted", locking)} OFFSET 0) s"""


def _deleted_rows(table: LiveTable, leaf: LiveLeaf, locking: str) -> str:
    """A row is already back if an identical one exists that is not another of the transaction's rows."""
    old_columns = table.shape.fields["old"] if table.shape else table.names
    same_values = identical(fields("(l.live)", old_columns), fields("(c.old)", old_columns))
    is_back = f"l.at IS NOT NULL AND other.id IS NULL AND {same_values}"
    return f"""
        SELECT c.id, c.old_rel, NULL, NULL, NULL, CASE WHEN NOT ({is_back}) THEN 'insert' END,
               NULL, NULL, c.old, l.live, c.old, NULL
        FROM {_with_live_rows(table, leaf, "deleted", locking)}
        LEFT JOIN {table.plan} other ON other.live_rel = {leaf.relation.oid}::oid AND other.at = l.at"""


def _rows_without_key(table: LiveTable, leaf: LiveLeaf, _locking: str) -> str:
    """Each identical live row counts as one deleted row that is already back."""
    assert table.shape is not None
    live = ", ".join(fields("t", table.shape.fields["old"]))
    return f"""
        SELECT id, old_rel, NULL, NULL, NULL, CASE WHEN nth > coalesce(l.copies, 0) THEN 'insert' END,
               NULL, NULL, old, NULL, old, NULL
        FROM (SELECT id, old_rel, r.old::text AS body, row_number() OVER (PARTITION BY r.old::text) AS nth,
                     {table.shape.deleted(leaf.initial)} AS old
              FROM {_changes(table, leaf, "deleted")}) c
        LEFT JOIN (SELECT ROW({live})::text AS body, count(*) AS copies FROM {leaf.relation.scan} t GROUP BY 1) l
            USING (body)"""
