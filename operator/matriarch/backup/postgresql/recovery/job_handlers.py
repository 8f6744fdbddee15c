"""Job handlers for the recovery of a physical backup. `jobs/kinds.py` names them."""

from __future__ import annotations

from dataclasses import replace

from matriarch.backup.postgresql import interrupted_import, subscriptions
from matriarch.backup.postgresql.recovery import later_writes
from matriarch.backup.postgresql.recovery.plan import await_archived
from matriarch.backup.postgresql.recovery.volume import describe_recovery, plan_task, recover
from matriarch.common.architecture import restore_warnings
from matriarch.jobs.backup_result import describe
from matriarch.jobs.result import Result
from matriarch.jobs.runner import Job
from matriarch.jobs.spec import RecoverTask, VerifyTask
from matriarch.postgres.lsn import format_lsn


async def run_recovery(job: Job, task: RecoverTask) -> Result:
    """Restore the backup onto an instance's volume and replay WAL up to the recovery target."""
    result = await recover(job, task)
    message = describe_recovery(result, task.moment)
    return job.completed(
        message,
        recover=result,
        warnings=(
            *job.tracker.warnings,
            *restore_warnings(result.backup_architecture),
            *interrupted_import.warnings(result.closed_by_import),
            *subscriptions.warnings(result.subscriptions, own=result.own),
        ),
    )


def check_recovery(job: Job, task: VerifyTask) -> Result:
    """Check that the backup and the WAL archive reach the recovery target. Changes nothing."""
    assert task.moment is not None
    store, folder = job.find_cluster()
    if task.written is not None:
        job.tracker.step("Waiting")
        until = task.moment.value if task.moment.kind == "time" else "the start of the restore"
        job.tracker.note = f"Waiting for the WAL written up to {until} to be archived."
        # After a timeout, the check reports what is missing.
        await_archived(store, job.keys, task.written, job.stop.sleep)
        job.tracker.step("Checking")
    plan = plan_task(job, store, task)
    message = f"{plan.opened.body.name} and all of its objects are present"
    if plan.route is not None:
        message += f", and the archived WAL reaches {format_lsn(plan.route.end)} on timeline {plan.route.timeline}"
    # Volumes are sized from this value, so for an incremental backup it includes all inherited data.
    backup = replace(describe(store, plan.opened), size=plan.opened.body.restored_size, folder=folder)
    is_chosen = task.backup != "latest" or task.moment.kind != "backup"
    return job.completed(
        f"{message}.",
        backup=backup,
        warnings=(plan.choice,) if plan.choice else (),
        not_restored="" if is_chosen else later_writes.after_backup(store, plan.opened.body),
    )
