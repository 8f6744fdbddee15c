"""Job handlers for the backups, restores and drills of a SQLite cluster. `jobs/kinds.py` names them.

Verification and retention read only the store, and use the same handlers as PostgreSQL.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

from matriarch.backup.sqlite import pod_volume
from matriarch.backup.sqlite.backup import BackupRequest, backup
from matriarch.backup.sqlite.drill import drill, summarize_drill
from matriarch.backup.sqlite.litestream import jobs as litestream_jobs
from matriarch.backup.sqlite.litestream.pause import shipping_paused
from matriarch.backup.sqlite.pages import jobs as pages_jobs
from matriarch.backup.sqlite.pages.states import find_state
from matriarch.backup.sqlite.restore import RestoreRequest, restore
from matriarch.backup.sqlite.tables import copy_tables, restore_tables, temporary_file
from matriarch.common.cancellation import in_thread
from matriarch.common.errors import MatriarchError
from matriarch.common.reasons import Reason
from matriarch.jobs.backup_result import describe
from matriarch.jobs.drill_memory import require_restore_fits
from matriarch.jobs.drill_spec import DrillTask
from matriarch.jobs.live_spec import TablesResult
from matriarch.jobs.result import Result
from matriarch.jobs.runner import Job, reason_of
from matriarch.jobs.spec import BackupTask, RestoreTask, TablesTask
from matriarch.repository import catalog
from matriarch.sql.sqlite.check_request import request_check
from matriarch.sql.sqlite.database import translate_errors


async def run_backup(job: Job, task: BackupTask) -> Result:
    """Back up the file, then remove what interrupted backups left in the store."""
    return await _run_to_completion(lambda: _back_up(job, task))


async def run_restore(job: Job, task: RestoreTask) -> Result:
    """Replace the file by a backup or a point in time. In place, the old file is kept: it may hold unsaved writes."""
    return await _run_to_completion(lambda: _restore(job, task))


async def _run_to_completion(work: Callable[[], Result]) -> Result:
    """Run `work` in a thread. After SIGTERM it cleans up and fails, unless it has passed the point of no return."""
    thread = asyncio.ensure_future(asyncio.to_thread(work))
    try:
        return await asyncio.shield(thread)
    except asyncio.CancelledError:
        return await thread


def _back_up(job: Job, task: BackupTask) -> Result:
    request = BackupRequest(
        store=job.store,
        path=_database_path(job),
        key=job.keys[0] if job.keys else None,
        task=task,
        cluster=job.spec.cluster,
        tracker=job.tracker,
        stop=job.stop,
    )
    try:
        opened = backup(request)
    except MatriarchError as error:
        if reason_of(error) == Reason.STORE_FULL:  # leftovers may be the cause: free space for the next attempt
            _sweep(job, task)
        elif reason_of(error) == Reason.DATABASE_CORRUPT:
            request_check(request.path)
        raise
    body = opened.body
    return job.completed(
        f"{body.name} contains {body.tables} tables with {body.rows} rows.",
        backup=describe(job.store, opened),
        warnings=(*body.warnings, *_sweep(job, task)),
    )


def _sweep(job: Job, task: BackupTask) -> list[str]:
    """Remove the leftovers of interrupted backups. A failure is only a warning, which is returned."""
    try:
        if task.sweep:
            catalog.sweep(job.store, None)
    except MatriarchError as error:
        return [f"Old backups could not be removed: {error}"]
    return []


def _restore(job: Job, task: RestoreTask) -> Result:
    path = _database_path(job)
    task = replace(task, keep_old=task.mode == "in-place")
    state = None
    if task.shipped is not None and task.shipped.method == "pages":
        task, state = pages_jobs.verified_state(job.store, task)
    request = RestoreRequest(
        store=job.store,
        path=path,
        keys=job.keys,
        task=task,
        state=state,
        is_locked=True,
        tracker=job.tracker,
        stop=job.stop,
    )
    with translate_errors(path):
        path.parent.mkdir(exist_ok=True)
    with pod_volume.maintenance_lock(path, job.stop, pod_volume.LOCK_TIMEOUT), shipping_paused(path):
        if task.shipped is None:
            outcome = restore(request)
            contents = f"{outcome.tables} tables with {outcome.rows} rows"
            message = f"{outcome.backup_name} was restored: {contents} match the backup."
            result = job.completed(message, restore=outcome)
            kept = outcome.kept
        elif state is not None:
            outcome = restore(request)
            shipped = pages_jobs.describe(state, path, outcome.tables, outcome.rows)
            result = job.completed(f"The database as of {shipped.time} was restored.", shipped=shipped)
            kept = outcome.kept
        else:
            shipped, old = litestream_jobs.restore(job, task, path)
            message = f"The database as of {shipped.time} was restored."
            result = job.completed(message, shipped=shipped)
            kept = (str(old),) if old else ()
        warnings = [f"The replaced file is kept as {file}." for file in kept]
        try:
            pod_volume.share(path)
        except MatriarchError as error:  # the file has been replaced, so the restore must not be reported as failed
            warnings.append(f"The restored file could not be made writable in WAL mode: {error}")
    return replace(result, warnings=(*job.tracker.warnings, *warnings))


def run_drill(job: Job, task: DrillTask) -> Result:
    """Restore a backup into a temporary file and check it."""
    state = None
    if task.archive:  # The changed pages that follow the backup are applied too.
        state = find_state([(job.store, catalog.find(job.store, task.backup))], None)
    outcome = drill(task, job.store, job.keys, job.tracker, job.stop, state)
    require_restore_fits()
    return job.completed(summarize_drill(outcome), drill=outcome, warnings=tuple(job.tracker.warnings))


def _database_path(job: Job) -> Path:
    assert job.spec.sqlite_file is not None  # it selected this handler
    return Path(job.spec.sqlite_file)


async def run_tables(job: Job, task: TablesTask) -> Result:
    outcome = await in_thread(lambda: _restore_tables(job, task))  # after SIGTERM, this waits for the cleanup
    return job.completed(outcome.summary)


def _restore_tables(job: Job, task: TablesTask) -> TablesResult:
    path = _database_path(job)
    if task.shipped is None:
        return restore_tables(job.store, job.keys, path, task, job.tracker, job.stop)
    if task.shipped.method == "pages":
        pinned, state = pages_jobs.verified_state(job.store, task)
        return restore_tables(job.store, job.keys, path, pinned, job.tracker, job.stop, state)
    with temporary_file(task) as restored:
        origin = f"the database as of {litestream_jobs.restore_file(job, task.shipped, restored, '').time}"
        return TablesResult(origin=origin, tables=copy_tables(restored, path, task, job.tracker, job.stop))
