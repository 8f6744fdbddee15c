# ruff: noqa: S608 - names are quoted by PostgreSQL, and other values by `literal`
"""Find the planned rows that would violate a constraint, and those that depend on them.

Each check adds rows to `undo_obstacles`. An obstacle with `removed_by` disappears if that other row is reverted too:
it frees a unique value, restores a parent, or takes a reference away. All other obstacles are conflicts, and spread
along `removed_by`. Joins between planned rows are hashed, and LATERAL marks the look-ups in an index.
"""

from __future__ import annotations

from collections.abc import Sequence

from matriarch.postgres.sql import literal
from matriarch.sql.keys import compare_all
from matriarch.sql.server import Session
from matriarch.undo.catalog import ForeignKey, Relation, UniqueIndex, read_checks
from matriarch.undo.revert.access import run_as_owner
from matriarch.undo.revert.plan import LiveTable, fields, identical, share_plan

_TABLES = """
    CREATE TEMP TABLE undo_obstacles (id bigint, removed_by bigint, kind text, subject text, must_follow boolean)
        ON COMMIT DROP;
    CREATE TEMP TABLE undo_conflicts (id bigint PRIMARY KEY, kind text, subject text, skips_row boolean) ON COMMIT DROP;
    GRANT INSERT ON undo_obstacles TO PUBLIC
"""
# `skipped` starts with the obstacles that nothing removes, and adds the rows that wait for a skipped row. A row's own
# conflict is reported in preference to DependsOnSkipped.
_SPREAD = """
    CREATE INDEX ON undo_obstacles (removed_by);
    INSERT INTO undo_conflicts
    WITH RECURSIVE skipped AS (
        SELECT id, kind, subject FROM undo_obstacles WHERE removed_by IS NULL
        UNION
        SELECT o.id, 'DependsOnSkipped', o.subject
        FROM skipped s, LATERAL (SELECT * FROM undo_obstacles WHERE removed_by = s.id OFFSET 0) o)
    SELECT DISTINCT ON (id) *, true FROM skipped ORDER BY id, kind = 'DependsOnSkipped', kind, subject
"""


async def find_conflicts(
    session: Session, tables: Sequence[LiveTable], keys: Sequence[ForeignKey], *, lock: bool
) -> None:
    """Fill `undo_conflicts` with at most one conflict for each row."""

    async def check(relation: Relation, query: str) -> None:
        await run_as_owner(session, relation, f"INSERT INTO pg_temp.undo_obstacles {query}")

    await session.execute(_TABLES)
    by_root = {table.root.oid: table for table in tables}

    # Check constraints, and unique and exclusion indexes.
    for table in tables:
        for leaf in table.leaves:
            await check(
                leaf.relation, _failed_checks(table, leaf.relation, await read_checks(session, leaf.relation.oid))
            )
            for index in leaf.indexes:
                await check(leaf.relation, _taken_values(table, leaf.relation, index))

    # Foreign keys, from the child's side and then from the parent's.
    for key in keys:
        child = by_root.get(key.child.root)
        parent = by_root.get(key.parent.root)
        own_parent = parent and await share_plan(session, parent, key.parent_columns, key.parent)
        if child:
            child_keys = await share_plan(session, child, key.child_columns, key.parent)
            await check(key.parent, _missing_parents(key, child_keys, own_parent, lock=lock))
        if parent is None or own_parent is None:
            continue
        # The lock waits for transactions that are adding a child, and the next statement then sees that child.
        if await run_as_owner(session, key.parent, _vanishing_parents(key, own_parent, lock=lock)):
            own_child = child and await share_plan(session, child, key.child_columns, key.child)
            parent_keys = await share_plan(session, parent, key.parent_columns, key.child)
            await check(key.child, _remaining_children(key, own_child, parent_keys))
    await session.execute(_SPREAD)

    # Later edits and deletes are reported too, but do not exclude the rest of the row.
    for table in tables:
        await session.execute(
            f"""INSERT INTO undo_conflicts
                SELECT id, CASE WHEN at IS NULL THEN 'Deleted' ELSE 'Edited' END,
                       (SELECT string_agg(($1::text[])[n], ', ') FROM unnest(edited) n), false
                FROM {table.plan} WHERE cardinality(edited) > 0 ON CONFLICT DO NOTHING""",
            table.names,
        )


