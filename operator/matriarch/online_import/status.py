"""Report what the two databases show about an import. This takes no lock and changes nothing."""

from __future__ import annotations

import time

from matriarch.backup.postgresql.databases import format_names
from matriarch.online_import import guard
from matriarch.online_import.catalog import STORES_ROWS, names
from matriarch.online_import.identities import WITHOUT_IDENTITY, unwatched_keys
from matriarch.online_import.model import (
    DIFFERS,
    FAILED,
    NO_IDENTITY,
    SLOT_LOST,
    STALLED,
    Finding,
    ImportStatus,
    Phase,
    TableProgress,
    about,
)
from matriarch.online_import.replication import COPY_AGAIN, link_name, slot_lost, slot_usage
from matriarch.online_import.side import LOCK_CLASS, Side
from matriarch.online_import.state import ENDED, ImportRun
from matriarch.online_import.verify import timeline
from matriarch.online_import.wal_cap import read_wal_cap
from matriarch.sql.catalog import read_tables

_TABLES = """
    SELECT array_to_string(parse_ident(name), '.'), size, rows,
           copied OR to_regclass(name) IN (SELECT srrelid FROM pg_subscription_rel WHERE srsubstate IN ('s', 'r')),
           (SELECT max(tuples_processed) FROM pg_stat_progress_copy
            WHERE relid = to_regclass(name) AND datname = current_database())
    FROM matriarch_import.tables ORDER BY 1
"""
_UNPUBLISHED = f"""
    {STORES_ROWS} AND c.oid NOT IN (
        SELECT prrelid FROM pg_publication_rel JOIN pg_publication p ON p.oid = prpubid WHERE pubname = $1)
"""
_IS_RUNNING = f"""
    SELECT true FROM pg_locks JOIN pg_database d ON d.oid = database
    WHERE datname = current_database() AND (locktype, classid, objid) = ('advisory', {LOCK_CLASS}, 0)
"""
_SETTLED = (Phase.FOLLOWING, Phase.COPIED, Phase.CUT_OVER, Phase.ROLLED_BACK)


async def read_status(run: ImportRun) -> ImportStatus:
    state = run.state
    writable = None if await guard.is_closed(run.live) else state.live
    slot = await slot_usage(run.live, link_name(state, state.live))
    tables = () if state.phase in ENDED else await _table_progress(run.target)

    problems = await _failed_start(run)
    if writable and state.phase in _SETTLED and not await guard.is_closed(run.follower):
        message = f"The {run.follower.name} accepts writes too, and they do not reach the {state.live}."
        problems.append(Finding("obstacle", "BothSidesOpen", message, "Stop its clients."))
    if state.should_replicate and slot:
        problems += await _changed_tables(run)
    can_roll_back = state.live == "source" or not problems

    if state.should_replicate:
        problems = await _missing_identities(run) + problems
    if state.should_replicate and slot is None:
        lost = slot_lost(state.live)
        problems.append(Finding("obstacle", SLOT_LOST, lost.cause, lost.next_step))
    elif state.should_replicate and slot and not slot.active_pid:
        message = f"The {run.follower.name} is not receiving changes."
        problems.append(Finding("warning", STALLED, message, "If this lasts, see its server log and run `verify`."))
    if state.phase == Phase.FOLLOWING and state.timeline != await timeline(run.target):
        message = "The target has failed over and may lack changes." if state.timeline else "The verification failed."
        problems.append(Finding("warning", "Unverified", message, "`start` verifies, and copies again if necessary."))
    if writable is None:
        fix = "If no cut-over or rollback is running, run the interrupted command again."
        problems.append(Finding("warning", "BothSidesClosed", "Neither side accepts writes.", fix))

    return ImportStatus(
        phase=state.phase,
        writable=writable,
        tables=tables,
        seconds_left=_estimate_seconds_left(tables, state.copy_started),
        replicating=bool(slot and slot.active_pid),
        lag_bytes=max(slot.lag_bytes, 0) if slot else None,
        retained_bytes=slot.retained_bytes if slot else None,
        retained_limit_bytes=await read_wal_cap(run.live, run.options) if slot else None,
        rollback_available=state.rollback and slot is not None and can_roll_back,
        verified_at=state.verified_at,
        pause_seconds=state.pause_seconds,
        roles_without_password=tuple(state.roles_without_password),
        problems=tuple(problems),
        warnings=await _warnings(run),
    )


