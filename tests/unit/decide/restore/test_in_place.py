"""The steps of an in-place physical Restore. Nothing is replaced until the restored data is complete."""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta
from typing import Any

import pytest

from matriarch.controller.restore.status import restore_status
from matriarch.decide.backup.outcome import BackupOutcome, backup_outcome
from matriarch.decide.jobs import JobState, Phase
from matriarch.decide.objects import rfc3339
from matriarch.decide.restore.application import refuses_clients
from matriarch.decide.restore.facts import Mode, RestoreFacts, RestorePlan, RestoreStep
from matriarch.decide.restore.plan import READY_TIMEOUT, plan_restore
from tests.unit.support.restore_world import (
    DATA_COMMITTED,
    HOUR,
    MINUTE,
    NOW,
    OK,
    OLD_SYSTEM,
    RESTORED_SYSTEM,
    RUNS_OLD_DATA,
    RUNS_RESTORED_DATA,
    SUSPENDED,
    TARGET,
    WRONG_KEY,
    facts,
    has_actions,
    states_at_step,
    step_job,
)

SPEC = {"source": {"backup": {"name": "b"}}, "target": {"cluster": "orders"}, "inPlace": {"confirm": "orders"}}


def test_the_steps_of_a_recovery_in_place() -> None:
    def plan_at(step: RestoreStep, **given: Any) -> RestorePlan:
        return plan_restore(facts(Mode.REPLACE, step, **{"system": RESTORED_SYSTEM, **given}))

    # The backup is verified, and a safety backup is taken unless the user opted out.
    checked = plan_restore(facts(Mode.REPLACE))
    assert (checked.step, checked.note_target) == (RestoreStep.VERIFY, "t1")
    assert plan_at(RestoreStep.VERIFY, work=step_job(JobState.SUCCEEDED, result=OK)).step is RestoreStep.BASE_BACKUP
    assert plan_at(RestoreStep.SAFETY).create_safety
    assert plan_at(RestoreStep.SAFETY, safety=BackupOutcome(phase=Phase.COMPLETE)).step is RestoreStep.STOP
    skipped = plan_at(RestoreStep.SAFETY, skip_safety=True, target=replace(TARGET, ready=False))
    assert (skipped.step, skipped.create_safety) == (RestoreStep.STOP, False)

    # The cluster is suspended if the data fits and every agent honors a hold.
    assert plan_at(RestoreStep.STOP, hold=RUNS_OLD_DATA, room=10, size=10).suspend
    assert plan_at(RestoreStep.STOP, hold=RUNS_OLD_DATA, room=None, size=10).suspend, (
        "unknown free space does not block the restore"
    )
    silent_agent = plan_at(RestoreStep.STOP, hold=RUNS_OLD_DATA, silent=("orders-3",))
    assert silent_agent.step == RestoreStep.STOP
    assert silent_agent.verdict.reason == "AgentsNotReady"
    assert not has_actions(silent_agent)
    lost_hold = replace(DATA_COMMITTED, restore="r0", lost=True, instance="orders-3", volume=True)
    assert plan_at(RestoreStep.STOP, hold=lost_hold, skip_safety=True).suspend, (
        "another Restore's data was lost with its volume"
    )

    # The Job is created once all Pods are gone.
    stopping = plan_at(
        RestoreStep.STOP, hold=SUSPENDED, pods=("orders-1",), step_started=NOW - HOUR, stopping_since=None
    )
    assert stopping.step == RestoreStep.STOP
    assert not has_actions(stopping)
    assert "orders-1" in stopping.verdict.message
    assert plan_at(RestoreStep.STOP, hold=SUSPENDED).step is RestoreStep.RESTORE
    restoring = plan_at(RestoreStep.RESTORE, hold=SUSPENDED)
    assert restoring.make_job is RestoreStep.RESTORE
    unscheduled = plan_at(
        RestoreStep.RESTORE, hold=SUSPENDED, work=step_job(JobState.ACTIVE, job={"waiting": "no node"})
    )
    assert unscheduled.phase is Phase.RUNNING
    restored = plan_at(RestoreStep.RESTORE, hold=SUSPENDED, work=step_job(JobState.SUCCEEDED, result=OK))
    assert restored.step is RestoreStep.START

    # The hold is lifted. Clients are admitted once the cluster reports the restored data.
    assert plan_at(RestoreStep.START, hold=SUSPENDED).lift
    assert not has_actions(plan_at(RestoreStep.START, hold=DATA_COMMITTED)), "the cluster's status may be stale"
    stale = plan_at(RestoreStep.START, hold=RUNS_RESTORED_DATA, target=replace(TARGET, system=OLD_SYSTEM))
    assert (stale.phase, has_actions(stale)) == (Phase.RUNNING, False), "the cluster's status is stale"
    assert (
        plan_at(RestoreStep.START, hold=RUNS_RESTORED_DATA, target=replace(TARGET, system=RESTORED_SYSTEM)).step
        is RestoreStep.OPEN
    )

    # The final message says where the replaced data remains.
    finished = plan_at(
        RestoreStep.START_APPLICATION, hold=RUNS_RESTORED_DATA, target=replace(TARGET, system=RESTORED_SYSTEM)
    )
    assert finished.phase is Phase.COMPLETE
    assert "kept on orders-2" in finished.verdict.message
    assert "folder" not in finished.verdict.message
    with_old_folder = plan_at(
        RestoreStep.START_APPLICATION,
        hold=RUNS_RESTORED_DATA,
        target=replace(TARGET, system=RESTORED_SYSTEM),
        left="prod/orders-7",
    )
    assert "remain in the folder prod/orders-7 of the backup stores" in with_old_folder.verdict.message


