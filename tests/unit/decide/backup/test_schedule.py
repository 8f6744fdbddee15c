"""When a schedule creates a backup, which records it prunes, and how it catches up after controller downtime."""

from __future__ import annotations

from dataclasses import replace
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from matriarch.decide.backup.schedule import RetentionRun, Run, RunPhase, ScheduleFacts, plan_schedule, run_name
from matriarch.decide.cron import ScheduledTimes
from matriarch.decide.verdict import Readiness

CREATED = datetime(2026, 3, 1, 12, tzinfo=UTC)
DAY = timedelta(days=1)
HOUR = timedelta(hours=1)
MINUTE = timedelta(minutes=1)
DUE = datetime(2026, 3, 10, 2, tzinfo=UTC)
"""A night on which a daily schedule is due."""


def daily(now: datetime) -> ScheduledTimes:
    """Return the previous and the next time of a schedule that runs at 02:00."""
    last = now.replace(hour=2, minute=0, second=0, microsecond=0)
    last = last if last <= now else last - DAY
    return ScheduledTimes(last=last, next=last + DAY)


def facts(now: datetime, **overrides: Any) -> ScheduleFacts:
    defaults: dict[str, Any] = {
        "name": "nightly",
        "cluster": "orders",
        "missing": None,
        "created": CREATED,
        "now": now,
        "refusal": None,
        "fires": daily(now),
        "since": None,
        "suspended": False,
        "resumed": None,
        "last_run": None,
        "runs": (),
        "catch_up": None,
        "overlap": False,
        "keep_complete": 7,
        "keep_failed": 3,
        "retention_run": None,
    }
    return ScheduleFacts(**{**defaults, **overrides})


def run(scheduled: datetime, phase: RunPhase = RunPhase.COMPLETE, **fields: Any) -> Run:
    """Return the record of a scheduled Backup, which takes five minutes unless it is still active."""
    finished = None if phase is RunPhase.ACTIVE else scheduled + 5 * MINUTE
    name = run_name("nightly", scheduled)
    return Run(name=name, uid=f"uid-{name}", scheduled=scheduled, phase=phase, finished=finished, **fields)


def test_a_run_is_named_by_its_time() -> None:
    assert run_name("nightly", DUE) == "nightly-20260310020000"


@pytest.mark.parametrize(
    ("given", "expected"),
    [
        pytest.param(facts(DUE), DUE, id="on the second"),
        pytest.param(facts(DUE - timedelta(seconds=1), last_run=DUE - DAY), None, id="a second early"),
        pytest.param(facts(DUE + MINUTE, last_run=DUE), None, id="done by status"),
        pytest.param(facts(DUE + MINUTE, runs=(run(DUE, RunPhase.ACTIVE),)), None, id="done, status lost"),
        pytest.param(facts(DUE + MINUTE, runs=(run(DUE - DAY),)), DUE, id="the next after one"),
        pytest.param(facts(DUE + 11 * HOUR, runs=(run(DUE - DAY),)), DUE, id="eleven hours late"),
        pytest.param(facts(DUE + 13 * HOUR, runs=(run(DUE - DAY),)), None, id="nearer to the next than to the missed"),
        pytest.param(facts(DUE + HOUR, last_run=DUE - 9 * DAY), DUE, id="controller down for nine days: one run"),
        pytest.param(facts(DUE + HOUR, catch_up=30 * MINUTE), None, id="later than its deadline"),
        pytest.param(facts(DUE + HOUR, catch_up=DAY), DUE, id="within its deadline"),
        pytest.param(facts(DUE + HOUR, since=DUE + MINUTE), None, id="due before the cron expression was set"),
        pytest.param(facts(DUE, since=DUE + 400 * DAY), DUE, id="cron expression set under a fast clock"),
        pytest.param(facts(DUE, suspended=True), None, id="suspended"),
        pytest.param(facts(DUE + HOUR, resumed=DUE + MINUTE), None, id="missed while suspended"),
        pytest.param(facts(DUE + DAY, resumed=DUE + MINUTE), DUE + DAY, id="the first after being suspended"),
        pytest.param(facts(CREATED + HOUR), None, id="due before the schedule existed"),
        pytest.param(facts(DUE, runs=(run(DUE - DAY, RunPhase.ACTIVE),)), None, id="previous run is active"),
        pytest.param(facts(DUE, overlap=True, runs=(run(DUE - DAY, RunPhase.ACTIVE),)), DUE, id="overlap is allowed"),
        pytest.param(facts(DUE, last_run=DUE + 400 * DAY), DUE, id="a clock that was a year ahead"),
        pytest.param(facts(DUE, refusal="The cron line cannot be read."), None, id="unreadable"),
        pytest.param(facts(DUE, fires=ScheduledTimes(last=None, next=None)), None, id="never fires"),
    ],
)
def test_backup_is_created_only_when_due(given: ScheduleFacts, expected: datetime | None) -> None:
    assert plan_schedule(given).create == expected


