"""The Job handler of `matriarch undo NAME`. Its result has only names and counts; rows go to the waiting command."""

from __future__ import annotations

import json
from collections.abc import Sequence

import asyncpg
import msgspec

from matriarch.backup.postgresql.recovery.source import RecoverySource
from matriarch.backup.postgresql.tables.job_handlers import live_server
from matriarch.common.errors import Refused, Unavailable
from matriarch.common.reasons import Reason
from matriarch.jobs.live_spec import REPORT_PORT, UndoReport, UndoTask
from matriarch.jobs.report_server import report_server
from matriarch.jobs.result import Result
from matriarch.jobs.runner import Job
from matriarch.reports.undo import (
    CONFLICT_KINDS,
    ListedTransaction,
    TableChanges,
    TransactionList,
    UndoResult,
    summarize,
)
from matriarch.undo.run import run_task

_MAX_LISTED = 5  # entries of each list in a message


async def run_undo(job: Job, task: UndoTask) -> Result:
    try:
        return await _run_and_report(job, task)
    except Refused as error:  # the runner would retry a reason that it does not know, such as NotFound
        return Result(ok=False, task="undo", reason=error.reason, message=str(error))


async def _run_and_report(job: Job, task: UndoTask) -> Result:
    if task.report_token_sha256 is None:
        report = await _run(job, task, samples=0)
    else:
        async with report_server(task.report_token_sha256, REPORT_PORT) as deliver:
            report = await _run(job, task, samples=task.limit)
            await deliver(json.dumps(msgspec.to_builtins(report)))
    if report.result is not None:
        return _undo_result(report.result)
    assert report.listing is not None
    return _list_result(report.listing)


async def _run(job: Job, task: UndoTask, *, samples: int) -> UndoReport:
    live = live_server(job)
    source = RecoverySource.of_job(job, task.folder, allow_unencrypted=task.allow_unencrypted)
    try:
        return await run_task(live, source, task, samples=samples)
    except asyncpg.PostgresError as error:  # the runner would log its text, which can quote a row
        raise Unavailable(f"PostgreSQL reported {type(error).__name__}.", reason=Reason.INTERNAL) from None


def _list_result(listing: TransactionList) -> Result:
    entries = [_describe_entry(entry) for entry in listing.entries]
    message = f"Removals and largest transactions: {_abbreviate(entries)}."
    return Result(ok=True, task="undo", reason=Reason.COMPLETED, message=message, warnings=listing.warnings)


def _describe_entry(entry: ListedTransaction) -> str:
    details = f"(LSN {entry.lsn}; {_abbreviate(entry.changes)})"
    if entry.commits > 1:
        return f"{entry.commits} commits from {entry.committed} to {entry.until} {details}"
    return f"{entry.id} at {entry.until} {details}"


def _undo_result(result: UndoResult) -> Result:
    message = summarize(result)
    if result.tables:
        message += f" Its changes: {_changes(result.tables)}."
    if result.conflicts:
        conflicts = [f"{group.table}: {group.rows} ({CONFLICT_KINDS[group.kind]})" for group in result.conflicts]
        message += f" Conflicts: {_abbreviate(conflicts)}."
    ok = result.outcome != "Conflicts"
    reason = Reason.COMPLETED if ok else "UndoConflicts"
    return Result(ok=ok, task="undo", reason=reason, message=message, warnings=result.warnings)


def _changes(tables: Sequence[TableChanges]) -> str:
    return _abbreviate([f"{table.table}: {rows} {verb}" for table in tables for verb, rows in table.counts.items()])


def _abbreviate(entries: Sequence[str]) -> str:
    more = f" and {len(entries) - _MAX_LISTED} more" if len(entries) > _MAX_LISTED else ""
    return ", ".join(entries[:_MAX_LISTED]) + more or "none"
