"""Scheduling, outcome and reporting of restore drills, including runs in which the controller crashes."""

from __future__ import annotations

from dataclasses import replace
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from matriarch.controller.backup import objectives
from matriarch.controller.backup.context import BackupContext, gather
from matriarch.controller.metrics.registry import METRICS
from matriarch.controller.queue import Key
from matriarch.controller.schedule.drill_status import MAX_RECORDS, drill_gauges, drill_status
from matriarch.controller.schedule.reconcile import reconcile_schedule
from matriarch.decide.cron import ScheduledTimes
from matriarch.decide.jobs import JobFacts, JobState, Result
from matriarch.decide.restore.drill import (
    JOB_CREATION_TIMEOUT,
    ActiveDrill,
    DrillCandidate,
    DrillFacts,
    DrillPlan,
    FinishedDrill,
    LastDrill,
    plan_drill,
)
from matriarch.decide.verdict import Readiness, Verdict
from tests.unit.support.backups_namespace import SYSTEM, Namespace, backup, cluster, schedule

DAY = timedelta(days=1)
HOUR = timedelta(hours=1)
MINUTE = timedelta(minutes=1)
DUE = datetime(2026, 3, 10, 5, tzinfo=UTC)
"""A morning on which a daily drill is due."""
SINCE = DUE - 3 * DAY
GOOD = DrillCandidate(name="nightly-1", finished=DUE - 3 * HOUR)
ACTIVE = ActiveDrill(backup="nightly-1", started=DUE, scheduled=DUE, seen=True)
PASSED = LastDrill(passed=True, backup="nightly-1", reason="Passed", message="Came back in 12 s.")
FAILED = LastDrill(passed=False, backup="nightly-1", reason="ObjectCorrupt", message="The object x is damaged.")


def daily(now: datetime) -> ScheduledTimes:
    last = now.replace(hour=5, minute=0, second=0, microsecond=0)
    last = last if last <= now else last - DAY
    return ScheduledTimes(last=last, next=last + DAY)


def facts(now: datetime, **overrides: Any) -> DrillFacts:
    base: dict[str, Any] = {
        "now": now,
        "asked": True,
        "refusal": None,
        "fires": daily(now),
        "suspended": False,
        "since": SINCE,
        "resumed": None,
        "last_run": None,
        "request": None,
        "handled": None,
        "newest": GOOD,
    }
    return DrillFacts(**{**base, **overrides})


def job(state: JobState, reason: str = "") -> JobFacts:
    return JobFacts(name="orders-drill-1", state=state, reason=reason)


@pytest.mark.parametrize(
    ("drill_facts", "scheduled"),
    [
        pytest.param(facts(DUE), DUE, id="on the second"),
        pytest.param(facts(DUE - timedelta(seconds=1), last_run=DUE - DAY), None, id="a second early"),
        pytest.param(facts(DUE + MINUTE, last_run=DUE), None, id="done"),
        pytest.param(facts(DUE + 11 * HOUR, last_run=DUE - DAY), DUE, id="eleven hours late"),
        pytest.param(facts(DUE + 13 * HOUR, last_run=DUE - DAY), None, id="nearer to the next"),
        pytest.param(facts(DUE + HOUR, last_run=DUE - 9 * DAY), DUE, id="controller down for nine days: one drill"),
        pytest.param(facts(DUE + HOUR, suspended=True), None, id="suspended"),
        pytest.param(facts(DUE + HOUR, resumed=DUE + MINUTE), None, id="missed while suspended"),
        pytest.param(facts(DUE + HOUR, since=None), None, id="just enabled"),
        pytest.param(facts(DUE + HOUR, since=DUE + MINUTE), None, id="enabled after the scheduled time"),
        pytest.param(facts(DUE + HOUR, last_run=DUE + 40 * DAY), DUE, id="last run in the future"),
        pytest.param(facts(DUE, asked=False), None, id="not configured"),
        pytest.param(facts(DUE, refusal="The cron line is odd."), None, id="invalid cron expression"),
        pytest.param(facts(DUE, fires=ScheduledTimes(last=None, next=None)), None, id="cron expression never fires"),
        pytest.param(facts(DUE, active=replace(ACTIVE, seen=False)), None, id="drill already running"),
    ],
)
def test_drill_starts_only_when_due(drill_facts: DrillFacts, scheduled: datetime | None) -> None:
    plan = plan_drill(drill_facts)
    assert (plan.begin.scheduled if plan.begin else None) == scheduled
    assert plan.ended is None
    assert not plan.make_job or drill_facts.active, "a Job was created before its drill was recorded"