def test_controller_downtime_does_not_count_against_the_start_timeout() -> None:
    plan = plan_restore(facts(Mode.REPLACE, RestoreStep.START, system=RESTORED_SYSTEM, hold=SUSPENDED))
    long_ago = {"name": str(RestoreStep.START), "state": "running", "startedAt": "2020-01-01T00:00:00Z"}
    restore = {"metadata": {"name": "back"}, "spec": SPEC, "status": {"steps": [long_ago]}}
    status = restore_status(restore, plan, Mode.REPLACE, now=NOW, job=None, safety="back-before", report=None)
    (start,) = (step for step in status["steps"] if step["name"] == RestoreStep.START)
    assert start["startedAt"] == rfc3339(NOW)


@pytest.mark.parametrize(
    ("step", "silent_seconds", "fails"),
    [("Dumping", 60, False), ("Dumping", 91, True), ("Copying", 600, False), (None, 600, False)],
    ids=["advancing", "stalled", "SQLite's snapshot", "a Job that cannot report"],
)
def test_stalled_safety_backup_lets_clients_back_in(step: str | None, silent_seconds: int, fails: bool) -> None:
    progress = {"step": step, "updatedAt": rfc3339(NOW - timedelta(seconds=silent_seconds))} if step else {}
    safety = backup_outcome("safety", {"status": {"phase": "Running", "progress": progress}})
    started = NOW - timedelta(hours=1)
    plan = plan_restore(replace(facts(Mode.IN_PLACE, RestoreStep.SAFETY, safety=safety), step_started=started))
    assert plan.verdict.reason == ("SafetyBackupFailed" if fails else "SafetyBackup")


def test_suspect_safety_backup_is_reported_but_does_not_stop_the_restore() -> None:
    status = {"phase": "Complete", "physical": {"pages": "suspect"}}
    safety = backup_outcome("safety", {"kind": "Backup", "metadata": {"name": "back-before"}, "status": status})
    plan = plan_restore(facts(Mode.REPLACE, RestoreStep.SAFETY, safety=safety))
    assert plan.step is RestoreStep.STOP

    # The step's message stays in the status when the next step runs.
    steps = [
        {"name": str(step), "state": str(state)}
        for step, state in states_at_step(Mode.REPLACE, RestoreStep.SAFETY).items()
    ]
    status = {"steps": steps}
    for current_plan in (
        plan,
        plan_restore(facts(Mode.REPLACE, RestoreStep.STOP, hold=SUSPENDED)),
    ):
        restore = {"metadata": {"name": "back"}, "spec": SPEC, "status": status}
        status = restore_status(
            restore, current_plan, Mode.REPLACE, now=NOW, job=None, safety="back-before", report=None
        )
        (message,) = (step["message"] for step in status["steps"] if "message" in step)
        assert "Pages of the safety backup back-before failed" in message

    # The final verdict repeats it.
    served = replace(TARGET, system=RESTORED_SYSTEM)
    finished = plan_restore(
        facts(Mode.REPLACE, RestoreStep.START_APPLICATION, hold=RUNS_RESTORED_DATA, target=served, safety=safety)
    )
    assert finished.phase is Phase.COMPLETE
    assert message in finished.verdict.message