def test_minutely_schedule_runs_only_the_latest_time_after_downtime() -> None:
    now = DUE + 5 * HOUR + timedelta(seconds=59)
    fires = ScheduledTimes(last=now.replace(second=0), next=now.replace(second=0) + MINUTE)
    plan = plan_schedule(facts(now, fires=fires, last_run=DUE))
    assert plan.create == now.replace(second=0)


@pytest.mark.parametrize(
    ("given", "readiness", "reason"),
    [
        (facts(DUE), Readiness.READY, "Scheduled"),
        (facts(DUE, suspended=True), Readiness.READY, "Suspended"),
        (facts(DUE, refusal="The cron line cannot be read."), Readiness.STALLED, "InvalidSchedule"),
        (facts(DUE, fires=ScheduledTimes(last=None, next=None)), Readiness.STALLED, "NeverFires"),
        (facts(DUE, runs=(run(DUE - DAY, RunPhase.FAILED),)), Readiness.READY, "LastBackupFailed"),
        (facts(DUE, runs=(run(DUE - DAY, RunPhase.FAILED), run(DUE))), Readiness.READY, "Scheduled"),
        (facts(DUE, missing=4 * MINUTE), Readiness.WORKING, "MissingCluster"),
        (facts(DUE, missing=5 * MINUTE), Readiness.STALLED, "MissingCluster"),
        (facts(DUE, missing=DAY, suspended=True), Readiness.READY, "Suspended"),
        (facts(DUE, missing=MINUTE, refusal="The cron line cannot be read."), Readiness.STALLED, "InvalidSchedule"),
    ],
)
def test_schedule_readiness_and_reason(given: ScheduleFacts, readiness: Readiness, reason: str) -> None:
    verdict = plan_schedule(given).verdict
    assert (verdict.readiness, verdict.reason) == (readiness, reason)
    assert verdict.message.endswith(".")


def test_schedule_without_its_cluster_creates_no_backup_and_retries() -> None:
    plan = plan_schedule(facts(DUE, missing=DAY))
    assert plan.create is None
    assert plan.requeue == MINUTE
    assert plan_schedule(facts(DUE + 2 * MINUTE, last_run=plan.last_run)).create == DUE


def test_schedule_requeues_for_the_next_run() -> None:
    plan = plan_schedule(facts(DUE - 90 * MINUTE, last_run=DUE - DAY))
    assert plan.next_run == DUE
    assert plan.requeue == 90 * MINUTE


# Records


def test_the_newest_failure_stays_until_there_is_a_newer_run() -> None:
    """Conditions and alerts depend on it, even if no failure history is kept."""
    runs = (run(DUE - 2 * DAY), run(DUE - DAY, RunPhase.FAILED))
    assert plan_schedule(facts(DUE + HOUR, runs=runs, keep_failed=0)).prune == ()
    assert plan_schedule(facts(DUE + HOUR, runs=(*runs, run(DUE)), keep_failed=0)).prune == (runs[1].name,)