def test_manual_drill_runs_once_per_request_with_or_without_a_schedule() -> None:
    plan = plan_drill(facts(DUE - HOUR, last_run=DUE - DAY, request="a", asked=False, since=None))
    assert plan.begin is not None
    assert (plan.begin.backup, plan.begin.scheduled, plan.handled) == ("nightly-1", None, "a")
    assert plan.since is None
    assert plan_drill(facts(DUE - HOUR, last_run=DUE - DAY, request="a", handled="a")).begin is None
    second_request = plan_drill(facts(DUE - HOUR, last_run=DUE - DAY, request="b", handled="a"))
    assert second_request.begin is not None
    assert second_request.handled == "b"
    while_running = plan_drill(facts(DUE, active=ACTIVE, request="b", handled="a", job=job(JobState.ACTIVE)))
    assert while_running.begin is None
    assert while_running.handled == "a", "a pending request must not be marked as handled"
    both = plan_drill(facts(DUE, request="b"))
    assert both.begin is not None
    assert (both.last_run, both.handled) == (DUE, "b"), "one drill must serve the schedule and the request"


def test_drill_without_its_prerequisites_fails_immediately() -> None:
    plan = plan_drill(facts(DUE, newest=None))
    assert plan.begin is None
    assert plan.ended is not None
    assert (plan.ended.passed, plan.ended.reason, plan.last_run) == (False, "NoBackup", DUE)
    assert plan.restorable is not None
    assert (plan.restorable.status, plan.restorable.reason) == ("False", "NoBackup")
    lost = Verdict(Readiness.STALLED, "MissingSecret", "There is no Secret orders-backup-key.")
    plan = plan_drill(facts(DUE, blocked=lost))
    assert plan.ended is not None
    assert (plan.ended.reason, plan.ended.message) == ("MissingSecret", lost.message)


@pytest.mark.parametrize(
    ("overrides", "passed", "reason"),
    [
        pytest.param({"job": job(JobState.ACTIVE)}, None, "", id="running"),
        pytest.param({"job": job(JobState.SUCCEEDED), "result": Result(ok=True, message="m")}, True, "Passed", id="ok"),
        pytest.param({"job": job(JobState.SUCCEEDED)}, False, "NoResult", id="no result"),
        pytest.param(
            {"job": job(JobState.FAILED, "PodFailurePolicy"), "result": Result(ok=False, reason="WalMissing")},
            False,
            "WalMissing",
            id="reason from the result",
        ),
        pytest.param(
            {"job": job(JobState.FAILED, "DeadlineExceeded"), "result": Result(ok=False, reason="Cancelled")},
            False,
            "TimedOut",
            id="timed out",
        ),
        pytest.param({"job": job(JobState.FAILED, "BackoffLimitExceeded")}, False, "JobFailed", id="evicted"),
        pytest.param(
            {"job": job(JobState.FAILED, "BackoffLimitExceeded"), "result": Result(ok=True, message="m")},
            False,
            "JobFailed",
            id="successful result from a failed Job",
        ),
        pytest.param(
            {"job": replace(job(JobState.FAILED), out_of_memory=True), "result": Result(ok=False, reason="DumpFailed")},
            False,
            "OutOfMemory",
            id="out of memory",
        ),
        pytest.param({"job": None}, False, "JobVanished", id="Job deleted"),
    ],
)
def test_job_state_and_result_determine_the_outcome(
    overrides: dict[str, Any], passed: bool | None, reason: str
) -> None:
    plan = plan_drill(facts(DUE + MINUTE, last_run=DUE, active=ACTIVE, **overrides))
    assert (plan.ended.passed if plan.ended else None) == passed
    assert not plan.make_job
    if plan.ended is not None:
        assert (plan.ended.reason, plan.ended.backup, plan.ended.scheduled) == (reason, "nightly-1", DUE)