def _has_target(relation: Relation) -> str:
    return f"(p.action IN ('insert', 'update') AND p.old_rel = ANY (ARRAY{relation.leaves}::oid[]))"


def _has_live_row(relation: Relation) -> str:
    return f"(p.action IN ('delete', 'update') AND p.live_rel = ANY (ARRAY{relation.leaves}::oid[]))"


def _gaining(table: LiveTable, relation: Relation, columns: list[str]) -> str:
    """Select the planned rows that bring a value of `columns` into `relation`."""
    unchanged = identical(fields("(p.live)", columns), fields("(p.target)", columns))
    had_value = f"{_has_live_row(relation)} AND {unchanged}"
    return f"(SELECT * FROM {table.plan} p WHERE {_has_target(relation)} AND NOT ({had_value}))"


def _losing(table: LiveTable, relation: Relation, columns: list[str]) -> str:
    """Select the planned rows that take a value of `columns` out of `relation`."""
    unchanged = identical(fields("(p.live)", columns), fields("(p.target)", columns))
    keeps_value = f"{_has_target(relation)} AND {unchanged}"
    return f"(SELECT * FROM {table.plan} p WHERE {_has_live_row(relation)} AND NOT ({keeps_value}))"


def _failed_checks(table: LiveTable, leaf: Relation, checks: list[tuple[str, str]]) -> str:
    """Select the planned rows that would fail one of `checks`, which are pairs of a name and a condition."""
    cases = " ".join(f"WHEN NOT ({condition}) THEN {literal(name)}" for name, condition in checks or [("", "true")])
    return f"""
        SELECT id, NULL, 'CheckFails', failed FROM (
            SELECT p.id, (SELECT CASE {cases} END FROM (SELECT (p.target).*) {leaf.alias}) AS failed
            FROM {table.plan} p WHERE {_has_target(leaf)} OFFSET 0) checked
        WHERE failed IS NOT NULL"""


def _taken_values(table: LiveTable, leaf: Relation, index: UniqueIndex) -> str:
    """Select the planned rows whose index entry would collide with a live row's, or with another planned row's."""
    names = [f"value_{number}" for number in range(len(index.expressions))]

    def entry(row: str, condition: str) -> str:
        values = ", ".join(f"{sql} AS {name}" for sql, name in zip(index.expressions, names, strict=True))
        return f"""LATERAL (SELECT true AS is_indexed, {values}
            FROM (SELECT (p.{row}).* WHERE {condition} OFFSET 0) {leaf.alias} WHERE {index.predicate} OFFSET 0)"""

    def collides(other: list[str]) -> str:
        conditions: list[str] = []
        for comparison, left, right in zip(index.comparisons, other, fields("undo_row", names), strict=True):
            condition = comparison.sql(left, right)
            if index.nulls_are_equal:
                condition = f"({condition} OR ({left}) IS NULL AND {right} IS NULL)"
            conditions.append(condition)
        return " AND ".join(conditions)

    # These comparisons cannot be hashed. Rows that return to their old values have coexisted, so they are left out.
    needs_pairing = "undo_row.is_merged" if index.is_exclusion or index.nulls_are_equal else "true"
    may_change = "true"
    stored_columns = {column.name for column in table.columns if not column.generated}
    if stored_columns.issuperset(index.expressions) and index.predicate == "true":
        may_change = f"(p.old_rel IS DISTINCT FROM p.live_rel OR p.reverts && {table.positions(index.expressions)})"

    # `changing` has the planned rows whose index entry differs between `now` and `later`. `is_merged` marks a row that
    # combines old values with later edits. The first SELECT finds the live row that holds the entry, which may itself
    # be changing. The second finds two planned rows that need the same entry.
    return f"""
        WITH changing AS MATERIALIZED (
            SELECT p.id, p.action, CASE WHEN {_has_live_row(leaf)} THEN p.at END AS at,
                   NOT record_image_eq(p.target, p.old) AS is_merged, later.*
            FROM {table.plan} p LEFT JOIN {entry("target", _has_target(leaf))} later ON true
                                LEFT JOIN {entry("live", _has_live_row(leaf))} now ON true
            WHERE ({_has_target(leaf)} OR {_has_live_row(leaf)}) AND {may_change}
              AND (later.is_indexed IS DISTINCT FROM now.is_indexed OR NOT {identical(["later.*"], ["now.*"])}))
        SELECT undo_row.id, other.id, 'ValueTaken', {literal(index.name)},
               {index.is_immediate} AND other.action = 'update'
        FROM changing undo_row CROSS JOIN LATERAL (
            SELECT ctid AS at FROM {leaf.scan}
            WHERE ({index.predicate}) AND {collides(index.expressions)} OFFSET 0) holder
        LEFT JOIN changing other ON other.at = holder.at
        WHERE undo_row.is_indexed AND holder.at IS DISTINCT FROM undo_row.at
        UNION ALL
        SELECT undo_row.id, NULL, 'ValueTaken', {literal(index.name)}, false
        FROM changing undo_row JOIN changing other ON {collides(fields("other", names))} AND other.id <> undo_row.id
        WHERE undo_row.is_indexed AND other.is_indexed AND {needs_pairing} AND undo_row.is_merged >= other.is_merged"""


