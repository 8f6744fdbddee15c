"""Drive one Restore through its steps. A Restore runs once and is never repeated.

`decide/restore/live.py` has the modes that work inside a running cluster. The other four are:

- Logical, into a new cluster. The backup is checked, a DatabaseCluster is created and becomes ready, the backup is
  loaded and compared, and only then are clients admitted.
- Logical, in place. The backup is checked, writes are stopped (`decide/restore/application.py`), the cluster is backed
  up, its data is replaced in one step, and clients are admitted again. A failure before the replacement changes
  nothing. The replacement is one Job, which leaves the old data in service unless everything was loaded and compared.
- Physical, into a new cluster. A DatabaseCluster is created with a hold in its Lease, so that no instance starts. A Job
  fills the first volume, and only then is the hold lifted. The Job can be repeated, because no client has written in
  the meantime.
- Physical, in place. See `decide/restore/in_place.py`.

The end of each step is recorded in the status before the next step starts. The Job that changes data is created
suspended, recorded in the status, and only then resumed. If a recorded Job is gone, it may have run, so it is never run
a second time over what clients have written since.
"""

from __future__ import annotations

from datetime import timedelta

from matriarch.decide.backup.plan import START_TIMEOUT
from matriarch.decide.jobs import Phase, check_dependencies
from matriarch.decide.operations.holder import (
    BACKUP,
    HIBERNATION,
    MIGRATION,
    RESTORE,
    Operation,
    find_holder,
    waiting_for,
)
from matriarch.decide.restore import application, in_place, live
from matriarch.decide.restore.facts import STEPS, Mode, RestoreFacts, RestorePlan, RestoreStep, StepState
from matriarch.decide.restore.steps import (
    READY_TIMEOUT,
    complete,
    done,
    failed,
    in_progress,
    is_overdue,
    plan_job_step,
    suspect,
    target_lost,
)
from matriarch.decide.sqlite import restore as sqlite_restore
from matriarch.decide.verdict import Readiness, Verdict
from matriarch.decide.waits import WaitState, await_backup, await_job, stalled_backup

_NEED_TARGET = (
    RestoreStep.READY,
    RestoreStep.BASE_BACKUP,
    RestoreStep.STOP_APPLICATION,
    RestoreStep.CLOSE,
    RestoreStep.SAFETY,
    RestoreStep.RESTORE,
    RestoreStep.PREPARE,
    RestoreStep.STOP,
)


def plan_restore(facts: RestoreFacts) -> RestorePlan:
    """Decide the next step of one Restore."""
    if facts.phase is not None and facts.phase.over:
        raise ValueError(f"Restore {facts.name} has finished and is never repeated")
    step = next((s for s in STEPS[facts.mode] if facts.steps.get(s) is not StepState.DONE), None)
    if step is not None and facts.refused is not None:
        return failed(facts, step, "Refused", f"Step {step} was refused: {facts.refused}")
    if step is not None and facts.sqlite is not None and (plan := sqlite_restore.plan_step(facts, facts.sqlite, step)):
        return plan
    if step is not None and step in _NEED_TARGET and (lost := target_lost(facts, step)):
        return lost
    match step:
        case None:
            return complete(facts)
        case RestoreStep.CHECK:
            return _check(facts)
        case RestoreStep.VERIFY:
            return _verify(facts)
        case RestoreStep.CREATE:
            return _create(facts)
        case RestoreStep.READY:
            return _ready(facts)
        case RestoreStep.BASE_BACKUP:
            return in_place.take_base_backup(facts)
        case RestoreStep.STOP_APPLICATION:
            return application.stop_application(facts)
        case RestoreStep.CLOSE if facts.safety is not None and not facts.skip_safety:
            return failed(
                facts,
                RestoreStep.CLOSE,
                "SafetyBackupFailed",
                f"Backup {facts.safety_name} already exists, but was not created by this Restore. Clients can "
                "still write, so it would lack their latest writes. Nothing was changed; create a new "
                "Restore.",
            )
        case RestoreStep.CLOSE:
            return application.close(facts)
        case RestoreStep.SAFETY:
            return _plan_safety_backup(facts)
        case RestoreStep.RESTORE:
            return _restore(facts)
        case RestoreStep.TABLES | RestoreStep.UNDO:
            return live.plan_job(facts, step)
        case RestoreStep.PREPARE:
            return _prepare(facts)
        case RestoreStep.STOP:
            return in_place.stop(facts)
        case RestoreStep.START:
            return in_place.start(facts) if facts.mode is Mode.REPLACE else _start(facts)
        case RestoreStep.OPEN:
            return application.await_open_gate(facts)
        case RestoreStep.START_APPLICATION:
            return application.start_application(facts)


