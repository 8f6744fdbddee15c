"""Decide which comparison or repair of a multi-primary cluster runs next, and its next step. Pure.

A repair backs up every writer first, and holds the cluster's operation from then until its Job is gone or has finished.
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from datetime import datetime, timedelta
from enum import Enum, StrEnum, auto

from matriarch.common.text_limits import MAX_STATUS_TEXT
from matriarch.decide.backup.outcome import BackupOutcome
from matriarch.decide.jobs import START_TIMEOUT, JobFacts, Result
from matriarch.decide.waits import WaitState, await_backup, await_job

MAX_WAIT = timedelta(hours=1)  # A repair must not pause writes long after it was requested.
BACKUP_TIMEOUT = timedelta(days=1)
_ACTIVITY_INTERVAL = timedelta(minutes=1)  # limits status updates


class ComparisonPhase(StrEnum):
    WAITING = "Waiting"
    BACKING_UP = "BackingUp"
    RUNNING = "Running"
    COMPLETE = "Complete"
    FAILED = "Failed"


@dataclass(frozen=True, slots=True, kw_only=True)
class ComparisonState:
    """One run. The fields are those of `status.comparison.run`."""

    type: str
    request: str
    source: str | None = None
    phase: ComparisonPhase = ComparisonPhase.WAITING
    reason: str | None = None
    message: str | None = None
    started_at: datetime
    active_at: datetime | None = None
    finished_at: datetime | None = None
    backups: tuple[str, ...] | None = None
    job: str | None = None

    @property
    def is_repair(self) -> bool:
        return self.type == "repair"

    @property
    def is_running(self) -> bool:
        return self.phase not in (ComparisonPhase.COMPLETE, ComparisonPhase.FAILED)


@dataclass(frozen=True, slots=True, kw_only=True)
class ComparisonFacts:
    now: datetime
    writers: tuple[str, ...]
    unavailable: tuple[str, ...] = ()
    other_operation: str | None = None
    backup_names: tuple[str, ...]  # of the Backups that a repair would create
    backups: tuple[BackupOutcome, ...] = ()  # those that the run has recorded
    job_name: str
    job: JobFacts | None = None
    result: Result | None = None


class ComparisonAction(Enum):
    BACK_UP = auto()  # begin the cluster's operation, and create the Backups
    CREATE_JOB = auto()
    DELETE_JOB = auto()


@dataclass(frozen=True, slots=True)
class ComparisonPlan:
    """The state to record once the action has succeeded."""

    run: ComparisonState
    action: ComparisonAction | None = None


def next_run(
    last: ComparisonState | None, now: datetime, *, repair: str | None, compare: str | None, due: str | None
) -> ComparisonState | None:
    """Return the run to start. A repair, such as `w1@1767225600`, replaces a comparison. All else waits its turn."""
    busy_with = last.type if last is not None and last.is_running else None
    if repair is not None and busy_with != "repair":
        return ComparisonState(type="repair", request=repair, source=repair.partition("@")[0].strip(), started_at=now)
    request = compare if compare is not None else due
    if request is None or busy_with:
        return None
    return ComparisonState(type="compare", request=request, started_at=now)


def plan_comparison(run: ComparisonState, facts: ComparisonFacts) -> ComparisonPlan:
    if run.phase is ComparisonPhase.WAITING:
        return _start(run, facts)
    return _backup_step(run, facts) if run.phase is ComparisonPhase.BACKING_UP else _job_step(run, facts)


def fail_comparison(run: ComparisonState, now: datetime, reason: str, message: str) -> ComparisonPlan:
    return _finish(run, now, ComparisonPhase.FAILED, reason, message)


def _start(run: ComparisonState, facts: ComparisonFacts) -> ComparisonPlan:
    if run.is_repair and run.source not in facts.writers:
        message = f"There is no such writer. Choose {' or '.join(facts.writers)}."
        return fail_comparison(run, facts.now, "UnknownWriter", message)
    if facts.other_operation or facts.unavailable:
        other = facts.other_operation
        awaited = f"the operation {other}" if other else f"writer {facts.unavailable[0]}"
        if facts.now - run.started_at > MAX_WAIT:
            return fail_comparison(run, facts.now, "TimedOut", f"It waited an hour for {awaited}. Nothing was changed.")
        return ComparisonPlan(replace(run, message=f"Waiting for {awaited}."))
    if not run.is_repair:
        return _enter_job_step(run)
    message = f"Waiting for the Backups {', '.join(facts.backup_names)}."
    run = replace(run, phase=ComparisonPhase.BACKING_UP, backups=facts.backup_names, message=message)
    return ComparisonPlan(run, ComparisonAction.BACK_UP)


def _backup_step(run: ComparisonState, facts: ComparisonFacts) -> ComparisonPlan:
    backups = {backup.name: await_backup(backup) for backup in facts.backups}
    for name, backup in backups.items():
        if backup.state in (WaitState.ABSENT, WaitState.FAILED):
            cause = backup.message or f"Backup {name} was deleted."
            return fail_comparison(run, facts.now, "BackupFailed", f"Nothing was changed. {cause}")
    if all(backup.state is WaitState.SUCCEEDED for backup in backups.values()):
        return _enter_job_step(run)
    if facts.now - run.started_at > BACKUP_TIMEOUT:
        message = "The Backups did not finish within a day. Nothing was changed."
        return fail_comparison(run, facts.now, "TimedOut", message)
    return ComparisonPlan(run)


def _enter_job_step(run: ComparisonState) -> ComparisonPlan:
    return ComparisonPlan(replace(run, phase=ComparisonPhase.RUNNING, message="Starting the Job."))


def _job_step(run: ComparisonState, facts: ComparisonFacts) -> ComparisonPlan:
    now = facts.now
    name = facts.job_name
    if facts.job is None:
        if run.job is not None:
            return fail_comparison(run, now, "JobDeleted", f"Job {name} was deleted before its result was read.")
        return ComparisonPlan(replace(run, job=name), ComparisonAction.CREATE_JOB)
    what, limit = ("repair", START_TIMEOUT) if run.is_repair else ("comparison", None)
    job = await_job(facts.job, facts.result, what, now, start_within=limit, active_at=run.active_at, needs_result=True)
    if job.state is WaitState.SUCCEEDED:
        return _finish(run, now, ComparisonPhase.COMPLETE, job.reason, job.message)
    if job.state is WaitState.FAILED:
        return fail_comparison(run, now, job.reason if facts.result else "JobFailed", job.message)
    if job.state is WaitState.NOT_STARTED:
        failed = fail_comparison(run, now, job.reason, f"{job.message} Fix that, and request the repair again.")
        return replace(failed, action=ComparisonAction.DELETE_JOB)
    has_pod = facts.job.podless is None and not facts.job.pending
    if run.is_repair and has_pod and now - (run.active_at or run.started_at) > _ACTIVITY_INTERVAL:
        run = replace(run, active_at=now)
    activity = f"Copying rows from {run.source}. Writes pause." if run.is_repair else "Comparing the writers."
    return ComparisonPlan(replace(run, job=name, message=job.message[:MAX_STATUS_TEXT] or activity))


def _finish(run: ComparisonState, now: datetime, phase: ComparisonPhase, reason: str, message: str) -> ComparisonPlan:
    return ComparisonPlan(replace(run, phase=phase, reason=reason, message=message[:MAX_STATUS_TEXT], finished_at=now))