def test_history_keeps_the_newest_of_each_kind() -> None:
    complete = [run(DUE - age * DAY) for age in range(9)]
    failed = [run(DUE - age * DAY + HOUR, RunPhase.FAILED) for age in range(5)]
    plan = plan_schedule(facts(DUE + HOUR * 2, runs=(*complete, *failed), keep_complete=7, keep_failed=3))
    assert plan.prune == (complete[8].name, complete[7].name, failed[4].name, failed[3].name)


def test_record_is_pruned_after_retention_deletes_its_backup() -> None:
    runs = (run(DUE - 2 * DAY, backup_id="a"), run(DUE - DAY, backup_id="b"), run(DUE, backup_id="c"))
    finished_run = RetentionRun(after=runs[-1].uid, state="done", deleted=("a", "c"))
    assert plan_schedule(facts(DUE + HOUR, runs=runs, retention_run=finished_run)).prune == (runs[0].name,)


# Retention

COMPLETE = RunPhase.COMPLETE
FAILED = RunPhase.FAILED
ACTIVE = RunPhase.ACTIVE


@pytest.mark.parametrize(
    ("phases", "last_retention", "expected"),
    [
        pytest.param((COMPLETE,), None, True, id="after the first success"),
        pytest.param((COMPLETE, FAILED), None, False, id="not after a failure"),
        pytest.param((FAILED, COMPLETE), None, True, id="after the success that follows"),
        pytest.param((COMPLETE, ACTIVE), None, True, id="beside a running backup"),
        pytest.param((ACTIVE,), None, False, id="not before a run has finished"),
        pytest.param((), None, False, id="without runs"),
        pytest.param((COMPLETE,), ("this", "done"), False, id="once"),
        pytest.param((COMPLETE,), ("this", "failed"), False, id="a failed one waits for the next success"),
        pytest.param((COMPLETE,), ("other", "done"), True, id="for each success"),
        pytest.param((COMPLETE,), ("other", "active"), False, id="one at a time"),
    ],
)
def test_retention_runs_once_after_each_successful_backup(
    phases: tuple[RunPhase, ...], last_retention: tuple[str, str] | None, expected: bool
) -> None:
    """`last_retention` says which backup the last retention run followed ("this" is the newest), and its state."""
    runs = tuple(run(DUE - (len(phases) - i) * DAY, phase) for i, phase in enumerate(phases))
    finished_runs = [r for r in runs if r.phase is not ACTIVE]
    retention_run = None
    if last_retention:
        followed, state = last_retention
        retention_run = RetentionRun(after=finished_runs[-1].uid if followed == "this" else "another", state=state)

    plan = plan_schedule(facts(DUE + HOUR, runs=runs, retention_run=retention_run))
    assert plan.retention_after == (finished_runs[-1].uid if expected else None)
    held = plan_schedule(facts(DUE + HOUR, runs=runs, retention_run=retention_run, suspended=True))
    assert held.retention_after is None, "a suspended schedule must keep its backups"


def test_newest_proven_record_is_kept_outside_the_history_limit() -> None:
    """Retention needs the record to know which backup a restore has proven."""
    older = run(DUE - 9 * DAY, proven=True)
    proven = run(DUE - 8 * DAY, proven=True)
    runs = (older, proven, *(run(DUE - n * DAY) for n in range(7, -1, -1)))
    assert plan_schedule(facts(DUE + HOUR, runs=runs, keep_complete=7)).prune == (older.name, runs[2].name)


def test_pinned_record_is_kept_outside_the_history_limit() -> None:
    pinned = run(DUE - 9 * DAY, pinned=True)
    runs = (pinned, *(run(DUE - n * DAY) for n in range(8, -1, -1)))
    plan = plan_schedule(facts(DUE + HOUR, runs=runs, keep_complete=7))
    assert plan.prune == (runs[1].name, runs[2].name)


