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
from matriarch.undo.catalog import Column, Relation, UniqueIndex, cannot_undo
from matriarch.undo.difference import TableDifference
from matriarch.undo.revert.access import run_as_owner


@dataclass(frozen=True, slots=True)
class LiveLeaf:
    relation: Relation
    key: UniqueIndex
    indexes: list[UniqueIndex]
    file_number: int  # at the commit
    is_rewritten: bool  # since then


@dataclass(frozen=True, slots=True)
class LiveTable:
    root: Relation
    columns: list[Column]
    leaves: list[LiveLeaf]
    plan_view: str = ""  # see `share_plan`

    @property
    def plan(self) -> str:
        return self.plan_view or f"pg_temp.undo_plan_{self.root.oid}"

    @property
    def names(self) -> list[str]:
        return [column.name for column in self.columns]

    def positions(self, names: Iterable[str]) -> str:
        return f"ARRAY{[self.names.index(name) + 1 for name in names]}::int[]"


def fields(row: str, names: Iterable[str]) -> list[str]:
    return [f"{row}.{name}" for name in names]


def identical(left: Iterable[str], right: Iterable[str]) -> str:
    """Compare values exactly. `=` does not exist for json, and ignores the scale of a numeric and the case of citext.

    Equal bytes are the fast path. The text decides, because a value can have several binary forms.
    """
    a, b = f"ROW({', '.join(left)})", f"ROW({', '.join(right)})"
    return f"(record_image_eq({a}, {b}) OR {a}::text = {b}::text)"


async def load_difference(session: Session, table: TableDifference) -> None:
    name = f"undo_rows_{table.root.oid}"
    await session.execute(
        f"CREATE TEMP TABLE {name} (id bigint, old_rel oid, new_rel oid, new_at tid, old text, new text)"
    )
    await session.copy_to_table(name, source=table.file)
    if len(table.leaves) > 1:
        await session.execute(f"CREATE INDEX ON {name} (new_rel, old_rel)")


async def open_table(session: Session, table: TableDifference, lock_mode: str) -> LiveTable:
    """Lock the table against schema changes. Raises Refused (CannotUndo) if it has had one since the transaction."""
    leaves = []
    for leaf in table.leaves:
        relation = await catalog.read_relation(session, leaf.relation.oid, leaf.relation.name)
        await session.execute(f"LOCK ONLY {relation.name} IN {lock_mode} MODE")
        if relation.root != table.root.oid or relation != await catalog.read_relation(session, relation.oid):
            raise cannot_undo(f"{relation.name} has been attached, detached or replaced since the transaction.")
        indexes = await catalog.read_unique_indexes(session, relation.oid)
        key = next((each for each in indexes if each.identifies_rows and set(each.expressions) == set(leaf.key)), None)
        if key is None:
            raise cannot_undo(f"The key of {relation.name} has changed since the transaction.")
        file_number = await session.fetchval("SELECT pg_relation_filenode($1::oid)", relation.oid)
        leaves.append(LiveLeaf(relation, key, indexes, leaf.file_number, file_number != leaf.file_number))
    root, columns = (
        await catalog.read_relation(session, table.root.oid),
        await catalog.read_columns(session, table.root.oid),
    )
    if changed := _changed_columns(table.columns, columns, is_rewritten=any(leaf.is_rewritten for leaf in leaves)):
        raise cannot_undo(f"The schema of {root.name} has changed since the transaction. Check {', '.join(changed)}.")
    return LiveTable(root, columns, leaves)


def _changed_columns(then: list[Column], now: list[Column], *, is_rewritten: bool) -> list[str]:
    """Include columns whose type has kept its name while the old values have changed their meaning."""
    return sorted({column.name for column in set(then) ^ set(now)}) or [
        old.name
        for old, new in zip(then, now, strict=True)
        if not set(old.type_members) <= set(new.type_members)
        or (is_rewritten and old.version not in (None, new.version))
    ]


async def fill_plan(session: Session, table: LiveTable, *, lock: bool) -> None:
    row, owners = table.root.name, ", ".join({leaf.relation.owner for leaf in table.leaves})
    await session.execute(f"""
        CREATE TABLE {table.plan} (id bigint, old_rel oid, new_rel oid, live_rel oid, at tid, action text,
            reverts int[], edited int[], target {row}, live {row}, old {row}, new {row}, new_at tid) ON COMMIT DROP;
        GRANT SELECT, INSERT, UPDATE ON {table.plan}, pg_temp.undo_rows_{table.root.oid} TO {owners}
    """)
    if len(table.leaves) > 1:
        await session.execute(f"CREATE INDEX ON {table.plan} (old_rel); CREATE INDEX ON {table.plan} (live_rel)")
    locking = "FOR NO KEY UPDATE" if lock else ""
    for leaf in table.leaves:
        for statement in (_updated_rows, _inserted_rows, _deleted_rows):
            await run_as_owner(session, leaf.relation, f"INSERT INTO {table.plan} {statement(table, leaf, locking)}")
    await session.execute(f"SET LOCAL default_statistics_target = 10; ANALYZE {table.plan} (id, at, action, old_rel)")