@pytest.mark.parametrize(
    ("given", "reason"),
    [
        pytest.param(
            facts(Mode.REPLACE, RestoreStep.STOP, hold=RUNS_OLD_DATA, room=(1 << 30) - 1, size=1 << 30),
            "NoRoom",
            id="a full volume",
        ),
        pytest.param(
            facts(Mode.REPLACE, RestoreStep.STOP, hold=replace(RUNS_OLD_DATA, volume=False)),
            "NoVolume",
            id="a lost volume",
        ),
        pytest.param(
            facts(Mode.REPLACE, RestoreStep.STOP, hold=replace(RUNS_OLD_DATA, restore="r2")),
            "AnotherRestore",
            id="held by another",
        ),
        pytest.param(
            facts(Mode.REPLACE, RestoreStep.STOP, hold=None, step_started=NOW - HOUR),
            "LeaseUnreadable",
            id="no Lease for long",
        ),
        pytest.param(
            facts(Mode.REPLACE, RestoreStep.STOP, hold=SUSPENDED, pods=("orders-3",), stopping_since=NOW - HOUR),
            "InstancesDoNotStop",
            id="unavailable node",
        ),
        pytest.param(
            facts(Mode.REPLACE, RestoreStep.STOP, hold=RUNS_OLD_DATA, silent=("orders-3",), step_started=NOW - HOUR),
            "AgentsNotReady",
            id="an agent of an older version",
        ),
        pytest.param(
            facts(Mode.REPLACE, RestoreStep.RESTORE, hold=RUNS_OLD_DATA, work=step_job(JobState.ACTIVE)),
            "HoldLost",
            id="a primary holds the Lease",
        ),
        pytest.param(
            facts(
                Mode.REPLACE,
                RestoreStep.RESTORE,
                hold=SUSPENDED,
                step_started=NOW - HOUR,
                work=step_job(JobState.ACTIVE, job={"waiting": "no node", "pending": HOUR}),
            ),
            "PodWaiting",
            id="volume's node is unavailable",
        ),
        pytest.param(
            facts(
                Mode.REPLACE,
                RestoreStep.RESTORE,
                hold=SUSPENDED,
                step_started=NOW - HOUR,
                work=step_job(JobState.ACTIVE, job={"waiting": "Job job-1 has no Pod now.", "podless": NOW - HOUR}),
            ),
            "PodWaiting",
            id="a quota allows no Pod",
        ),
        pytest.param(
            facts(Mode.REPLACE, RestoreStep.RESTORE, hold=SUSPENDED, work=step_job(JobState.FAILED, result=WRONG_KEY)),
            "WrongKey",
            id="the Job fails",
        ),
        pytest.param(
            facts(Mode.REPLACE, RestoreStep.RESTORE, hold=SUSPENDED, work=step_job(None, made=3)),
            "JobVanished",
            id="the Job vanishes",
        ),
        pytest.param(
            facts(Mode.REPLACE, RestoreStep.START, hold=RUNS_OLD_DATA, system=RESTORED_SYSTEM),
            "HoldLost",
            id="a Lease from an older copy",
        ),
    ],
)
def test_a_recovery_in_place_that_fails_has_replaced_nothing(given: RestoreFacts, reason: str) -> None:
    plan = plan_restore(given)
    assert (plan.phase, plan.verdict.reason) == (Phase.FAILED, reason)
    assert "keeps its existing data" in plan.verdict.message
    assert not has_actions(plan)
    assert plan.finished


