"""The steps specific to restoring a physical backup in place: stop the cluster, then start it on the restored data.

The cluster is stopped by a hold in its Lease, and its own data is untouched until the hold is lifted. If the Restore
gives up, is deleted or cannot continue, the cluster's reconciler removes the hold (`decide/cluster/plan.py`). Pure.
"""

from __future__ import annotations

from datetime import timedelta

from matriarch.common.text_limits import MAX_STATUS_TEXT
from matriarch.decide.operations.states import OperationState
from matriarch.decide.restore.facts import HoldFacts, Mode, RestoreFacts, RestorePlan, RestoreStep
from matriarch.decide.restore.steps import (
    READY_TIMEOUT,
    done,
    failed,
    in_progress,
    is_overdue,
    target_lost,
    unknown_outcome_message,
)
from matriarch.decide.verdict import Verdict
from matriarch.decide.waits import WaitState, await_backup, await_job

STOP_TIMEOUT = timedelta(minutes=15)
"""How long Pods may take to terminate. On an unavailable node they would never finish."""

LONG_STEP_TIMEOUT = timedelta(hours=24)
"""The limit for work of unpredictable duration, such as cloning a large database."""
MIN_CLONE_RATE = 2 << 20
"""Bytes per second. A clone ends by itself when it stalls, so its limit is extended to allow this rate."""

POLL_INTERVAL = timedelta(seconds=2)


def unchanged(facts: RestoreFacts) -> str:
    """Return the sentence that applies whenever a step before the last one fails: the data is unchanged."""
    return f"Nothing was replaced: DatabaseCluster {facts.target_name} keeps its existing data."


def take_base_backup(facts: RestoreFacts) -> RestorePlan:
    """Copy the bulk of the data while clients are served. This only saves time, so a failure stops nothing."""
    step = RestoreStep.BASE_BACKUP
    backup = await_backup(facts.base)
    if facts.skip_safety or backup.state is WaitState.SUCCEEDED:
        return done(facts, step)
    if backup.state is WaitState.FAILED:
        return done(facts, step, remark=f"The safety backup may take longer. {backup.message}"[:MAX_STATUS_TEXT])
    message = f"Taking the base of Backup {facts.safety_name}; clients are still served. {backup.message}"
    verdict = Verdict.working("SafetyBackup", message.strip())
    return in_progress(facts, step, verdict, create_safety=backup.state is WaitState.ABSENT)


def stop(facts: RestoreFacts) -> RestorePlan:
    """Put a hold in the cluster's Lease, then wait until all instances have stopped."""
    hold = facts.hold
    name = facts.target_name
    overdue = is_overdue(facts, STOP_TIMEOUT)
    if hold is None or not hold.system:
        if overdue:
            message = f"The Lease {name} is gone or cannot be read. {unchanged(facts)}"
            return failed(facts, RestoreStep.STOP, "LeaseUnreadable", message)
        verdict = Verdict.working("LeaseUnreadable", f"Waiting for the Lease {name}, which cannot be read now.")
        return in_progress(facts, RestoreStep.STOP, verdict, again=POLL_INTERVAL)
    if hold.restore not in (None, facts.uid) and not hold.lost:
        message = f"Another Restore has suspended {name}. {unchanged(facts)}"
        if hold.lifted:
            message = f"{name} is starting on the data from another Restore: create a new Restore when it is available."
        return failed(facts, RestoreStep.STOP, "AnotherRestore", message)

    # The hold is not set yet. Check what it needs, and then set it.
    if hold.restore != facts.uid:
        if not hold.volume:
            message = f"The target volume, that of {hold.instance}, is gone or being deleted. {unchanged(facts)}"
            return failed(facts, RestoreStep.STOP, "NoVolume", message)
        if facts.room is not None and facts.room < facts.size:  # it has shrunk since the check, or was unknown then
            return failed(facts, RestoreStep.STOP, "NoRoom", _too_full(facts, hold, facts.room, facts.size))
        if facts.silent:
            message = f"The agents of {', '.join(facts.silent)} do not answer, so their instances might keep writing."
            if overdue:
                message = f"{message} Check their Pods and nodes. {unchanged(facts)}"
                return failed(facts, RestoreStep.STOP, OperationState.AGENTS_NOT_READY, message)
            return in_progress(
                facts, RestoreStep.STOP, Verdict.working(OperationState.AGENTS_NOT_READY, message), again=POLL_INTERVAL
            )
        verdict = Verdict.working("Stopping", f"DatabaseCluster {name} is being stopped.")
        return in_progress(facts, RestoreStep.STOP, verdict, suspend=hold.instance, again=POLL_INTERVAL)

    # The hold is set. Wait for the Pods to end.
    if not facts.pods:
        return done(facts, RestoreStep.STOP)
    since = facts.stopping_since
    if (since is not None and facts.now - since > STOP_TIMEOUT) or is_overdue(facts, LONG_STEP_TIMEOUT):
        message = (
            f"{', '.join(facts.pods)} did not stop within {STOP_TIMEOUT // timedelta(minutes=1)} minutes and "
            f"may still be writing. {unchanged(facts)}"
        )
        return failed(facts, RestoreStep.STOP, "InstancesDoNotStop", message)
    verdict = Verdict.working("Stopping", f"Waiting for {', '.join(facts.pods)} to stop.")
    return in_progress(facts, RestoreStep.STOP, verdict, again=POLL_INTERVAL)