def test_unseen_job_is_recreated_until_a_timeout() -> None:
    unseen = replace(ACTIVE, seen=False)
    plan = plan_drill(facts(DUE + MINUTE, last_run=DUE, active=unseen))
    assert plan.make_job
    assert not plan.job_seen
    plan = plan_drill(facts(DUE + MINUTE, last_run=DUE, active=unseen, job=job(JobState.ACTIVE)))
    assert not plan.make_job
    assert plan.job_seen
    plan = plan_drill(facts(DUE + JOB_CREATION_TIMEOUT + MINUTE, last_run=DUE, active=unseen))
    assert plan.ended is not None
    assert (plan.make_job, plan.ended.reason) == (False, "JobRefused")


@pytest.mark.parametrize(
    ("overrides", "status", "reason"),
    [
        pytest.param({"last": PASSED}, "True", "DrillPassed", id="passed"),
        pytest.param({"last": FAILED}, "False", "ObjectCorrupt", id="failed"),
        pytest.param(
            {"last": PASSED, "last_run": DUE - DAY, "now": DUE + 13 * HOUR}, "Unknown", "DrillOverdue", id="missed"
        ),
        pytest.param(
            {"last": FAILED, "last_run": DUE - DAY, "now": DUE + 13 * HOUR},
            "False",
            "ObjectCorrupt",
            id="a failure is not hidden by a missed one",
        ),
        pytest.param({}, "Unknown", "NotDrilled", id="not yet"),
        pytest.param({"active": ACTIVE, "job": job(JobState.ACTIVE)}, "Unknown", "Drilling", id="first drill running"),
        pytest.param(
            {"active": ACTIVE, "job": job(JobState.ACTIVE), "last": PASSED},
            "True",
            "DrillPassed",
            id="second drill running",
        ),
        pytest.param({"refusal": "It is odd.", "last": PASSED}, "Unknown", "InvalidSchedule", id="invalid cron"),
        pytest.param(
            {"suspended": True, "last": PASSED, "last_run": DUE - DAY, "now": DUE + 13 * HOUR},
            "True",
            "DrillPassed",
            id="suspended is not overdue",
        ),
        pytest.param({"asked": False, "last": PASSED}, "True", "DrillPassed", id="manual"),
    ],
)
def test_restorable_condition_reflects_the_last_drill(overrides: dict[str, Any], status: str, reason: str) -> None:
    overrides = {"last_run": DUE, **overrides}
    plan = plan_drill(facts(overrides.pop("now", DUE + MINUTE), **overrides))
    assert plan.restorable is not None
    assert (plan.restorable.status, plan.restorable.reason) == (status, reason)
    assert plan.overdue == (
        reason == "DrillOverdue" or (overrides.get("last") is FAILED and overrides["last_run"] < DUE)
    )


def test_plan_is_empty_without_configured_drills() -> None:
    plan = plan_drill(facts(DUE, asked=False, since=None, fires=ScheduledTimes(last=None, next=None)))
    assert plan == DrillPlan()


def test_finished_drill_updates_the_condition_immediately() -> None:
    overrides = {
        "active": ACTIVE,
        "last_run": DUE,
        "job": job(JobState.SUCCEEDED),
        "result": Result(ok=True, message="m"),
    }
    plan = plan_drill(facts(DUE + MINUTE, last=FAILED, **overrides))
    assert plan.restorable is not None
    assert plan.restorable.status == "True"