async def share_plan(session: Session, table: LiveTable, columns: list[str], reader: Relation) -> LiveTable:
    """Return the table with a plan that the owner of `reader` can read. Another owner sees only `columns` of each row.

    The views are dropped with the plan.
    """
    if any(leaf.relation.owner == reader.owner for leaf in table.leaves):
        return table
    view, columns = f"pg_temp.undo_keys_{uuid.uuid4().hex}", list(dict.fromkeys(columns))
    rows = [f"ROW({', '.join(fields(f'(p.{v})', columns))})::{view}_type AS {v}" for v in ("target", "live", "old")]
    await session.execute(f"""
        CREATE VIEW {view}_type AS SELECT {", ".join(fields("(p.target)", columns))} FROM {table.plan} p;
        CREATE VIEW {view} AS SELECT id, old_rel, live_rel, at, action, edited, {", ".join(rows)} FROM {table.plan} p;
        GRANT SELECT ON {view} TO {reader.owner}
    """)
    return replace(table, plan_view=view)


def _with_live_rows(table: LiveTable, leaf: LiveLeaf, condition: str, version: str, locking: str) -> str:
    """Return a FROM list with the changes `c`, and the live rows `l` that have the key of their `version`."""
    row, key = table.root.name, leaf.key.expressions
    return f"""
        (SELECT id, old_rel, new_rel, new_at, old::{row}, new::{row} FROM pg_temp.undo_rows_{table.root.oid}
         WHERE {version}_rel = {leaf.relation.oid}::oid AND {condition} OFFSET 0) c
        LEFT JOIN LATERAL (
            SELECT t.tableoid AS rel, t.ctid AS at, ROW({", ".join(fields("t", table.names))})::{row} AS live
            FROM {leaf.relation.scan} t
            WHERE {compare_all(leaf.key.comparisons, fields("t", key), fields(f"(c.{version})", key))}
            OFFSET 0 {locking}) l ON true"""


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
    target = ", ".join(f"({c.generated})::{c.type}" if c.generated else c.name for c in table.columns)
    return f"""
        SELECT id, old_rel, new_rel, rel, at, CASE WHEN true = ANY (can_revert) THEN 'update' END,
               array_positions(can_revert, true), array_positions(can_revert, false),
               CASE WHEN at IS NULL THEN NULL WHEN record_image_eq(live, new) THEN old
                    ELSE (SELECT ROW({target})::{table.root.name} FROM (SELECT {merged}) merged) END,
               live, old, new, new_at
        FROM (SELECT c.*, l.*, ARRAY[{can_revert}] AS can_revert
              FROM {_with_live_rows(table, leaf, "old_rel IS NOT NULL", "new", locking)} OFFSET 0) s"""


def _inserted_rows(table: LiveTable, leaf: LiveLeaf, locking: str) -> str:
    """A missing row may have another key now. It is a conflict until the WAL shows that it was deleted."""
    same = ", ".join(_same(column, "l.live", "c.new") for column in table.columns)
    return f"""
        SELECT id, old_rel, new_rel, rel, at, CASE WHEN cardinality(edited) = 0 THEN 'delete' END,
               NULL, edited, NULL, live, NULL, new, new_at
        FROM (SELECT c.*, l.*, CASE WHEN l.at IS NOT NULL THEN array_positions(ARRAY[{same}], false)
                                    ELSE {table.positions(leaf.key.expressions)} END AS edited
              FROM {_with_live_rows(table, leaf, "old_rel IS NULL", "new", locking)} OFFSET 0) s"""


def _deleted_rows(table: LiveTable, leaf: LiveLeaf, locking: str) -> str:
    """A row is already back if an identical one exists that is not another of the transaction's rows."""
    is_back = f"l.at IS NOT NULL AND other.id IS NULL AND {identical(['l.live'], ['c.old'])}"
    return f"""
        SELECT c.id, c.old_rel, NULL, NULL, NULL, CASE WHEN NOT ({is_back}) THEN 'insert' END,
               NULL, NULL, c.old, l.live, c.old, NULL
        FROM {_with_live_rows(table, leaf, "new_rel IS NULL", "old", locking)}
        LEFT JOIN {table.plan} other ON other.live_rel = {leaf.relation.oid}::oid AND other.at = l.at"""
