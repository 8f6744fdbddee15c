"""The Job handler that restores tables. `jobs/kinds.py` names it."""

from __future__ import annotations

from matriarch.backup.postgresql.recovery.source import RecoverySource
from matriarch.backup.postgresql.tables.restore import restore_tables
from matriarch.common.reasons import Reason
from matriarch.jobs.result import Result
from matriarch.jobs.runner import Job
from matriarch.jobs.spec import TablesTask
from matriarch.sql.server import Server


async def run_tables(job: Job, task: TablesTask) -> Result:
    source = RecoverySource.of_job(job, task.folder, allow_unencrypted=task.allow_unencrypted)
    result = await restore_tables(live_server(job), task.database, source, task)
    warnings = tuple(job.tracker.warnings)
    return Result(ok=True, task="tables", reason=Reason.COMPLETED, message=result.summary, warnings=warnings)


def live_server(job: Job) -> Server:
    """Return the write Service. It is not pinned, so a later connection follows a failover."""
    assert job.spec.server is not None
    return Server.from_spec(job.spec.server, job.spec.server.hosts[0])
