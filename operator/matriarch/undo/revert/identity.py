# ruff: noqa: S608 - names are quoted by PostgreSQL
"""Correct the plan where a key no longer belongs to the row that the transaction wrote.

The plan finds live rows by key, but applications reuse and renumber keys. Each row that was written again is therefore
followed through the later WAL (later_writes.py) to its last version.
"""

from __future__ import annotations

from matriarch.sql.server import Session
from matriarch.undo.revert.access import run_as_owner
from matriarch.undo.revert.plan import LiveLeaf, LiveTable

# An updated row that is missing is a conflict anyway, and one that is as it was before needs nothing.
_WRITTEN_AGAIN = """new_rel IS NOT NULL AND CASE WHEN at IS NULL THEN old_rel IS NULL
    ELSE (at <> new_at OR NOT record_image_eq(live, new)) AND record_image_eq(live, old) IS NOT TRUE END"""


async def has_later_writes(session: Session, table: LiveTable) -> bool:
    return bool(await session.fetchval(f"SELECT EXISTS (SELECT FROM {table.plan} WHERE {_WRITTEN_AGAIN})"))


async def follow_rows(session: Session, table: LiveTable, *, has_gap: bool) -> None:
    """Make it a conflict if another row has the key, and no conflict if a missing inserted row was deleted."""
    for leaf in table.leaves:
        await run_as_owner(session, leaf.relation, _correction(table, leaf))
        if has_gap or leaf.is_rewritten:  # An edited row looks the same as one that has taken its key.
            unproven = f"""
                UPDATE {table.plan} SET action = NULL, reverts = NULL, edited = reverts || edited
                WHERE new_rel = {leaf.relation.oid}::oid AND action = 'update' AND NOT record_image_eq(live, new)"""
            await run_as_owner(session, leaf.relation, unproven)


def _correction(table: LiveTable, leaf: LiveLeaf) -> str:
    has_another_key = f"""{not leaf.is_rewritten} AND last.at <> p.at
        AND (SELECT t.xmin = last.xid::xid FROM {leaf.relation.scan} t WHERE t.ctid = last.at)"""
    return f"""
        WITH RECURSIVE versions (id, n, xid, kind, at) AS (
            SELECT id, 0::bigint, NULL::xid8, 'update', new_at FROM {table.plan}
            WHERE new_rel = {leaf.relation.oid}::oid AND {_WRITTEN_AGAIN}
            UNION ALL
            SELECT v.id, later.* FROM versions v, LATERAL (
                SELECT w.n, w.xid, w.kind, w.new FROM pg_temp.undo_later w
                WHERE w.file = {leaf.file_number}::oid AND w.old = v.at AND w.n > v.n
                  AND coalesce(pg_xact_status(w.xid), 'committed') = 'committed' ORDER BY w.n LIMIT 1) later)
        UPDATE {table.plan} p SET action = NULL, live_rel = NULL, at = NULL, live = NULL, reverts = NULL,
            edited = CASE WHEN p.at IS NOT NULL
                THEN coalesce(nullif(reverts || edited, '{{}}'), {table.positions(leaf.key_columns)}) END
        FROM (SELECT DISTINCT ON (id) * FROM versions ORDER BY id, n DESC) last
        LEFT JOIN pg_temp.undo_reversals reversal ON reversal.xid = last.xid
        WHERE last.id = p.id AND CASE last.kind WHEN 'update' THEN {has_another_key}
            ELSE reversal.xid IS NULL AND (last.kind = 'delete' OR p.at IS NOT NULL) END"""
