"""Wait for the Job or the Backup that carries out one step of an operation. Pure.

Every feature that runs a Job uses these functions. Each caller decides what a state means for its own data.
"""

from __future__ import annotations

from dataclasses import dataclass
from datetime import datetime, timedelta
from enum import Enum, auto

from matriarch.decide.backup.outcome import BackupOutcome
from matriarch.decide.jobs import (
    START_TIMEOUT,
    JobFacts,
    JobState,
    Phase,
    Result,
    out_of_memory_message,
    time_without_pod,
    why_failed,
)
from matriarch.decide.operations.states import OperationState
from matriarch.decide.verdict import Verdict

STALL_TIMEOUT = timedelta(seconds=90)
"""The default for `stalled_backup`. With the delays of reports and polls, clients are back within two minutes."""


class WaitState(Enum):
    ABSENT = auto()
    RUNNING = auto()
    SUCCEEDED = auto()
    FAILED = auto()
    NOT_STARTED = auto()  # The Job is overdue but could still start, so the caller must delete it.


@dataclass(frozen=True, slots=True)
class Awaited:
    state: WaitState
    reason: str = ""
    message: str = ""  # the failure or, while running, any delay


def await_job(
    job: JobFacts | None,
    result: Result | None,
    what: str,
    now: datetime,
    *,
    start_within: timedelta | None = START_TIMEOUT,
    active_at: datetime | None = None,
    needs_result: bool = False,
) -> Awaited:
    """Return the state of a step's Job. `what` names its work in messages.

    With `start_within=None`, only the Job's deadline ends the wait, which suits a step that blocks nothing.
    `active_at` is when a Pod was last known to run. With `needs_result`, the result of a finished Job decides instead
    of its exit status, and a missing result is a failure.
    """
    if job is None:
        return Awaited(WaitState.ABSENT)
    if job.state is JobState.ACTIVE:
        if start_within is not None and time_without_pod(job, active_at, now) > start_within:
            message = f"The {what} did not start within {start_within // timedelta(minutes=1)} minutes. {job.waiting}"
            return Awaited(WaitState.NOT_STARTED, OperationState.POD_WAITING, message.strip())
        return Awaited(WaitState.RUNNING, message=job.waiting)
    if needs_result and result is not None:
        return Awaited(WaitState.SUCCEEDED if result.ok else WaitState.FAILED, result.reason, result.message)
    if job.state is JobState.SUCCEEDED and not needs_result:
        return Awaited(WaitState.SUCCEEDED)
    return Awaited(WaitState.FAILED, *why_failed(job, result, what))


def delay_verdict(job: JobFacts, result: Result | None, what: str) -> Verdict | None:
    """Return why a running Job is behind, if its Pod does not start or an attempt has failed."""
    if job.waiting:
        return Verdict.working(OperationState.POD_WAITING, job.waiting)
    cause = out_of_memory_message(what) if job.out_of_memory else result and (result.message or result.reason)
    return Verdict.working("Retrying", f"Retrying after a failed attempt: {cause}") if cause else None


def await_backup(backup: BackupOutcome | None) -> Awaited:
    """Return the state of a step's Backup. Only a good backup has succeeded."""
    if backup is None or backup.phase is None:
        return Awaited(WaitState.ABSENT)
    if backup.phase is Phase.FAILED:
        return Awaited(WaitState.FAILED, backup.reason, f"Backup {backup.name} failed: {backup.message}")
    if backup.phase is not Phase.COMPLETE:
        return Awaited(WaitState.RUNNING, message=backup.message)
    if (defect := backup.defect) is not None:
        return Awaited(WaitState.FAILED, defect.reason, f"Backup {backup.name} cannot be relied on. {defect.message}")
    return Awaited(WaitState.SUCCEEDED)


def stalled_backup(backup: BackupOutcome, since: datetime | None, now: datetime, limit: timedelta) -> str | None:
    """Return a sentence if an unfinished Backup has made no progress for `limit`, while clients wait for it.

    A running Job that never reports is not judged, because a NetworkPolicy may keep it from the API server. Neither is
    SQLite's snapshot, which has no counter and does not use the store.
    """
    is_held_up = bool(backup.waiting) or backup.reason == "Retrying"
    if since is None or not (is_held_up or (backup.progress_at is not None and backup.progress_step != "Copying")):
        return None
    if now - max(since, backup.progress_at or since) <= limit:
        return None
    cause = backup.message if is_held_up else "Check the store. If it is sound, raise spec.backup.stallTimeoutSeconds."
    return f"Backup {backup.name} made no progress for {limit.total_seconds():.0f} s. {cause}"
