"""The steps of a Restore: when it is refused, what it waits for, and how failures are reported."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest

from matriarch.decide.backup.outcome import BackupOutcome
from matriarch.decide.jobs import JobState, Phase, Result
from matriarch.decide.operations.holder import BACKUP, MIGRATION, Operation
from matriarch.decide.restore.facts import Mode, RestoreFacts, RestoreStep, StepState
from matriarch.decide.restore.plan import READY_TIMEOUT, plan_restore
from matriarch.decide.verdict import Readiness, Verdict
from tests.unit.support.restore_world import (
    CREATED_TARGET,
    HELD,
    HOUR,
    KEY,
    LIFTED,
    MINUTE,
    NOW,
    OK,
    RESTORED_SYSTEM,
    STARTED,
    TARGET,
    WRONG_KEY,
    facts,
    has_actions,
    step_job,
)


@pytest.mark.parametrize(
    ("given", "reason"),
    [
        pytest.param(facts(target=TARGET), "TargetExists", id="a cluster of that name runs"),
        pytest.param(
            facts(target=CREATED_TARGET), "TargetExists", id="cluster looks like ours, but no step is recorded"
        ),
        pytest.param(facts(leftover="PersistentVolumeClaim orders-1"), "TargetHasData", id="kept volumes"),
        pytest.param(facts(rival="other"), "AnotherRestore", id="two restores into one name"),
        pytest.param(
            facts(source=Verdict(Readiness.WORKING, "MissingBackup", "There is no Backup b."), later="other"),
            "AnotherRestore",
            id="mistyped source, superseded by another Restore",
        ),
        pytest.param(facts(Mode.IN_PLACE, confirmation=None), "NotConfirmed", id="not confirmed"),
        pytest.param(facts(Mode.IN_PLACE, confirmation="order"), "NotConfirmed", id="confirmed another name"),
        pytest.param(facts(Mode.IN_PLACE, confirmation="Orders"), "NotConfirmed", id="confirmed in capitals"),
        pytest.param(facts(Mode.IN_PLACE, rival="other"), "AnotherRestore", id="two restores in place"),
        pytest.param(
            facts(Mode.IN_PLACE, target=replace(TARGET, deleting=True)), "TargetDeleted", id="a cluster being deleted"
        ),
        pytest.param(facts(Mode.REPLACE, confirmation="order"), "NotConfirmed", id="physical, another name"),
        pytest.param(
            facts(Mode.IN_PLACE, skip_safety=True), "SafetyBackupNeeded", id="a logical one without its safety backup"
        ),
        pytest.param(
            facts(source=Verdict(Readiness.STALLED, "BackupFailed", "Backup b failed.")),
            "BackupFailed",
            id="bad source",
        ),
    ],
)
def test_refusal_happens_before_any_action(given: RestoreFacts, reason: str) -> None:
    plan = plan_restore(given)
    assert (plan.phase, plan.verdict.readiness, plan.verdict.reason) == (Phase.FAILED, Readiness.STALLED, reason)
    assert plan.finished
    assert not has_actions(plan)
    assert plan.steps == {RestoreStep.CHECK: StepState.FAILED}


@pytest.mark.parametrize(
    ("given", "reason"),
    [
        pytest.param(
            facts(source=Verdict(Readiness.WORKING, "MissingBackup", "There is no Backup b.")),
            "MissingBackup",
            id="source",
        ),
        pytest.param(facts(needs=(replace(KEY, found=None),)), "MissingSecret", id="key"),
        pytest.param(
            facts(rival="other", rival_gives_way=True), "AnotherRestore", id="competing Restore with a mistyped source"
        ),
        pytest.param(facts(Mode.IN_PLACE, target=None), "MissingCluster", id="no cluster"),
        pytest.param(facts(Mode.IN_PLACE, target=replace(TARGET, ready=False)), "ClusterNotReady", id="no primary"),
        pytest.param(
            facts(Mode.IN_PLACE, operations=(Operation(BACKUP, "nightly-1"),)),
            "BackupInProgress",
            id="backup running",
        ),
        pytest.param(
            facts(Mode.REPLACE, target=replace(TARGET, ready=False)), "ClusterNotReady", id="physical, no primary"
        ),
        pytest.param(
            facts(Mode.REPLACE, skip_safety=True, target=None), "MissingCluster", id="physical, no cluster at all"
        ),
    ],
)
def test_temporary_obstacle_is_awaited_until_a_timeout(given: RestoreFacts, reason: str) -> None:
    plan = plan_restore(given)
    assert (plan.phase, plan.verdict.reason) == (Phase.PENDING, reason)
    assert plan.requeue
    assert not has_actions(plan)
    late = plan_restore(replace(given, created=NOW - 2 * HOUR))
    assert (late.phase, late.verdict.reason) == (Phase.FAILED, reason)


def test_backup_is_awaited_as_long_as_it_makes_progress() -> None:
    snapshot = facts(
        Mode.IN_PLACE,
        created=NOW - 9 * HOUR,
        operations=(Operation(BACKUP, "nightly-1"),),
        busy_heard=NOW - 59 * MINUTE,
    )
    plan = plan_restore(snapshot)
    assert (plan.phase, plan.verdict.reason) == (Phase.PENDING, "BackupInProgress")
    assert "for as long as it makes progress" in plan.verdict.message

    failover = replace(snapshot, target=replace(TARGET, ready=False))
    assert plan_restore(failover).phase is Phase.PENDING, "a failover must not end a nine-hour wait"
    assert plan_restore(replace(failover, operations=())).phase is Phase.PENDING, (
        "even if the failover made the backup fail"
    )

    backup_is_source = replace(
        snapshot, source=Verdict(Readiness.WORKING, "BackupNotComplete", "Backup nightly-1 is at work.")
    )
    assert plan_restore(backup_is_source).phase is Phase.PENDING, "the running backup is the source"

    # The wait ends after an hour without progress.
    assert plan_restore(replace(snapshot, busy_heard=NOW - 61 * MINUTE)).phase is Phase.FAILED
    assert plan_restore(replace(snapshot, needs=(replace(KEY, found=None),))).phase is Phase.FAILED, (
        "a missing key still times out"
    )

    clock_ahead = replace(snapshot, busy_heard=NOW + 400 * 24 * HOUR)
    assert plan_restore(clock_ahead).phase is Phase.PENDING, "the backup's node has a fast clock"


def test_the_steps_of_a_restore_into_a_new_cluster() -> None:
    assert plan_restore(facts()).steps == {RestoreStep.CHECK: StepState.DONE, RestoreStep.VERIFY: StepState.RUNNING}
    assert plan_restore(facts(later="other")).step is RestoreStep.VERIFY, "the earlier Restore wins"

    # A Job verifies the backup.
    assert plan_restore(facts(step=RestoreStep.VERIFY)).make_job is RestoreStep.VERIFY
    verified = plan_restore(facts(step=RestoreStep.VERIFY, work=step_job(JobState.SUCCEEDED, result=OK)))
    assert verified.step is RestoreStep.CREATE

    # The cluster is created, and its UID is recorded.
    assert plan_restore(facts(step=RestoreStep.CREATE)).create_cluster
    created = plan_restore(facts(step=RestoreStep.CREATE, target=CREATED_TARGET, target_uid=None))
    assert (created.step, created.note_target) == (RestoreStep.READY, "t1")
    assert plan_restore(facts(step=RestoreStep.READY)).step is RestoreStep.RESTORE

    # A second Job loads the data.
    assert plan_restore(facts(step=RestoreStep.RESTORE)).make_job is RestoreStep.RESTORE
    loaded = plan_restore(facts(step=RestoreStep.RESTORE, work=step_job(JobState.SUCCEEDED, result=OK)))
    assert loaded.step is RestoreStep.OPEN

    # The Restore is complete once the cluster admits clients.
    opening = facts(step=RestoreStep.OPEN)
    closed = replace(CREATED_TARGET, waited_for=opening.uid, still_waits=True)
    assert not plan_restore(replace(opening, target=closed)).finished
    finished = plan_restore(opening)
    assert (finished.phase, finished.verdict.reason, finished.finished) == (Phase.COMPLETE, "Complete", True)


def test_the_steps_of_a_restore_in_place() -> None:
    checked = plan_restore(facts(Mode.IN_PLACE))
    assert (checked.step, checked.note_target) == (RestoreStep.VERIFY, "t1")
    verified = plan_restore(facts(Mode.IN_PLACE, RestoreStep.VERIFY, work=step_job(JobState.SUCCEEDED, result=OK)))
    assert verified.step is RestoreStep.STOP_APPLICATION

    # The data is loaded only after the Restore's own safety backup is complete.
    assert plan_restore(facts(Mode.IN_PLACE, RestoreStep.SAFETY)).create_safety
    waiting = plan_restore(facts(Mode.IN_PLACE, RestoreStep.SAFETY, safety=BackupOutcome(phase=Phase.RUNNING)))
    assert not has_actions(waiting)
    assert waiting.step is RestoreStep.SAFETY
    forged = plan_restore(facts(Mode.IN_PLACE, RestoreStep.CLOSE, safety=BackupOutcome(phase=Phase.COMPLETE)))
    assert (forged.phase, forged.verdict.reason) == (Phase.FAILED, "SafetyBackupFailed"), (
        "a Backup that took the predictable name early is not trusted"
    )
    safe = plan_restore(facts(Mode.IN_PLACE, RestoreStep.SAFETY, safety=BackupOutcome(phase=Phase.COMPLETE)))
    assert safe.step is RestoreStep.RESTORE


def test_the_steps_of_a_recovery() -> None:
    def plan_at(step: RestoreStep | None, **given: Any) -> Any:
        return plan_restore(facts(Mode.RECOVER, step, **given))

    # The backup is verified, and the cluster is created.
    assert plan_at(None).step is RestoreStep.VERIFY
    assert plan_at(RestoreStep.VERIFY).make_job is RestoreStep.VERIFY
    assert plan_at(RestoreStep.CREATE).create_cluster
    assert plan_at(RestoreStep.CREATE, target=CREATED_TARGET, target_uid=None).step is RestoreStep.PREPARE

    # The Job fills the volume once both the Lease and the volume exist.
    assert not has_actions(plan_at(RestoreStep.PREPARE, hold=None))
    assert not has_actions(plan_at(RestoreStep.PREPARE, hold=replace(HELD, volume=False)))
    assert plan_at(RestoreStep.PREPARE, hold=HELD).step is RestoreStep.RESTORE
    assert plan_at(RestoreStep.RESTORE, hold=HELD).make_job is RestoreStep.RESTORE
    filled = plan_at(RestoreStep.RESTORE, hold=HELD, work=step_job(JobState.SUCCEEDED, result=OK))
    assert (filled.step, filled.lift) == (RestoreStep.START, False), (
        "the result is written before anything starts on it"
    )

    # The hold is lifted only once.
    unready = replace(CREATED_TARGET, ready=False)
    assert plan_at(RestoreStep.START, hold=HELD, target=unready).lift
    assert not has_actions(plan_at(RestoreStep.START, hold=LIFTED, target=unready))

    # The Restore is complete only if the cluster runs on the restored data.
    served = replace(CREATED_TARGET, system=RESTORED_SYSTEM)
    assert plan_at(RestoreStep.START, hold=STARTED, target=served, system=RESTORED_SYSTEM).phase is Phase.COMPLETE
    wrong_system = plan_at(RestoreStep.START, hold=STARTED, target=served, system="9")
    assert (wrong_system.phase, wrong_system.verdict.reason) == (Phase.FAILED, "AnotherDatabase")


@pytest.mark.parametrize(
    ("given", "reason", "fragment"),
    [
        pytest.param(
            facts(Mode.RECOVER, RestoreStep.PREPARE, hold=replace(HELD, restore="other")),
            "TargetHasData",
            "may hold other data",
            id="Lease held by another Restore",
        ),
        pytest.param(
            facts(Mode.RECOVER, RestoreStep.PREPARE, hold=STARTED),
            "TargetHasData",
            "Nothing was written",
            id="cluster already started",
        ),
        pytest.param(
            facts(Mode.RECOVER, RestoreStep.PREPARE, step_started=NOW - READY_TIMEOUT - MINUTE),
            "ClusterNotReady",
            "No instance of orders was started",
            id="no Lease, no volume",
        ),
        pytest.param(
            facts(Mode.RECOVER, RestoreStep.RESTORE, hold=HELD, work=step_job(JobState.FAILED, result=WRONG_KEY)),
            "WrongKey",
            "also deletes the volume",
            id="the Job failed",
        ),
        pytest.param(
            facts(Mode.RECOVER, RestoreStep.RESTORE, hold=HELD, work=step_job(None, made=3)),
            "JobVanished",
            "No instance of orders was started",
            id="the Job vanished three times",
        ),
        pytest.param(
            facts(
                Mode.RECOVER,
                RestoreStep.RESTORE,
                hold=HELD,
                target=replace(TARGET, uid="t2"),
                work=step_job(JobState.ACTIVE),
            ),
            "TargetDeleted",
            "Nothing was restored",
            id="cluster was recreated",
        ),
        pytest.param(
            facts(
                Mode.RECOVER,
                RestoreStep.START,
                hold=LIFTED,
                target=replace(CREATED_TARGET, ready=False),
                step_started=NOW - READY_TIMEOUT - MINUTE,
            ),
            "ClusterNotReady",
            "The data is restored",
            id="cluster never accepts writes",
        ),
    ],
)
def test_a_recovery_that_fails_starts_nothing(given: RestoreFacts, reason: str, fragment: str) -> None:
    plan = plan_restore(given)
    assert (plan.phase, plan.verdict.reason) == (Phase.FAILED, reason)
    assert fragment in plan.verdict.message
    assert not has_actions(plan)


def test_recovery_keeps_running_while_a_large_replica_is_cloned() -> None:
    """With durability `required`, no client is served until a replica follows."""
    unready = replace(CREATED_TARGET, ready=False)
    has_primary = replace(STARTED, system=RESTORED_SYSTEM)
    starting = facts(
        Mode.RECOVER,
        RestoreStep.START,
        hold=has_primary,
        system=RESTORED_SYSTEM,
        step_started=NOW - 3 * HOUR,
        target=unready,
    )
    assert plan_restore(starting).phase is Phase.RUNNING
    assert plan_restore(replace(starting, step_started=NOW - 25 * HOUR)).phase is Phase.FAILED


def test_vanished_recovery_job_is_recreated() -> None:
    retried = plan_restore(facts(Mode.RECOVER, RestoreStep.RESTORE, hold=HELD, work=step_job(None)))
    assert (retried.phase, retried.jobs_created) == (Phase.RUNNING, 2)


def test_job_that_changes_data_is_recorded_before_it_is_resumed() -> None:
    restore_step = {"mode": Mode.IN_PLACE, "step": RestoreStep.RESTORE}
    created = plan_restore(facts(**restore_step))
    assert created.make_job is RestoreStep.RESTORE
    assert not created.job_noted
    observed = plan_restore(facts(**restore_step, work=step_job(JobState.ACTIVE, noted=False, suspended=True)))
    assert observed.job_noted
    assert not has_actions(observed)
    noted = plan_restore(facts(**restore_step, work=step_job(JobState.ACTIVE, suspended=True)))
    assert noted.resume_job
    assert not has_actions(plan_restore(facts(**restore_step, work=step_job(JobState.ACTIVE))))


@pytest.mark.parametrize(
    ("given", "reason", "fragment"),
    [
        pytest.param(
            facts(Mode.IN_PLACE, RestoreStep.VERIFY, work=step_job(JobState.FAILED, result=WRONG_KEY)),
            "WrongKey",
            "Nothing was changed",
            id="wrong key",
        ),
        pytest.param(
            facts(
                Mode.IN_PLACE,
                RestoreStep.SAFETY,
                safety=BackupOutcome(phase=Phase.FAILED, reason="StoreFull", message="Full."),
            ),
            "SafetyBackupFailed",
            "Nothing was changed",
            id="no safety backup, no restore",
        ),
        pytest.param(
            facts(Mode.IN_PLACE, RestoreStep.SAFETY, target=replace(TARGET, uid="t2")),
            "TargetDeleted",
            "Nothing",
            id="target was recreated",
        ),
        pytest.param(
            facts(
                step=RestoreStep.RESTORE, source=Verdict(Readiness.WORKING, "MissingBackup", "There is no Backup b.")
            ),
            "MissingBackup",
            "without the restored data",
            id="source deleted meanwhile",
        ),
        pytest.param(
            facts(step=RestoreStep.CREATE, refused="spec.storage is too small."), "Refused", "too small", id="refused"
        ),
        pytest.param(
            facts(step=RestoreStep.RESTORE, target=None), "TargetDeleted", "Nothing", id="target deleted meanwhile"
        ),
        pytest.param(
            facts(step=RestoreStep.RESTORE, target=None, work=step_job(JobState.ACTIVE)),
            "TargetDeleted",
            "Loading the backup into it was aborted",
            id="target deleted while it was filled",
        ),
        pytest.param(
            facts(Mode.IN_PLACE, RestoreStep.RESTORE, target=replace(TARGET, uid="t2"), work=step_job(JobState.ACTIVE)),
            "TargetDeleted",
            "Loading the backup into it was aborted",
            id="target recreated while the Job runs",
        ),
        pytest.param(
            facts(
                Mode.IN_PLACE,
                RestoreStep.RESTORE,
                target=replace(TARGET, uid="t2"),
                work=step_job(JobState.ACTIVE, suspended=True),
            ),
            "TargetDeleted",
            "Nothing was restored",
            id="target recreated before the Job is resumed",
        ),
        pytest.param(
            facts(step=RestoreStep.CREATE, target=TARGET),
            "TargetExists",
            "was not modified",
            id="name was taken meanwhile",
        ),
        pytest.param(
            facts(
                step=RestoreStep.READY,
                target=replace(CREATED_TARGET, ready=False),
                step_started=NOW - READY_TIMEOUT - MINUTE,
            ),
            "ClusterNotReady",
            "It is empty",
            id="never ready",
        ),
        pytest.param(
            facts(
                Mode.IN_PLACE,
                RestoreStep.RESTORE,
                work=step_job(JobState.FAILED, result=Result(ok=False, reason="RestoreFailed")),
            ),
            "RestoreFailed",
            "Backup back-before holds it too",
            id="failed with a result",
        ),
        pytest.param(
            facts(
                Mode.IN_PLACE, RestoreStep.RESTORE, work=step_job(JobState.FAILED, job={"reason": "DeadlineExceeded"})
            ),
            "DeadlineExceeded",
            "either all of the backup or none",
            id="failed without a result",
        ),
        pytest.param(
            facts(Mode.IN_PLACE, RestoreStep.RESTORE, work=step_job(None)),
            "JobVanished",
            "The restore is not repeated",
            id="vanished",
        ),
    ],
)
def test_failure_reports_the_state_of_the_data(given: RestoreFacts, reason: str, fragment: str) -> None:
    plan = plan_restore(given)
    assert (plan.phase, plan.verdict.reason) == (Phase.FAILED, reason)
    assert fragment in plan.verdict.message
    assert not has_actions(plan)


def test_vanished_verification_job_is_retried_a_limited_number_of_times() -> None:
    retried = plan_restore(facts(step=RestoreStep.VERIFY, work=step_job(None)))
    assert (retried.phase, retried.jobs_created, retried.job_noted) == (Phase.RUNNING, 2, False)
    assert plan_restore(facts(step=RestoreStep.VERIFY, work=step_job(None, made=3))).verdict.reason == "JobVanished"


def test_finished_restore_cannot_be_planned_again() -> None:
    for phase in (Phase.COMPLETE, Phase.FAILED):
        with pytest.raises(ValueError, match="never repeated"):
            plan_restore(replace(facts(step=RestoreStep.RESTORE), phase=phase))


@pytest.mark.parametrize(("ready", "phase"), [(True, Phase.PENDING), (False, Phase.RUNNING)])
def test_the_restore_of_a_cluster_that_is_down_does_not_wait_for_a_deploy(ready: bool, phase: Phase) -> None:
    snapshot = facts(Mode.REPLACE, skip_safety=True, target=replace(TARGET, ready=ready))
    assert plan_restore(replace(snapshot, operations=(Operation(MIGRATION, "shop"),))).phase is phase