def _check(facts: RestoreFacts) -> RestorePlan:
    verdict = _refusal(facts) or _obstacle(facts)
    if verdict is None:
        target = facts.target.uid if (facts.mode.in_place or facts.mode.is_live) and facts.target else None
        return done(facts, RestoreStep.CHECK, note_target=target)
    since = facts.created
    # Count from the backup's last progress, so that a failover that interrupts or ends a long backup does not fail the
    # Restore either.
    if verdict.reason in ("BackupInProgress", "BackupNotComplete", "ClusterNotReady") and facts.busy_heard is not None:
        since = max(since, min(facts.busy_heard, facts.now))
    if verdict.readiness is Readiness.STALLED or facts.now - since > START_TIMEOUT:
        return failed(facts, RestoreStep.CHECK, verdict.reason, verdict.message)
    return in_progress(facts, RestoreStep.CHECK, verdict, phase=Phase.PENDING)


def _refusal(facts: RestoreFacts) -> Verdict | None:
    """Return a problem that waiting cannot fix, or None. Nothing has been changed at this point."""
    name = facts.target_name
    if facts.rival is not None and not facts.rival_gives_way:
        return Verdict.stalled(
            "AnotherRestore",
            f"Restore {facts.rival} into {name} has not finished. Create a new Restore afterwards if you "
            "still need one.",
        )
    if facts.later is not None and facts.source is not None and facts.source.reason == "MissingBackup":
        return Verdict.stalled(
            "AnotherRestore",
            f"{facts.source.message} The newer Restore {facts.later} into {name} supersedes this one.",
        )
    if facts.mode.in_place:
        if facts.confirmation != name:
            return Verdict.stalled(
                "NotConfirmed",
                f"inPlace.confirm must be {name!r}, the cluster whose data is replaced. Nothing was changed; "
                "create a new Restore with that value.",
            )
        if facts.target is not None and facts.target.deleting:
            return Verdict.stalled("TargetDeleted", f"DatabaseCluster {name} is being deleted.")
        return None
    if facts.mode.is_live:
        return live.check_target(facts)
    if facts.target is not None:
        return Verdict.stalled(
            "TargetExists",
            f"DatabaseCluster {name} already exists. Restore into a new name, or set inPlace.confirm: {name} to "
            "replace its data.",
        )
    if facts.leftover is not None:
        return Verdict.stalled(
            "TargetHasData",
            f"{facts.leftover} remains from an earlier cluster {name}. Restore into another name, or delete "
            "it if its data is no longer needed.",
        )
    return None


def _obstacle(facts: RestoreFacts) -> Verdict | None:
    """Return a problem that may be fixed while the Restore waits, or that shows only once the source is known."""
    if (verdict := facts.source or facts.other_version) is not None:
        return verdict
    if facts.rival is not None:
        return Verdict.working(
            "AnotherRestore", f"Waiting for Restore {facts.rival} to give way, because its backup is missing."
        )
    # An incomplete Backup has no method yet. A SQLite restore keeps the replaced file.
    if facts.skip_safety and facts.mode is Mode.IN_PLACE and facts.sqlite is None:
        return Verdict.stalled(
            "SafetyBackupNeeded",
            "A logical restore replaces databases only after a safety backup. Nothing was changed; create a "
            "new Restore without inPlace.skipSafetyBackup.",
        )
    if (verdict := check_dependencies(facts.needs)) is not None:
        return verdict
    if facts.mode.is_live and facts.target is not None and not facts.target.ready:
        return Verdict.working("ClusterNotReady", f"Waiting for DatabaseCluster {facts.target_name} to accept writes.")
    if facts.mode.in_place:
        if facts.target is None:
            message = f"DatabaseCluster {facts.target_name} does not exist, or has no data to replace: omit inPlace."
            return Verdict.working("MissingCluster", message)
        if not facts.target.ready and not facts.skip_safety:
            return _queued(facts) or Verdict.working(
                "ClusterNotReady",
                f"DatabaseCluster {facts.target_name} must accept writes before the restore can start.",
            )
        if (verdict := application.nothing_selected(facts)) is not None:
            return verdict
        return _queued(facts)
    return None


