"""The shared waits for a Job and a Backup, and their use in a writer repair."""

from dataclasses import replace
from datetime import UTC, datetime, timedelta

import pytest

from matriarch.decide.backup.outcome import backup_outcome
from matriarch.decide.backup.record import BackupRecord
from matriarch.decide.jobs import JobFacts, JobState, Result, give_up_message
from matriarch.decide.topology.comparison_run import (
    ComparisonAction,
    ComparisonFacts,
    ComparisonPhase,
    ComparisonState,
    plan_comparison,
)
from matriarch.decide.waits import WaitState, await_backup, await_job

NOW = datetime(2026, 1, 1, tzinfo=UTC)
HOUR = timedelta(hours=1)
ACTIVE, SUCCEEDED, FAILED = (JobFacts(name="job", state=state) for state in JobState)
PODLESS = replace(ACTIVE, podless=NOW - HOUR)
OK = Result(ok=True)
FULL = Result(ok=False, reason="StoreFull")
REPAIR = ComparisonState(type="repair", request="w1", source="w1", phase=ComparisonPhase.RUNNING, started_at=NOW - HOUR)
WRITERS = ComparisonFacts(now=NOW, writers=("w1", "w2"), backup_names=("a", "b"), job_name="job")


@pytest.mark.parametrize(
    ("job", "result", "options", "state", "reason"),
    [
        (None, None, {}, WaitState.ABSENT, ""),
        (ACTIVE, FULL, {"needs_result": True}, WaitState.RUNNING, ""),
        (replace(ACTIVE, pending=HOUR), None, {}, WaitState.NOT_STARTED, "PodWaiting"),
        (PODLESS, None, {}, WaitState.NOT_STARTED, "PodWaiting"),
        (PODLESS, None, {"start_within": None}, WaitState.RUNNING, ""),
        (SUCCEEDED, None, {}, WaitState.SUCCEEDED, ""),
        (SUCCEEDED, None, {"needs_result": True}, WaitState.FAILED, "JobFailed"),
        (SUCCEEDED, FULL, {"needs_result": True}, WaitState.FAILED, "StoreFull"),
        (FAILED, OK, {}, WaitState.FAILED, "JobFailed"),
        (replace(FAILED, out_of_memory=True), FULL, {}, WaitState.FAILED, "OutOfMemory"),
    ],
)
def test_job_states(job, result, options, state, reason):
    awaited = await_job(job, result, "task", NOW, **options)
    assert (awaited.state, awaited.reason) == (state, reason)


@pytest.mark.parametrize(
    ("backup", "state", "repair_phase"),
    [
        (None, WaitState.ABSENT, "Failed"),
        ({}, WaitState.RUNNING, "BackingUp"),
        ({"status": {"phase": "Failed"}}, WaitState.FAILED, "Failed"),
        ({"status": {"phase": "Complete", "physical": {"pages": "suspect"}}}, WaitState.FAILED, "Failed"),
        ({"status": {"phase": "Complete"}}, WaitState.SUCCEEDED, "Running"),
    ],
)
def test_only_a_good_backup_lets_an_operation_continue(backup, state, repair_phase):
    outcome = backup_outcome("a", backup)
    assert await_backup(outcome).state is state
    assert BackupRecord.parse({"metadata": {"name": "a"}, **(backup or {})}).is_good == (state is WaitState.SUCCEEDED)
    plan = plan_comparison(replace(REPAIR, phase=ComparisonPhase.BACKING_UP), replace(WRITERS, backups=(outcome,)))
    assert plan.run.phase == repair_phase


def test_a_long_repair_survives_an_eviction_but_does_not_wait_for_ever():
    run = plan_comparison(REPAIR, replace(WRITERS, job=ACTIVE)).run
    assert plan_comparison(run, replace(WRITERS, job=PODLESS)).run.is_running
    late = plan_comparison(run, replace(WRITERS, job=PODLESS, now=NOW + HOUR))
    assert (late.run.reason, late.action) == ("PodWaiting", ComparisonAction.DELETE_JOB)


@pytest.mark.parametrize(
    ("other_node", "blames_store"),
    [
        ("node(s) didn't match pod affinity rules", True),
        ("node(s) had untolerated taint(s)", True),
        ("Insufficient cpu", False),
    ],
)
def test_a_store_on_another_node_is_named_as_the_cause(other_node, blames_store):
    waiting = f"0/3 nodes are available: 1 {other_node}, 2 node(s) didn't match PersistentVolume's node affinity."
    assert ("local store" in give_up_message(replace(ACTIVE, waiting=waiting), reads_volume=True)) == blames_store
