# ruff: noqa: S608 - names are quoted by PostgreSQL
"""Correct the plan for the columns that the application's triggers maintain. The undo does not fire them.

Reverting a price in a row whose quantity was edited later would leave a total that fits neither. Such a row stays as
it is, and counts as edited. A later value in a column such as `updated_at` is no edit of its own.
"""

from __future__ import annotations

from matriarch.sql.server import Session
from matriarch.undo.revert.access import run_as_owner
from matriarch.undo.revert.plan import LiveTable, fields, identical
from matriarch.undo.revert.trigger_columns import RelatedColumns, UpdateTrigger, related_columns, update_times

# The bits of tgtype are 1 for ROW, 2 for BEFORE and 16 for UPDATE. A partition's trigger names the root table.
_UPDATE_TRIGGERS = r"""
    SELECT relname::text AS table, proname::text AS function, lanname::text AS language, prosrc AS body,
           replace(encode(tgargs, 'escape'), '\000', ' ') AS arguments, tgtype & 3 = 3 AS is_before_row
    FROM pg_trigger JOIN pg_proc p ON p.oid = tgfoid JOIN pg_language l ON l.oid = prolang
    JOIN pg_class root ON root.oid = $2
    WHERE tgrelid = $1 AND NOT tgisinternal AND tgenabled IN ('O', 'A') AND tgtype & 16 = 16
"""


async def respect_triggers(session: Session, table: LiveTable) -> None:
    for leaf in table.leaves:
        rows = await session.fetch(_UPDATE_TRIGGERS, leaf.relation.oid, table.root.oid)
        triggers = [UpdateTrigger(**row) for row in rows]
        in_leaf = f"p.live_rel = {leaf.relation.oid}::oid"

        groups = [group for trigger in triggers for group in related_columns(trigger, table.names)]
        if conditions := [_is_impossible(table, group) for group in groups if len(group.columns) > 1]:
            keep_row = f"""
                UPDATE {table.plan} p SET action = NULL, reverts = NULL, edited = reverts || edited
                WHERE {in_leaf} AND action = 'update' AND ({" OR ".join(conditions)})"""
            await run_as_owner(session, leaf.relation, keep_row)

        if times := {name for trigger in triggers for name in update_times(trigger, table.names)}:
            positions = table.positions(times)
            await session.execute(f"""
                UPDATE {table.plan} p SET edited = NULL
                WHERE {in_leaf} AND old_rel IS NOT NULL AND cardinality(edited) > 0 AND edited <@ {positions}""")


def _is_impossible(table: LiveTable, group: RelatedColumns) -> str:
    """Return the condition that a planned row has a combination of these columns that the trigger has never seen."""
    columns = sorted(group.columns)
    is_reverted = f"p.reverts && {table.positions(columns)}"
    if table.shape and not group.derived.issubset(table.shape.reverted):  # added since, or not named by --column
        return is_reverted
    return f"{is_reverted} AND NOT {identical(fields('(p.target)', columns), fields('(p.old)', columns))}"