async def _failed_start(run: ImportRun) -> list[Finding]:
    if run.state.phase != Phase.COPYING:
        return []
    if run.state.failure:
        message = f"`start` failed. {run.state.failure}"
    elif not await run.target.session.fetchval(_IS_RUNNING):
        message = "`start` was interrupted."
    else:
        return []
    return [Finding("obstacle", FAILED, message, "Run it again, or run `cancel` to release the source's WAL.")]


def _estimate_seconds_left(tables: tuple[TableProgress, ...], copy_started: float) -> int | None:
    copied_bytes = sum(table.size_bytes * table.percent / 100 for table in tables)
    remaining_bytes = sum(table.size_bytes for table in tables) - copied_bytes
    if not copied_bytes or not remaining_bytes:
        return None
    elapsed = max(time.time() - copy_started, 0)
    return int(elapsed * remaining_bytes / copied_bytes)


async def abandoned_changes(run: ImportRun) -> tuple[str, ...]:
    """Warn about what a misdirected migration may have created. The guard does not stop DDL."""
    changes = _only_in(await _columns(run.follower), await _columns(run.live))
    return (f"Only the closed {run.follower.name} has {format_names(changes)}.",) if changes else ()


async def _warnings(run: ImportRun) -> tuple[str, ...]:
    warnings = [*run.state.warnings, *run.state.omissions]
    if run.state.should_replicate:
        warnings += map(str, unwatched_keys(run.live))
    if run.state.phase == Phase.FOLLOWING and await guard.has_removable_triggers(run.source):
        warnings.append(guard.STILL_INSTALLED)
    return tuple(dict.fromkeys(warnings))


async def _missing_identities(run: ImportRun) -> list[Finding]:
    message = "Updates and deletes fail, because these tables have lost their replica identity"
    lost = Finding("obstacle", NO_IDENTITY, message, "Add a primary key, or run `verify`.")
    message = "Replication may stall, because open transactions delay a change of replica identity"
    pending = Finding("warning", NO_IDENTITY, message, "Run `verify` when they have ended.")
    return about(lost, await names(run.live.session, WITHOUT_IDENTITY)) + about(pending, run.state.pending_identities)


async def _changed_tables(run: ImportRun) -> list[Finding]:
    """Notice a migration by the names of tables and columns. Comparing the whole schema would wait for locks."""
    tables = await read_tables(run.live.session, _UNPUBLISHED, link_name(run.state, run.state.live))
    if added := [str(table) for table in tables if run.state.replicates(table)]:
        fix = COPY_AGAIN if run.state.live == "source" else "They prevent a rollback."
        return [Finding("obstacle", DIFFERS, f"These tables are not replicated: {format_names(added)}.", fix)]
    source = await _columns(run.source)
    target = await _columns(run.target)
    findings: list[Finding] = []
    for side, extra in (("source", _only_in(source, target)), ("target", _only_in(target, source))):
        if extra:
            message = f"Only the {side} has {format_names(extra)}."
            findings.append(Finding("obstacle", DIFFERS, message, "Make the change on both sides."))
    return findings


async def _columns(side: Side) -> dict[str, set[str]]:
    tables = await read_tables(side.session, STORES_ROWS)
    return {str(table): {column.name for column in table.columns} for table in tables}


def _only_in(first: dict[str, set[str]], second: dict[str, set[str]]) -> list[str]:
    """Name the tables and columns of `first` that `second` lacks."""
    extra: list[str] = []
    for table, columns in first.items():
        if table in second:
            extra += [f"{table}.{column}" for column in columns - second[table]]
        else:
            extra.append(table)
    return sorted(extra)


async def _table_progress(target: Side) -> tuple[TableProgress, ...]:
    tables = []
    for name, size, rows, copied, rows_done in await target.session.fetch(_TABLES):
        if copied:
            tables.append(TableProgress(name, "Copied", size, 100))
        elif rows_done is None:
            tables.append(TableProgress(name, "Waiting", size, 0))
        else:
            percent = min(100 * rows_done // rows, 99) if rows else 0  # 100 is reserved for a finished table.
            tables.append(TableProgress(name, "Copying", size, percent))
    return tuple(tables)