def _queued(facts: RestoreFacts) -> Verdict | None:
    is_down = facts.target is not None and not facts.target.ready
    rescues = frozenset({MIGRATION, HIBERNATION} if is_down and facts.skip_safety else ())
    holder = find_holder(Operation(RESTORE, facts.name, facts.created, rescues, facts.parent), facts.operations)
    if holder is not None and holder.kind is BACKUP:
        detail = "The Restore waits for as long as it makes progress. To start immediately, delete that Backup."
        return waiting_for(holder, "BackupInProgress", detail)
    return waiting_for(holder, "ClusterNotReady") if holder is not None else None


def _verify(facts: RestoreFacts) -> RestorePlan:
    nothing = "Nothing was changed."
    if unfit := facts.other_version or facts.missing_database:  # without a Backup resource, only the check finds these
        return failed(facts, RestoreStep.VERIFY, unfit.reason, unfit.message)
    if facts.unsettled is not None and facts.source is None and facts.work.job is None and not facts.work.noted:
        return in_progress(
            facts, RestoreStep.VERIFY, facts.unsettled, jobs_created=facts.work.made, again=timedelta(seconds=2)
        )
    # Clients are still served, so only a Pod that is pending counts, and not the time without one.
    job = await_job(facts.work.job, None, "Job", facts.now, start_within=in_place.STOP_TIMEOUT, active_at=facts.now)
    if facts.mode.in_place and job.state is WaitState.NOT_STARTED:
        return failed(
            facts, RestoreStep.VERIFY, job.reason, f"The backup could not be checked. {job.message} {nothing}"
        )
    checked = plan_job_step(facts, RestoreStep.VERIFY, "backup check", after=nothing, repeatable=True)
    return in_place.check_free_space(facts) or checked


def _create(facts: RestoreFacts) -> RestorePlan:
    if facts.target is None:
        verdict = Verdict.working("CreatingCluster", f"DatabaseCluster {facts.target_name} is being created.")
        return in_progress(facts, RestoreStep.CREATE, verdict, create_cluster=True, again=timedelta(seconds=2))
    if facts.target.made_by != facts.uid:
        return failed(
            facts,
            RestoreStep.CREATE,
            "TargetExists",
            f"DatabaseCluster {facts.target_name} was created in the meantime, but not by this Restore. It "
            "was not modified; create a new Restore into another name.",
        )
    return done(facts, RestoreStep.CREATE, note_target=facts.target.uid)


def _ready(facts: RestoreFacts) -> RestorePlan:
    assert facts.target is not None
    if facts.target.ready:
        return done(facts, RestoreStep.READY)
    if is_overdue(facts, READY_TIMEOUT):
        return failed(
            facts,
            RestoreStep.READY,
            "ClusterNotReady",
            f"DatabaseCluster {facts.target_name} was created but did not become ready within "
            f"{READY_TIMEOUT // timedelta(minutes=1)} minutes; see `kubectl describe dbc {facts.target_name}`. "
            "It is empty: delete it and create a new Restore.",
        )
    verdict = Verdict.working("WaitingForCluster", f"DatabaseCluster {facts.target_name} is starting.")
    return in_progress(facts, RestoreStep.READY, verdict, again=timedelta(seconds=5))


def _plan_safety_backup(facts: RestoreFacts) -> RestorePlan:
    verdict = Verdict.working(
        "SafetyBackup",
        f"Taking Backup {facts.safety_name} of the data that will be replaced.",
    )
    if facts.skip_safety:
        return done(facts, RestoreStep.SAFETY)
    if facts.safety is None:
        return in_progress(facts, RestoreStep.SAFETY, verdict, create_safety=True, again=timedelta(seconds=5))
    backup = await_backup(facts.safety)
    remark = suspect(facts)
    if backup.state is WaitState.SUCCEEDED or remark:
        return done(facts, RestoreStep.SAFETY, remark=remark)
    if backup.state is WaitState.FAILED:
        message = (
            f"There is no safety backup ({backup.reason}). {backup.message} Nothing was changed; the cluster serves "
            "its data as before."
        )
        return failed(facts, RestoreStep.SAFETY, "SafetyBackupFailed", message)
    worked = facts.safety.progress_at  # a Pod that is evicted after hours of work gets time to find another node
    idle = worked is None or facts.now - worked > in_place.STOP_TIMEOUT
    if facts.safety.waiting and idle and is_overdue(facts, in_place.STOP_TIMEOUT):
        minutes = in_place.STOP_TIMEOUT // timedelta(minutes=1)
        message = (
            f"The safety backup {facts.safety_name} did not start within {minutes} minutes, and clients are "
            f"refused while it waits. {facts.safety.waiting} Nothing was changed; the cluster serves its data "
            "as before."
        )
        return failed(facts, RestoreStep.SAFETY, "SafetyBackupFailed", message)
    stalled = stalled_backup(facts.safety, facts.step_started, facts.now, facts.stall_timeout)
    if stalled is not None and not facts.safety.waiting:
        message = f"{stalled} Nothing was changed; the cluster serves its data again."
        return failed(facts, RestoreStep.SAFETY, "SafetyBackupFailed", message)
    return in_progress(facts, RestoreStep.SAFETY, verdict, again=application.POLL_INTERVAL)


