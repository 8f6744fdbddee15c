# ruff: noqa: S608 - names are quoted by PostgreSQL
"""Preview or apply an undo in one transaction on the live server. A preview locks no rows and is rolled back."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection, Sequence
from dataclasses import dataclass, replace
from datetime import UTC, datetime

from matriarch.common.errors import Corrupt
from matriarch.common.progress import ProgressTracker
from matriarch.common.reasons import Reason
from matriarch.postgres.session_settings import TEXT_OUTPUT
from matriarch.reports.undo import RowSample, UndoResult
from matriarch.sql.application import adopt_sql
from matriarch.sql.server import Session
from matriarch.undo.catalog import ForeignKey, read_foreign_keys, read_row_settings
from matriarch.undo.difference import TableDifference
from matriarch.undo.live import SEARCH_PATH, is_undone, undo_marker
from matriarch.undo.revert import derived, identity, report
from matriarch.undo.revert.access import CatalogOverrides, run_as_owner
from matriarch.undo.revert.conflicts import find_conflicts
from matriarch.undo.revert.plan import LiveTable, fields, fill_plan, load_difference, open_table
from matriarch.undo.revert.sequences import settle_sequences

LOCK_TIMEOUT = "5s"
_UNDO_LOCK = 0x6D61_7472_756E_646F  # The advisory lock that lets one undo at a time write to a database.


@dataclass(frozen=True, slots=True)
class Span:
    since: datetime
    until: datetime
    tables: tuple[str, ...]
    columns: tuple[str, ...] = ()
    delete_inserted: bool = False
    database: str | None = None  # by default the URL's


@dataclass(frozen=True, slots=True)
class UndoRequest:
    mistake: int | Span  # a transaction's ID, or a span of time
    apply: bool = False
    skip_conflicts: bool = False
    skip_tables: tuple[str, ...] = ()
    samples: int = 20


async def revert(
    session: Session,
    name: str,
    difference: Sequence[TableDifference],
    request: UndoRequest,
    result: UndoResult,
    tracker: ProgressTracker,
    load_later_writes: Callable[[], Awaitable[str]],
) -> tuple[UndoResult, tuple[RowSample, ...]]:
    """Add the counts and the outcome to `result`. The caller must commit if that is `Applied`, and only then.

    `name` identifies the undo in its marker, its restore point and the audit trail.
    """
    is_span = isinstance(request.mistake, Span)
    lock = request.apply
    tracker.step("Comparing", tables_total=len(difference))
    if request.apply:
        await session.execute("SELECT pg_advisory_lock($1)", _UNDO_LOCK)
    if await is_undone(session, name):
        return replace(result, outcome="AlreadyUndone"), ()
    for changed in difference:
        await load_difference(session, changed)

    # Plan the undo. Reading the WAL and locking a table must not begin while rows are locked, so the transaction is
    # rolled back and starts over if either turns out to be needed.
    has_later_wal = False
    missing_wal = ""
    exclusive = set[int]()  # the tables to lock exclusively in the next attempt
    while True:
        tracker.step("Comparing", tables_total=len(difference))
        tables, keys, overrides = await _begin(session, difference, exclusive, lock=lock)
        for table in tables:
            await fill_plan(session, table, lock=lock)
            tracker.tables_done += 1
        written_again = [table for table in tables if await identity.has_later_writes(session, table)]
        if written_again and not has_later_wal:
            await session.execute("ROLLBACK")
            missing_wal = await load_later_writes()
            has_later_wal = True
            continue

        tracker.step("Checking")
        for table in written_again:
            await identity.follow_rows(session, table, has_gap=bool(missing_wal))
        for table in tables:
            await derived.respect_triggers(session, table)
        await find_conflicts(session, tables, keys, lock=lock)
        replaced = {table.root.oid: table.root.name for table in tables if await _mark_replacements(session, table)}
        is_stopped = not request.skip_conflicts and await session.fetchval("SELECT EXISTS (TABLE undo_conflicts)")
        if not request.apply or is_stopped or exclusive.issuperset(replaced):
            break
        await session.execute("ROLLBACK")
        exclusive.update(replaced)

    # Report the plan.
    warnings = []
    writes = request.apply and not is_stopped
    if missing_wal:
        warnings.append(f"The archive lacks {missing_wal}, so a later edit of any column makes a row a conflict.")
    if replaced:
        warnings.append(
            f"Writes to {', '.join(replaced.values())} wait during the undo, which deletes and reinserts rows."
        )
    for table, changed in zip(tables, difference, strict=True):
        result = await report.add_counts(session, table, result)
        warnings += await settle_sequences(session, table, apply=writes)
        if changed.span and changed.span.was_emptied:
            warnings += await report.warn_of_new_rows(session, table)
    result = replace(result, warnings=(*result.warnings, *warnings))
    samples = await report.read_samples(session, tables, request.samples)
    if not writes:
        return replace(result, outcome="Conflicts" if request.apply else "Previewed"), samples

    restore_point = await _apply_plans(session, name, tables, keys, overrides, tracker)
    # An undo that reverted nothing leaves no marker if other options could give another result.
    can_repeat = not result.reverted and (result.conflicts or request.skip_tables or is_span)
    if not can_repeat:
        await session.execute("SELECT pg_replication_origin_create($1)", undo_marker(name))
    return replace(result, outcome="Applied", restore_point=restore_point), samples


async def _apply_plans(
    session: Session,
    name: str,
    tables: Sequence[LiveTable],
    keys: Sequence[ForeignKey],
    overrides: CatalogOverrides,
    tracker: ProgressTracker,
) -> str:
    """Write the planned rows that no conflict excludes. Return the name of the restore point that precedes them."""
    tracker.step("Reverting", tables_total=len(tables))
    restore_point = f"before-undo-{name}-{datetime.now(UTC):%Y%m%d%H%M%S}"
    await session.execute("SELECT pg_create_restore_point($1)", restore_point)
    await overrides.suspend_triggers(_leaves(tables), f"matriarch undo {name}")
    for table in tables:
        await session.execute(f"DELETE FROM {table.plan} WHERE id IN (SELECT id FROM undo_conflicts WHERE skips_row)")
    await session.execute(
        "SET LOCAL enable_nestloop = on; SET LOCAL enable_hashjoin = off; SET LOCAL enable_mergejoin = off"
    )
    for table in _parents_first(tables, keys):
        await _write(session, table)
        tracker.tables_done += 1
    await overrides.restore()
    return restore_point


def _parents_first(tables: Sequence[LiveTable], keys: Sequence[ForeignKey]) -> list[LiveTable]:
    """Order the writes for logical subscribers. A cycle can start anywhere, because foreign keys are suspended."""
    pending = {table.root.oid: table for table in tables}
    ordered = []
    while pending:
        waiting = {key.child.root for key in keys if key.child.root != key.parent.root and key.parent.root in pending}
        ready = [oid for oid in pending if oid not in waiting] or list(pending)
        ordered.append(pending.pop(ready[0]))
    return ordered


def _leaves(tables: Sequence[LiveTable]) -> list[int]:
    return [leaf.relation.oid for table in tables for leaf in table.leaves]


async def _begin(
    session: Session, difference: Sequence[TableDifference], exclusive: Collection[int], *, lock: bool
) -> tuple[list[LiveTable], list[ForeignKey], CatalogOverrides]:
    """Begin the transaction, lock the tables, and lift forced row security from them and their related tables."""
    isolation = "READ COMMITTED" if lock else "REPEATABLE READ"
    await session.execute(f"""
        BEGIN ISOLATION LEVEL {isolation};
        SET LOCAL lock_timeout = '{LOCK_TIMEOUT}';
        SET LOCAL idle_in_transaction_session_timeout = '60s';
        SET LOCAL client_connection_check_interval = '1s'
    """)
    await session.execute(adopt_sql({**await read_row_settings(session), **TEXT_OUTPUT, "search_path": SEARCH_PATH}))
    mode = "ROW EXCLUSIVE" if lock else "ACCESS SHARE"
    tables = [await open_table(session, t, "EXCLUSIVE" if t.root.oid in exclusive else mode) for t in difference]
    keys = await read_foreign_keys(session, _leaves(tables))
    overrides = CatalogOverrides(session)
    related = {end.oid: end.name for key in keys for end in (key.child, key.parent)}
    for name in related.values():  # ALTER TABLE must not change what is about to be overridden.
        await session.execute(f"LOCK ONLY {name} IN ACCESS SHARE MODE")
    await overrides.lift_forced_row_security([*_leaves(tables), *related])
    await session.execute("SET LOCAL enable_nestloop = off")  # A low estimate must not make a join quadratic.
    return tables, keys, overrides


async def _mark_replacements(session: Session, table: LiveTable) -> bool:
    """Mark the rows that must be deleted and inserted because no UPDATE can revert them, and return if there are any.

    Their table needs an exclusive lock: a statement that waited for such a row would skip it as deleted.
    """
    identities = table.positions(column.name for column in table.columns if column.is_always_identity)
    status: str = await session.execute(f"""
        UPDATE {table.plan} SET action = 'replace' WHERE action = 'update' AND id IN (
            SELECT id FROM {table.plan} WHERE old_rel <> live_rel OR reverts && {identities}
            UNION SELECT id FROM undo_obstacles WHERE must_follow
            EXCEPT SELECT id FROM undo_conflicts WHERE skips_row)""")
    return status != "UPDATE 0"


async def _write(session: Session, table: LiveTable) -> None:
    """Execute one table's plan. Raises Corrupt if a statement writes another number of rows than planned."""
    stored = [column.name for column in table.columns if not column.generated]
    assignments = ", ".join(
        f"{c.name} = CASE WHEN {position} = ANY (p.reverts) THEN (p.target).{c.name} ELSE t.{c.name} END"
        for position, c in enumerate(table.columns, 1)
        if not c.generated and not c.is_always_identity
    )
    counts = await session.fetch(
        f"SELECT action, live_rel, old_rel, count(*) FROM {table.plan} GROUP BY action, live_rel, old_rel"
    )
    for leaf in (partition.relation for partition in table.leaves):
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
