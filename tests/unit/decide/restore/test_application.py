"""An in-place restore stops the application and closes the connection gate first, and reverses both afterwards."""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta

import pytest

from matriarch.decide.backup.outcome import BackupOutcome
from matriarch.decide.jobs import JobState, Phase
from matriarch.decide.restore.application import refuses_clients
from matriarch.decide.restore.facts import STEPS, ClientAccess, Mode, RestoreFacts, RestoreStep, StepState
from matriarch.decide.restore.plan import plan_restore
from tests.unit.support.restore_world import (
    CLOSED,
    HOUR,
    MINUTE,
    NOW,
    OPEN,
    RUNS_OLD_DATA,
    SHOP,
    STOPPED,
    TARGET,
    facts,
    has_actions,
    states_at_step,
    step_job,
)

IN_PLACE = (Mode.IN_PLACE, Mode.REPLACE)
LATE = NOW - timedelta(minutes=16)
ALL_OPEN = dict.fromkeys(("orders-1", "orders-2", "orders-3"), OPEN)
ALL_CLOSED = dict.fromkeys(ALL_OPEN, CLOSED)
REQUESTED = ClientAccess(requested_by="r1")


@pytest.mark.parametrize("mode", IN_PLACE)
def test_application_is_scaled_to_zero_and_awaited(mode: Mode) -> None:
    assert plan_restore(facts(mode, RestoreStep.STOP_APPLICATION)).step is RestoreStep.CLOSE, "no workload is selected"
    running = plan_restore(
        facts(mode, RestoreStep.STOP_APPLICATION, workloads=(SHOP, replace(SHOP, name="jobs", replicas=0)))
    )
    assert (running.step, running.scale) == (RestoreStep.STOP_APPLICATION, (SHOP,)), "stopped workloads are left alone"
    stopping = plan_restore(facts(mode, RestoreStep.STOP_APPLICATION, workloads=(replace(STOPPED, there=1),)))
    assert (stopping.step, has_actions(stopping)) == (RestoreStep.STOP_APPLICATION, False)
    assert "Deployment shop" in stopping.verdict.message
    assert plan_restore(facts(mode, RestoreStep.STOP_APPLICATION, workloads=(STOPPED,))).step is RestoreStep.CLOSE
    scaled_up = plan_restore(facts(mode, RestoreStep.STOP_APPLICATION, workloads=(replace(STOPPED, replicas=2),)))
    assert scaled_up.scale, "the workload was scaled up meanwhile"


@pytest.mark.parametrize("mode", IN_PLACE)
def test_restore_waits_until_every_responding_instance_refuses_clients(mode: Mode) -> None:
    for access in (
        ALL_OPEN,
        {},
        {**ALL_CLOSED, "orders-3": OPEN},
        {**ALL_CLOSED, "orders-2": ClientAccess(requested_by="r0", closed_by="r0")},
        {**ALL_CLOSED, "orders-2": REQUESTED},
        {"orders-1": CLOSED},
    ):
        plan = plan_restore(facts(mode, RestoreStep.CLOSE, hold=RUNS_OLD_DATA, client_access=access))
        assert (plan.step, plan.verdict.reason, has_actions(plan)) == (RestoreStep.CLOSE, "ClosingDoor", False), access
    for access in (ALL_CLOSED, {"orders-2": CLOSED}, {"orders-1": REQUESTED, "orders-2": CLOSED}):
        plan = plan_restore(facts(mode, RestoreStep.CLOSE, hold=RUNS_OLD_DATA, client_access=access))
        assert plan.step is RestoreStep.SAFETY, "a replica that is being cloned has no gate to close"


def test_closed_gate_is_not_awaited_without_a_safety_backup() -> None:
    assert plan_restore(facts(Mode.REPLACE, RestoreStep.CLOSE, skip_safety=True)).step is RestoreStep.SAFETY


@pytest.mark.parametrize(
    ("snapshot", "reason"),
    [
        (
            facts(Mode.IN_PLACE, RestoreStep.STOP_APPLICATION, workloads=(SHOP,), step_started=LATE),
            "ApplicationDoesNotStop",
        ),
        (
            facts(Mode.IN_PLACE, RestoreStep.CLOSE, hold=RUNS_OLD_DATA, client_access=ALL_OPEN, step_started=LATE),
            "DoorDoesNotClose",
        ),
        (
            facts(Mode.IN_PLACE, RestoreStep.CLOSE, hold=RUNS_OLD_DATA, target=replace(TARGET, uid="t2")),
            "TargetDeleted",
        ),
        (
            facts(
                Mode.IN_PLACE,
                RestoreStep.SAFETY,
                safety=BackupOutcome(phase=Phase.PENDING, waiting="Its Pod has no node."),
                step_started=LATE,
            ),
            "SafetyBackupFailed",
        ),
        (
            facts(
                Mode.IN_PLACE,
                RestoreStep.RESTORE,
                work=step_job(JobState.ACTIVE, job={"waiting": "no node", "pending": HOUR}),
                step_started=LATE,
            ),
            "PodWaiting",
        ),
        (
            facts(
                Mode.IN_PLACE,
                RestoreStep.VERIFY,
                work=step_job(JobState.ACTIVE, job={"waiting": "no Secret", "pending": HOUR}),
            ),
            "PodWaiting",
        ),
        (facts(Mode.IN_PLACE, created=LATE - timedelta(hours=3), selects="app=shop"), "MissingApplication"),
    ],
)
def test_blocked_step_fails_the_restore_without_changes(snapshot: RestoreFacts, reason: str) -> None:
    plan = plan_restore(snapshot)
    assert (plan.phase, plan.verdict.reason, has_actions(plan)) == (Phase.FAILED, reason, False)
    assert plan.finished
    assert not refuses_clients({s: st for s, st in plan.steps.items() if st is not StepState.FAILED}) or plan.phase.over