@pytest.mark.parametrize(
    ("free_bytes", "step"), [((1 << 30) - 1, RestoreStep.VERIFY), (1 << 30, RestoreStep.BASE_BACKUP)]
)
def test_full_volume_is_detected_before_clients_are_affected(free_bytes: int, step: RestoreStep) -> None:
    succeeded = step_job(JobState.SUCCEEDED, result=replace(OK, least=1 << 30))
    plan = plan_restore(facts(Mode.REPLACE, RestoreStep.VERIFY, hold=RUNS_OLD_DATA, room=free_bytes, work=succeeded))
    assert plan.step is step
    if step is RestoreStep.VERIFY:
        assert (plan.phase, plan.verdict.reason) == (Phase.FAILED, "NoRoom")
        assert "keeps its existing data" in plan.verdict.message
        assert not refuses_clients(plan.steps)
        assert RestoreStep.STOP_APPLICATION not in plan.steps


def test_failed_start_reports_that_the_replaced_data_is_kept() -> None:
    overdue = facts(
        Mode.REPLACE,
        RestoreStep.START,
        hold=DATA_COMMITTED,
        system=RESTORED_SYSTEM,
        step_started=NOW - READY_TIMEOUT - MINUTE,
    )
    plan = plan_restore(overdue)
    assert (plan.phase, plan.verdict.reason) == (Phase.FAILED, "ClusterNotReady")
    assert "replaced data is kept" in plan.verdict.message


def test_in_place_restore_keeps_running_while_large_replicas_are_cloned() -> None:
    unready = replace(TARGET, system=OLD_SYSTEM, ready=False)
    starting = facts(
        Mode.REPLACE,
        RestoreStep.START,
        hold=RUNS_RESTORED_DATA,
        system=RESTORED_SYSTEM,
        step_started=NOW - 3 * HOUR,
        target=unready,
    )
    assert plan_restore(starting).phase is Phase.RUNNING
    assert plan_restore(replace(starting, step_started=NOW - 25 * HOUR)).phase is Phase.FAILED


def test_deletion_after_the_commit_reports_that_the_data_was_replaced() -> None:
    for hold in (DATA_COMMITTED, RUNS_RESTORED_DATA):
        plan = plan_restore(facts(Mode.REPLACE, RestoreStep.START, hold=hold, system=RESTORED_SYSTEM, target=None))
        assert (plan.phase, plan.verdict.reason) == (Phase.FAILED, "TargetDeleted")
        assert "starts on that data" in plan.verdict.message
    before = plan_restore(facts(Mode.REPLACE, RestoreStep.START, hold=SUSPENDED, system=RESTORED_SYSTEM, target=None))
    assert "Nothing was restored" in before.verdict.message


def test_hold_of_another_restore_is_not_taken_over() -> None:
    for hold, fragment in (
        (replace(SUSPENDED, restore="r0"), "has suspended orders"),
        (replace(DATA_COMMITTED, restore="r0"), "is starting on"),
    ):
        plan = plan_restore(facts(Mode.REPLACE, RestoreStep.STOP, hold=hold))
        assert plan.phase == Phase.FAILED
        assert plan.verdict.reason == "AnotherRestore"
        assert not has_actions(plan)
        assert fragment in plan.verdict.message


@pytest.mark.parametrize(
    ("given", "step", "creates"),
    [
        ({}, RestoreStep.BASE_BACKUP, True),
        ({"base": BackupOutcome(phase=Phase.RUNNING), "step_started": NOW - 50 * HOUR}, RestoreStep.BASE_BACKUP, False),
        ({"base": BackupOutcome(phase=Phase.COMPLETE)}, RestoreStep.STOP_APPLICATION, False),
        ({"base": BackupOutcome(phase=Phase.FAILED)}, RestoreStep.STOP_APPLICATION, False),
        ({"skip_safety": True}, RestoreStep.STOP_APPLICATION, False),
    ],
)
def test_clients_are_served_during_the_base_backup(given, step, creates):
    plan = plan_restore(facts(Mode.REPLACE, RestoreStep.BASE_BACKUP, **given))
    assert (plan.phase, plan.step, plan.create_safety) == (Phase.RUNNING, step, creates)
    assert not refuses_clients(plan.steps)
