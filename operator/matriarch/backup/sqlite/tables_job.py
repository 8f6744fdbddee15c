"""The Job handler that restores tables of a SQLite cluster. `jobs/kinds.py` names it."""

from __future__ import annotations

from pathlib import Path

from matriarch.backup.sqlite.litestream.jobs import restore_file
from matriarch.backup.sqlite.tables import copy_tables, restore_tables, temporary_file
from matriarch.common.cancellation import in_thread
from matriarch.common.reasons import Reason
from matriarch.jobs.live_spec import TablesResult
from matriarch.jobs.result import Result
from matriarch.jobs.runner import Job
from matriarch.jobs.spec import TablesTask


async def run_tables(job: Job, task: TablesTask) -> Result:
    done = await in_thread(lambda: _restore(job, task))  # after SIGTERM, this waits for the cleanup
    return Result(ok=True, task="tables", reason=Reason.COMPLETED, message=done.summary)


def _restore(job: Job, task: TablesTask) -> TablesResult:
    assert job.spec.sqlite_file is not None  # it selected this handler
    path = Path(job.spec.sqlite_file)
    if task.shipped is None:
        return restore_tables(job.store, job.keys, path, task, job.tracker, job.stop)
    with temporary_file(task) as restored:
        origin = f"the database as of {restore_file(job, task.shipped, restored, '').time}"
        return TablesResult(origin=origin, tables=copy_tables(restored, path, task, job.tracker, job.stop))