def test_pinned_suspect_record_is_kept_outside_the_history_limit() -> None:
    pinned = run(DUE - 9 * DAY, RunPhase.FAILED, pinned=True)
    runs = (pinned, *(run(DUE - n * DAY, RunPhase.FAILED) for n in range(3, -1, -1)))
    assert plan_schedule(facts(DUE + HOUR, runs=runs, keep_failed=3)).prune == (runs[1].name,)


# Interruptions


@given(
    # For each reconcile: the minutes since the previous one, and how much of its plan is carried out.
    st.lists(st.tuples(st.integers(1, 60 * 40), st.sampled_from(["all", "no status", "nothing"])), max_size=40),
    st.integers(1, 60 * 4),  # the minutes that a backup takes
)
def test_interruptions_cause_no_duplicate_or_stale_run(reconciles: list[tuple[int, str]], duration: int) -> None:
    """The controller reconciles irregularly, and crashes before creating a Backup or before writing the status."""
    now = CREATED
    runs: dict[str, Run] = {}
    last_run: datetime | None = None
    for minutes, carried_out in reconciles:
        now += minutes * MINUTE
        for name, existing in runs.items():
            if existing.phase is RunPhase.ACTIVE and now - existing.scheduled > duration * MINUTE:
                runs[name] = replace(existing, phase=RunPhase.COMPLETE, finished=now)
        plan = plan_schedule(facts(now, runs=tuple(runs.values()), last_run=last_run))
        if plan.create is not None and carried_out != "nothing":
            name = run_name("nightly", plan.create)
            assert name not in runs, "a scheduled time ran twice"
            assert now - plan.create <= DAY / 2
            assert not any(r.phase is RunPhase.ACTIVE for r in runs.values())
            runs[name] = run(plan.create, RunPhase.ACTIVE)
        if carried_out == "all":
            last_run = plan.last_run


@given(
    st.lists(st.tuples(st.integers(0, 60), st.sampled_from(list(RunPhase))), max_size=30),
    st.integers(1, 5),
    st.integers(0, 5),
    st.integers(0, 60),
)
def test_newest_complete_record_and_active_runs_are_never_pruned(
    days: list[tuple[int, RunPhase]], keep_complete: int, keep_failed: int, deleted: int
) -> None:
    runs = tuple(run(DUE - day * DAY, phase, backup_id=str(day)) for day, phase in dict(days).items())
    finished_run = RetentionRun(after="x", state="done", deleted=tuple(str(day) for day in range(deleted)))
    plan = plan_schedule(
        facts(DUE + HOUR, runs=runs, keep_complete=keep_complete, keep_failed=keep_failed, retention_run=finished_run)
    )

    pruned = [r for r in runs if r.name in plan.prune]
    complete = [r for r in runs if r.phase is RunPhase.COMPLETE]
    assert all(r.phase is not RunPhase.ACTIVE for r in pruned)
    assert not complete or max(complete, key=lambda r: r.scheduled) not in pruned
    assert sum(r.phase is RunPhase.COMPLETE for r in runs if r not in pruned) <= keep_complete
    assert sum(r.phase is RunPhase.FAILED for r in runs if r not in pruned) <= max(keep_failed, 1)


def test_a_replaced_replica_cluster_gets_one_first_backup() -> None:
    cloned = DUE + 5 * HOUR
    replaced = facts(cloned + MINUTE, last_run=DUE, runs=(run(DUE),), wants_first=True, has_data=True, cloned=cloned)
    plan = plan_schedule(replaced)
    assert plan.create == cloned
    assert plan_schedule(replace(replaced, last_run=plan.last_run)).create is None
    assert plan_schedule(replace(replaced, cloned=None)).create is None