def _refers(key: ForeignKey, parent: str, child: str) -> str:
    return compare_all(key.comparisons, fields(parent, key.parent_columns), fields(child, key.child_columns))


def _missing_parents(key: ForeignKey, child: LiveTable, parent: LiveTable | None, *, lock: bool) -> str:
    """Select the planned rows whose parent does not exist, or depends on another planned row."""
    removed_by = "NULL"
    joins = ""
    condition = "found.at IS NULL"
    if parent:
        # A child waits for its own parent, even if another row has taken that parent's key.
        removed_by = "own.id"
        condition = f"{condition} OR own.is_planned OR leaving.id IS NOT NULL"
        joins = f"""
            LEFT JOIN (SELECT id, target, true AS is_planned FROM {_gaining(parent, key.parent, key.parent_columns)} p
                       UNION ALL
                       SELECT NULL, old, true FROM {parent.plan}
                       WHERE edited && {parent.positions(key.parent_columns)} OR at IS NULL AND cardinality(edited) > 0
            ) own ON {_refers(key, "(own.target)", "(c.target)")}
            LEFT JOIN {_losing(parent, key.parent, key.parent_columns)} leaving
                ON (leaving.live_rel, leaving.at) = (found.rel, found.at)"""
    locking = "FOR KEY SHARE" if lock else ""
    child_key = ", ".join(fields("(c.target)", key.child_columns))
    return f"""
        SELECT c.id, {removed_by}, 'ParentMissing', {literal(key.name)}
        FROM {_gaining(child, key.child, key.child_columns)} c LEFT JOIN LATERAL (
            SELECT t.tableoid AS rel, t.ctid AS at FROM {key.parent.scan} t WHERE {_refers(key, "t", "(c.target)")}
            OFFSET 0 {locking}) found ON true {joins}
        WHERE num_nulls({child_key}) = 0 AND ({condition})"""


def _vanishing_parents(key: ForeignKey, parent: LiveTable, *, lock: bool) -> str:
    """Lock the parents whose key will vanish. The query returns one row if there are any."""
    locking = "FOR UPDATE" if lock else ""
    return f"""
        SELECT FROM {_losing(parent, key.parent, key.parent_columns)} p, LATERAL (
            SELECT FROM {key.parent.scan} t WHERE t.ctid = p.at AND t.tableoid = p.live_rel
            OFFSET 0 {locking}) locked
        HAVING count(*) > 0"""


def _remaining_children(key: ForeignKey, child: LiveTable | None, parent: LiveTable) -> str:
    """Select the planned rows that would remove a key to which a live row still refers."""
    removed_by = "NULL::bigint"
    join = ""
    if child:
        removed_by = "c.id"
        leaving = _losing(child, key.child, key.child_columns)
        join = f"LEFT JOIN {leaving} c ON (c.live_rel, c.at) = (found.rel, found.at)"
    # Without OFFSET, PostgreSQL turns the look-ups into a single scan of the child table.
    offset = "OFFSET 0" if key.is_indexed else ""
    return f"""
        SELECT DISTINCT p.id, {removed_by}, 'StillReferenced', {literal(key.name)}
        FROM {_losing(parent, key.parent, key.parent_columns)} p CROSS JOIN LATERAL (
            SELECT t.tableoid AS rel, t.ctid AS at FROM {key.child.scan} t
            WHERE {_refers(key, "(p.live)", "t")}
              AND ({_has_target(key.parent)} AND {_refers(key, "(p.target)", "t")}) IS NOT TRUE
            {offset}) found {join}"""