@given(st.lists(st.tuples(st.integers(1, 40 * 60), st.booleans(), st.booleans()), max_size=60), st.booleans())
def test_drills_never_overlap_or_repeat_a_scheduled_time(steps: list[tuple[int, bool, bool]], good: bool) -> None:
    """A step is (elapsed minutes, controller crashes before creating the Job, Job has finished)."""
    now = SINCE
    state = facts(SINCE, newest=GOOD if good else None)
    jobs: list[datetime | None] = []
    times: list[datetime] = []
    for minutes, crashes, job_finished in steps:
        now += timedelta(minutes=minutes)
        found = (
            job(JobState.SUCCEEDED if job_finished else JobState.ACTIVE) if state.active and state.active.seen else None
        )
        result = Result(ok=True, message="m") if job_finished else None
        state = replace(state, now=now, fires=daily(now), job=found, result=result)
        plan = plan_drill(state)
        assert plan.requeue is not None
        assert plan.requeue > timedelta(0), "a zero requeue would cause a busy loop"
        if plan.begin is not None:
            assert state.active is None, "two drills are running"
            assert plan.begin.scheduled is not None
            times.append(plan.begin.scheduled)
        if plan.ended is not None and plan.begin is None and not good:
            assert plan.ended.scheduled is not None
            times.append(plan.ended.scheduled)
        active = state.active if plan.ended is None else None
        if plan.make_job and active is not None and not crashes:
            jobs.append(active.scheduled)
            active = replace(active, seen=True)
        if plan.begin is not None:
            active = ActiveDrill(backup="nightly-1", started=now, scheduled=plan.begin.scheduled, seen=False)
        state = replace(state, active=active, last_run=plan.last_run, since=plan.since, job=None)
    assert len(set(times)) == len(times), "two drills for one scheduled time"
    assert len(set(jobs)) == len(jobs), "two Jobs for one drill"
    assert times == sorted(times)


def test_the_newest_drill_that_passed_is_remembered_through_any_number_of_failures() -> None:
    """Retention keeps its backup, and the metric of the last success is read from it."""
    context = BackupContext(
        namespace="prod",
        name="orders",
        now=DUE,
        cluster_object=None,
        cluster=None,
        defaults=None,
        backups=(),
        restores=(),
        schedules=(),
        proven=(),
    )
    schedule: dict[str, Any] = {
        "apiVersion": "matriarch.dev/v1alpha1",
        "kind": "BackupSchedule",
        "metadata": {"name": "nightly", "namespace": "prod"},
        "spec": {"cluster": "orders", "cron": "0 1 * * *"},
        "status": {},
    }
    for n in range(2 * MAX_RECORDS + 2):
        ended = FinishedDrill(passed=n < 2, backup=f"b{n}", reason="x", message="", started=DUE, scheduled=None)
        backup = {"status": {"id": f"id{n}"}}
        schedule["status"] |= drill_status(schedule, DrillPlan(ended=ended), context, None, backup)
        if n:
            drills = schedule["status"]["drills"]
            assert len(drills) <= MAX_RECORDS
            assert next(d["backupId"] for d in drills if d["result"] == "Passed") == "id1"
            assert "matriarch_drill_last_success_timestamp_seconds" in drill_gauges(
                schedule["status"], asked=True, overdue=False
            )