def _prepare(facts: RestoreFacts) -> RestorePlan:
    hold = facts.hold
    name = facts.target_name
    if hold is not None and hold.restore != facts.uid:
        message = (
            f"The Lease {name} is not waiting for this Restore, so the cluster may hold other data. Nothing "
            f"was written; delete DatabaseCluster {name} if it is not needed, and restore into another name."
        )
        return failed(facts, RestoreStep.PREPARE, "TargetHasData", message)
    if hold is not None and hold.volume:
        return done(facts, RestoreStep.PREPARE)
    if is_overdue(facts, READY_TIMEOUT):
        return failed(
            facts,
            RestoreStep.PREPARE,
            "ClusterNotReady",
            f"DatabaseCluster {name} was created but got no volume within "
            f"{READY_TIMEOUT // timedelta(minutes=1)} minutes; see `kubectl describe dbc {name}`. "
            f"{_held(facts)}",
        )
    verdict = Verdict.working("WaitingForVolume", f"The first volume of {name} is being created.")
    return in_progress(facts, RestoreStep.PREPARE, verdict, again=timedelta(seconds=2))


def _start(facts: RestoreFacts) -> RestorePlan:
    if (lost := target_lost(facts, RestoreStep.START)) is not None:
        return lost
    hold = facts.hold
    name = facts.target_name
    target = facts.target
    assert target is not None
    verdict = Verdict.working("WaitingForCluster", f"DatabaseCluster {name} is starting on the restored data.")
    if hold is not None and hold.restore == facts.uid and not hold.lifted:
        return in_progress(facts, RestoreStep.START, verdict, lift=True, again=timedelta(seconds=2))
    if target.ready and target.system == facts.system:
        return done(facts, RestoreStep.START)
    if target.ready:
        message = (
            f"DatabaseCluster {name} serves database system {target.system}, but this Restore produced "
            f"{facts.system}. Do not use the cluster until you know where its data came from."
        )
        return failed(facts, RestoreStep.START, "AnotherDatabase", message)
    limit = in_place.starts_within(facts)
    if is_overdue(facts, limit):
        message = (
            f"The data is restored, but DatabaseCluster {name} did not become ready within "
            f"{limit // timedelta(minutes=1)} minutes; see `kubectl describe dbc {name}`. It keeps trying to "
            "start."
        )
        return failed(facts, RestoreStep.START, "ClusterNotReady", message)
    return in_progress(facts, RestoreStep.START, verdict, again=timedelta(seconds=5))


def _held(facts: RestoreFacts) -> str:
    return (
        f"No instance of {facts.target_name} was started: delete that DatabaseCluster and this Restore, which "
        "also deletes the volume, and create a new Restore."
    )


def _restore(facts: RestoreFacts) -> RestorePlan:
    if facts.mode is Mode.RECOVER:
        return plan_job_step(facts, RestoreStep.RESTORE, "recovery", after=_held(facts), repeatable=True)
    if facts.mode is Mode.REPLACE:
        if (hindered := in_place.check_blocked(facts)) is not None:
            return hindered
        return plan_job_step(facts, RestoreStep.RESTORE, "recovery", after=in_place.unchanged(facts), repeatable=True)
    if facts.mode is Mode.NEW:
        after = (
            f"DatabaseCluster {facts.target_name} exists without the restored data: delete it and create a new Restore."
        )
    else:
        after = (
            f"Data is replaced only after all of it is verified, so {facts.target_name} still serves its "
            f"existing data{'' if facts.skip_safety else f'; Backup {facts.safety_name} holds it too'}."
        )
        if (plan := in_place.check_job_start(facts)) is not None:
            return plan
    return plan_job_step(facts, RestoreStep.RESTORE, "restore", after=after, repeatable=False)
