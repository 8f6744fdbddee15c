# ruff: noqa: S608 - names are quoted by PostgreSQL
"""Preview or apply an undo in one transaction on the live server. A preview locks no rows and is rolled back."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from datetime import UTC, datetime

from matriarch.common.errors import Corrupt
from matriarch.common.progress import ProgressTracker
from matriarch.common.reasons import Reason
from matriarch.common.undo import RowSample, UndoResult
from matriarch.engines.postgresql.server import Session
from matriarch.engines.postgresql.undo.catalog import read_foreign_keys
from matriarch.engines.postgresql.undo.difference import TableDifference
from matriarch.engines.postgresql.undo.live import is_undone, undo_marker
from matriarch.engines.postgresql.undo.revert import report
from matriarch.engines.postgresql.undo.revert.access import CatalogOverrides, run_as_owner
from matriarch.engines.postgresql.undo.revert.conflicts import find_conflicts
from matriarch.engines.postgresql.undo.revert.plan import LiveTable, fields, fill_plan, load_difference, open_table

LOCK_TIMEOUT = "5s"
_UNDO_LOCK = 0x6D61_7472_756E_646F  # The advisory lock that lets one undo at a time write to a database.


@dataclass(frozen=True, slots=True)
class UndoRequest:
    transaction: int
    apply: bool = False
    skip_conflicts: bool = False
    skip_tables: tuple[str, ...] = ()
    samples: int = 20


async def revert(
    session: Session,
    difference: Sequence[TableDifference],
    request: UndoRequest,
    result: UndoResult,
    tracker: ProgressTracker,
) -> tuple[UndoResult, tuple[RowSample, ...]]:
    """Add the counts and the outcome to `result`. The caller must commit if that is `Applied`, and only then."""
    xid, lock = result.transaction, request.apply
    tracker.step("Comparing", tables_total=len(difference))
    if request.apply:
        await session.execute("SELECT pg_advisory_lock($1)", _UNDO_LOCK)
    if await is_undone(session, xid):
        return replace(result, outcome="AlreadyUndone"), ()
    for changed in difference:
        await load_difference(session, changed)
    await session.execute(f"""
        BEGIN ISOLATION LEVEL {"READ COMMITTED" if lock else "REPEATABLE READ"};
        SET LOCAL lock_timeout = '{LOCK_TIMEOUT}';
        SET LOCAL idle_in_transaction_session_timeout = '60s';
        SET LOCAL client_connection_check_interval = '1s'
    """)
    tables = [await open_table(session, changed, lock=lock) for changed in difference]
    leaves = [leaf.relation.oid for table in tables for leaf in table.leaves]
    keys, overrides = await read_foreign_keys(session, leaves), CatalogOverrides(session)
    await overrides.lift_forced_row_security(leaves + [end.oid for key in keys for end in (key.child, key.parent)])
    await session.execute("SET LOCAL enable_nestloop = off")  # A low estimate must not make a join quadratic.
    for table in tables:
        await fill_plan(session, table, lock=lock)
        tracker.tables_done += 1
    tracker.step("Checking")
    await find_conflicts(session, tables, keys, lock=lock)
    for table in tables:
        result = await report.add_counts(session, table, result)
    samples = await report.read_samples(session, tables, request.samples)
    if not request.apply or (result.conflicts and not request.skip_conflicts):
        return replace(result, outcome="Conflicts" if request.apply else "Previewed"), samples

    tracker.step("Reverting", tables_total=len(tables))
    point = f"before-undo-{xid}-{datetime.now(UTC):%Y%m%d%H%M%S}"
    await session.execute("SELECT pg_create_restore_point($1)", point)
    await overrides.suspend_triggers(leaves, f"matriarch undo {xid}")
    for table in tables:
        await _settle_actions(session, table)
    await session.execute(
        "SET LOCAL enable_nestloop = on; SET LOCAL enable_hashjoin = off; SET LOCAL enable_mergejoin = off"
    )
    for table in tables:
        await _write(session, table)
        tracker.tables_done += 1
    await overrides.restore()
    await session.execute("SELECT pg_replication_origin_create($1)", undo_marker(xid))
    return replace(result, outcome="Applied", restore_point=point), samples


async def _settle_actions(session: Session, table: LiveTable) -> None:
    """Drop the skipped rows, and mark those that must be deleted and inserted because no UPDATE can revert them."""
    identities = table.positions(column.name for column in table.columns if column.is_always_identity)
    await session.execute(f"""
        DELETE FROM {table.plan} WHERE id IN (SELECT id FROM undo_conflicts WHERE skips_row);
        UPDATE {table.plan} SET action = 'replace'
        WHERE action = 'update' AND (old_rel <> live_rel OR reverts && {identities});
        UPDATE {table.plan} SET action = 'replace'
        WHERE action = 'update' AND id IN (SELECT id FROM undo_obstacles WHERE must_follow)
    """)


async def _write(session: Session, table: LiveTable) -> None:
    stored = [column.name for column in table.columns if not column.generated]
    assignments = ", ".join(
        f"{c.name} = CASE WHEN {position} = ANY (p.reverts) THEN (p.target).{c.name} ELSE t.{c.name} END"
        for position, c in enumerate(table.columns, 1)
        if not c.generated and not c.is_always_identity
    )
    counts = await session.fetch(f"SELECT action, live_rel, old_rel, count(*) FROM {table.plan} GROUP BY 1, 2, 3")
    for leaf in (each.relation for each in table.leaves):
        delete = f"DELETE FROM {leaf.scan} t USING {table.plan} p WHERE t.ctid = p.at AND"
        update = f"UPDATE {leaf.scan} t SET {assignments} FROM {table.plan} p WHERE t.ctid = p.at AND"
        insert = f"""INSERT INTO {leaf.name} ({", ".join(stored)}) OVERRIDING SYSTEM VALUE
                     SELECT {", ".join(fields("(p.target)", stored))} FROM {table.plan} p WHERE"""
        # In this order, every unique value is free before it is needed.
        for statement, side, actions in (
            (delete, "live_rel", ["delete", "replace"]),
            (update, "live_rel", ["update"]),
            (insert, "old_rel", ["insert", "replace"]),
        ):
            planned = sum(row["count"] for row in counts if row[side] == leaf.oid and row["action"] in actions)
            condition = f"p.{side} = {leaf.oid}::oid AND p.action = ANY (ARRAY{actions})"
            if planned and (written := await run_as_owner(session, leaf, f"{statement} {condition}")) != planned:
                raise Corrupt(
                    f"Undo would {actions[0]} {written} rows of {leaf.name} instead of {planned}. Nothing was changed.",
                    reason=Reason.VERIFICATION_FAILED,
                )
