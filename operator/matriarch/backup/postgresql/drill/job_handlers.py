"""The Job handler for drills. `jobs/kinds.py` names it."""

from __future__ import annotations

from matriarch.backup.postgresql.drill.run import Clock, drill
from matriarch.common.plural import counted
from matriarch.common.progress import duration
from matriarch.jobs.drill_memory import require_restore_fits
from matriarch.jobs.drill_spec import DrillResult, DrillTask
from matriarch.jobs.result import Result
from matriarch.jobs.runner import Job


async def run_drill(job: Job, task: DrillTask) -> Result:
    """Restore a backup into a temporary server and check it."""
    job.tracker = clock = Clock(throttle=job.tracker.throttle)
    result = await drill(job.spec, task, job.store, job.keys, clock, job.stop)
    require_restore_fits()
    return job.completed(summarize_drill(result, task.method), drill=result, warnings=tuple(clock.warnings))


def summarize_drill(result: DrillResult, method: str) -> str:
    activity = "replay" if method == "physical" else "load"
    queries = counted(result.queries, "query", plural="queries")
    return (
        f"{result.backup_name} was restored in {duration(result.recovery)} ({duration(result.download)} to download "
        f"and {duration(result.replay)} to {activity} it). It has {counted(result.tables, 'table')}; pg_amcheck and "
        f"{queries} found no fault. Newest transaction: {result.newest_transaction}."
    )