def check_free_space(facts: RestoreFacts) -> RestorePlan | None:
    """Fail the Restore if the volume lacks free space, before anything is stopped.

    The size of a restored logical backup is only an estimate. If that is too low, the Job notices that the volume is
    filling up.
    """
    result = facts.work.result
    hold = facts.hold
    if not facts.mode.in_place or result is None or hold is None or facts.room is None:
        return None
    if facts.room >= result.least:
        return None
    if facts.mode is Mode.REPLACE:
        return failed(facts, RestoreStep.VERIFY, "NoRoom", _too_full(facts, hold, facts.room, result.least))
    message = (
        f"The volume of {hold.instance} has {_mib(facts.room)} MiB free, but the backup needs at least "
        f"{_mib(result.least)} MiB in addition to the current data. Raise spec.storage.size or drop any "
        "database matriarch_restore_… that an earlier Restore left, then create a new Restore; or restore "
        "into a new cluster. Nothing was changed."
    )
    return failed(facts, RestoreStep.VERIFY, "NoRoom", message)


def _too_full(facts: RestoreFacts, hold: HoldFacts, free_bytes: int, needed: int) -> str:
    return (
        f"The volume of {hold.instance} has {_mib(free_bytes)} MiB free, but the backup needs {_mib(needed)} MiB in "
        "addition to the current data, which is kept. Raise spec.storage.size and create a new Restore, or "
        f"restore into a new cluster. {unchanged(facts)}"
    )


def check_blocked(facts: RestoreFacts) -> RestorePlan | None:
    """Fail the Restore if the Lease no longer keeps the cluster stopped, or if its Job cannot start."""
    hold = facts.hold
    if hold is not None and hold.system and hold.restore != facts.uid:
        return _hold_lost(facts, hold, RestoreStep.RESTORE)
    return check_job_start(facts)


def check_job_start(facts: RestoreFacts) -> RestorePlan | None:
    """Fail the Restore if its Job has long had no Pod, or one that does not start, since clients are locked out."""
    # A Job that has reported progress has no Pod only between an eviction and the replacement.
    active_at = facts.now if facts.work.began else facts.step_started
    job = await_job(facts.work.job, None, "Job", facts.now, start_within=STOP_TIMEOUT, active_at=active_at)
    if job.state is not WaitState.NOT_STARTED:
        return None
    outcome = unknown_outcome_message(facts) if facts.mode is Mode.IN_PLACE and facts.work.began else unchanged(facts)
    return failed(
        facts, RestoreStep.RESTORE, job.reason, f"{job.message} Clients cannot connect while it waits. {outcome}"
    )


def _hold_lost(facts: RestoreFacts, hold: HoldFacts, step: RestoreStep) -> RestorePlan:
    message = (
        f"The Lease {facts.target_name} no longer waits for this Restore, and names database system "
        f"{hold.system}. {unchanged(facts)} Create a new Restore."
    )
    return failed(facts, step, "HoldLost", message)


def start(facts: RestoreFacts) -> RestorePlan:
    """Make the restored data authoritative, and wait until the cluster accepts writes."""
    hold = facts.hold
    name = facts.target_name
    target = facts.target
    has_switched = hold is not None and ((hold.restore == facts.uid and hold.lifted) or hold.system == facts.system)
    if (lost := target_lost(facts, RestoreStep.START)) is not None:
        if not has_switched:
            return lost
        message = (
            f"DatabaseCluster {name} was deleted after it switched to the restored data. If its volumes were "
            "kept, a new cluster with the same name starts on that data."
        )
        return failed(facts, RestoreStep.START, "TargetDeleted", message)
    assert target is not None

    # Lift the hold, and then wait until the cluster is ready on the restored data.
    verdict = Verdict.working("WaitingForCluster", f"DatabaseCluster {name} is starting on the restored data.")
    if hold is not None and hold.restore == facts.uid and not hold.lifted:
        return in_progress(facts, RestoreStep.START, verdict, lift=True, again=POLL_INTERVAL)
    if hold is not None and hold.system and hold.restore != facts.uid and hold.system != facts.system:
        return _hold_lost(facts, hold, RestoreStep.START)
    if target.ready and target.system == facts.system:
        return done(facts, RestoreStep.START)
    limit = starts_within(facts)
    if is_overdue(facts, limit):
        message = (
            f"The data is restored, but DatabaseCluster {name} did not become ready within "
            f"{limit // timedelta(minutes=1)} minutes; see `kubectl describe dbc {name}`. It keeps trying to "
            "start, and the replaced data is kept on its volume."
        )
        return failed(facts, RestoreStep.START, "ClusterNotReady", message)
    return in_progress(facts, RestoreStep.START, verdict, again=POLL_INTERVAL)


def starts_within(facts: RestoreFacts) -> timedelta:
    """Return how long a cluster may take to serve the restored data.

    Once a primary runs on it, the replicas still have to be cloned, and with durability `required` the cluster waits
    for one of them.
    """
    begun = facts.hold is not None and facts.hold.system == facts.system
    cloning = timedelta(seconds=facts.size / MIN_CLONE_RATE)
    return max(LONG_STEP_TIMEOUT, cloning) if begun else READY_TIMEOUT


def _mib(size: int) -> str:
    return f"{size >> 20:,}"