@pytest.mark.parametrize("mode", IN_PLACE)
def test_pod_evicted_after_hours_gets_time_to_be_rescheduled(mode: Mode) -> None:
    moved = step_job(JobState.ACTIVE, job={"waiting": "no node", "pending": MINUTE})
    between = step_job(JobState.ACTIVE, job={"waiting": "It has no Pod now."}, began=True)
    hold = replace(RUNS_OLD_DATA, restore="r1") if mode is Mode.REPLACE else RUNS_OLD_DATA
    for active in (moved, between):
        snapshot = facts(mode, RestoreStep.RESTORE, hold=hold, work=active, step_started=LATE)
        assert plan_restore(snapshot).phase is Phase.RUNNING
    safety = BackupOutcome(phase=Phase.RUNNING, waiting="Its Pod has no node.", progress_at=NOW - MINUTE)
    snapshot = facts(mode, RestoreStep.SAFETY, safety=safety, step_started=LATE)
    assert plan_restore(snapshot).phase is Phase.RUNNING
    assert plan_restore(replace(snapshot, safety=replace(safety, progress_at=NOW - HOUR))).phase is Phase.FAILED


def test_selector_without_matches_is_reported_before_any_action() -> None:
    plan = plan_restore(facts(Mode.IN_PLACE, selects="app=shop"))
    assert (plan.phase, plan.verdict.reason, has_actions(plan)) == (Phase.PENDING, "MissingApplication", False)
    assert "app=shop" in plan.verdict.message
    assert plan_restore(facts(Mode.IN_PLACE, selects="app=shop", workloads=(SHOP,))).step is RestoreStep.VERIFY


@pytest.mark.parametrize("mode", IN_PLACE)
def test_gate_reopens_and_the_application_restarts(mode: Mode) -> None:
    for access in (
        ALL_CLOSED,
        {"orders-2": ClientAccess()},
        {"orders-2": ClientAccess(requested_by="r1", lets_in=True)},
        {"orders-1": OPEN},
    ):
        waiting = plan_restore(facts(mode, RestoreStep.OPEN, hold=RUNS_OLD_DATA, client_access=access))
        assert (waiting.step, has_actions(waiting)) == (RestoreStep.OPEN, False)
    opened = plan_restore(
        facts(mode, RestoreStep.OPEN, hold=RUNS_OLD_DATA, client_access=ALL_OPEN, workloads=(STOPPED,))
    )
    assert opened.step is RestoreStep.START_APPLICATION
    silent = plan_restore(facts(mode, RestoreStep.OPEN, hold=RUNS_OLD_DATA, step_started=LATE))
    assert silent.step is RestoreStep.START_APPLICATION, (
        "the data is restored, so the application need not wait for the agents"
    )
    assert plan_restore(facts(mode, RestoreStep.START_APPLICATION, hold=RUNS_OLD_DATA, workloads=(STOPPED,))).start
    stopped_by_other = replace(STOPPED, stopped_by="r0")
    finished = plan_restore(
        facts(mode, RestoreStep.START_APPLICATION, hold=RUNS_OLD_DATA, workloads=(stopped_by_other, SHOP))
    )
    assert finished.phase is Phase.COMPLETE


@pytest.mark.parametrize("mode", IN_PLACE)
@pytest.mark.parametrize("is_emptying", [True, False])
def test_restore_reports_a_cache_that_was_not_emptied_in_time(mode: Mode, *, is_emptying: bool) -> None:
    overdue = facts(mode, RestoreStep.START_APPLICATION, hold=RUNS_OLD_DATA, step_started=LATE, has_cache=True)
    plan = plan_restore(replace(overdue, is_emptying_cache=is_emptying))
    assert plan.phase is Phase.COMPLETE
    assert ("orders-cache" in plan.verdict.message) is is_emptying


@pytest.mark.parametrize("mode", [Mode.TABLES, Mode.UNDO])
@pytest.mark.parametrize("has_cache", [True, False])
def test_restore_beside_clients_reports_that_the_cache_may_be_stale(mode: Mode, *, has_cache: bool) -> None:
    finished = facts(mode, steps=dict.fromkeys(STEPS[mode], StepState.DONE), has_cache=has_cache)
    assert ("orders-cache" in plan_restore(finished).verdict.message) is has_cache


@pytest.mark.parametrize("mode", list(Mode))
def test_clients_are_kept_out_from_before_the_safety_backup_until_the_data_is_replaced(mode: Mode) -> None:
    closed_steps = {step for step in STEPS[mode] if refuses_clients(states_at_step(mode, step))}
    steps = STEPS[mode]
    if mode.in_place:
        assert closed_steps == set(steps[steps.index(RestoreStep.CLOSE) : steps.index(RestoreStep.OPEN)])
        assert RestoreStep.SAFETY in closed_steps
        assert RestoreStep.RESTORE in closed_steps
    else:
        assert closed_steps == set()
    assert not refuses_clients({})