def test_a_damaged_backup_is_remembered_through_any_number_of_drills_that_could_not_run() -> None:
    context = BackupContext(
        namespace="prod",
        name="orders",
        now=DUE,
        cluster_object=None,
        cluster=None,
        defaults=None,
        backups=(),
        restores=(),
        schedules=(),
        proven=(),
    )
    found = schedule(drill={"cron": "0 5 * * *"})
    for reason in ("Passed", "EmptyBackup", *["TimedOut"] * 2 * MAX_RECORDS):
        ended = FinishedDrill(
            passed=reason == "Passed", backup="b", reason=reason, message="", started=DUE, scheduled=DUE
        )
        found["status"] |= drill_status(found, DrillPlan(ended=ended), context, None, None)
    assert [d["reason"] for d in found["status"]["drills"]] == ["TimedOut"] * (MAX_RECORDS - 2) + [
        "EmptyBackup",
        "Passed",
    ]


@pytest.mark.parametrize(
    ("asked", "planned", "reported"), [(True, True, True), (False, True, False), (False, False, True)]
)
async def test_disabling_drills_clears_a_scheduled_failure_but_not_a_manual_one(
    monkeypatch: pytest.MonkeyPatch, asked: bool, planned: bool, reported: bool
) -> None:
    monkeypatch.setattr(METRICS, "schedules", {})
    at = "2026-03-01T05:00:00Z"
    last = {"result": "Failed", "reason": "WalMissing", "message": "", "startedAt": at, "finishedAt": at}
    last |= {"scheduledFor": at} if planned else {}
    drilled = schedule(suspend=True, **({"drill": {"cron": "0 5 * * *"}} if asked else {}))
    drilled["status"] = {"lastDrill": last, "drills": [last]}
    with_objectives = cluster()
    with_objectives["spec"]["objectives"] = {"rto": "1h"}
    namespace = Namespace(with_objectives, drilled)
    await reconcile_schedule(Key("BackupSchedule", "prod", "nightly"), namespace.env())
    status = namespace.found["BackupSchedule", "nightly"]["status"]
    assert status["lastDrill"] == last
    assert ("Restorable" in {c["type"] for c in status["conditions"]}) == reported
    assert ("matriarch_drill_failed" in METRICS.schedules["prod", "orders", "nightly"]) == reported
    (met,) = objectives.evaluate_objectives(await gather("prod", "orders", namespace.env())).conditions
    assert met.reason == ("DrillFailed" if reported else "NotDrilled")


@pytest.mark.parametrize(
    ("system", "archived_to", "lag_seconds"), [(SYSTEM, "0/5000000", 7), ("7000000000000000000", None, None)]
)
async def test_current_archive_position_is_not_applied_to_a_backup_of_replaced_data(
    system: str, archived_to: str | None, lag_seconds: int | None
) -> None:
    physical = backup(1, folder=f"prod/orders-{system}")
    archiving = cluster(walArchive={"store": "near"})
    physical["spec"]["method"] = "physical"
    archiving["status"] |= {
        "walArchive": {"lastLsn": "0/5000000", "pending": 1, "oldestPendingSeconds": 7},
        "conditions": [
            {"type": "ArchivingWal", "status": "True", "reason": "x", "lastTransitionTime": "2026-03-01T02:00:00Z"}
        ],
    }
    with_request = schedule(suspend=True, method="physical")
    with_request["metadata"]["annotations"] = {"matriarch.dev/drill": "1"}
    with_request["status"]["retention"] = {"after": physical["metadata"]["uid"], "finishedAt": "2026-03-10T02:00:00Z"}
    credentials = {"ACCESS_KEY_ID": "YQ==", "SECRET_ACCESS_KEY": "YQ=="}
    namespace = Namespace(
        archiving, with_request, physical, {"kind": "Secret", "metadata": {"name": "s3"}, "data": credentials}
    )
    for _ in range(2):  # the first reconcile records the drill, and the second creates its Job
        await reconcile_schedule(Key("BackupSchedule", "prod", "nightly"), namespace.env())
    task = namespace.task().drill
    assert task is not None
    assert (task.archive, task.archived_to) == (True, archived_to)
    active = namespace.found["BackupSchedule", "nightly"]["status"]["drill"]["active"]
    assert active.get("archiveBehindSeconds") == lag_seconds
