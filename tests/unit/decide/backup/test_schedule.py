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
TWO = datetime(2026, 3, 10, 2, tzinfo=UTC)
"""A night on which a daily schedule is due."""


def daily(now: datetime) -> ScheduledTimes:
    last = now.replace(hour=2, minute=0, second=0, microsecond=0)
    last = last if last <= now else last - DAY
    return ScheduledTimes(last=last, next=last + DAY)


def facts(now: datetime, **given: Any) -> ScheduleFacts:
    base: dict[str, Any] = {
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
    return ScheduleFacts(**{**base, **given})


def run(scheduled: datetime, phase: RunPhase = RunPhase.COMPLETE, **given: Any) -> Run:
    finished = None if phase is RunPhase.ACTIVE else scheduled + 5 * MINUTE
    name = run_name("nightly", scheduled)
    return Run(name=name, uid=f"uid-{name}", scheduled=scheduled, phase=phase, finished=finished, **given)


def test_a_run_is_named_by_its_time() -> None:
    assert run_name("nightly", TWO) == "nightly-20260310020000"


@pytest.mark.parametrize(
    ("given", "expected"),
    [
        pytest.param(facts(TWO), TWO, id="on the second"),
        pytest.param(facts(TWO - timedelta(seconds=1), last_run=TWO - DAY), None, id="a second early"),
        pytest.param(facts(TWO + MINUTE, last_run=TWO), None, id="done by status"),
        pytest.param(facts(TWO + MINUTE, runs=(run(TWO, RunPhase.ACTIVE),)), None, id="done, status lost"),
        pytest.param(facts(TWO + MINUTE, runs=(run(TWO - DAY),)), TWO, id="the next after one"),
        pytest.param(facts(TWO + 11 * HOUR, runs=(run(TWO - DAY),)), TWO, id="eleven hours late"),
        pytest.param(facts(TWO + 13 * HOUR, runs=(run(TWO - DAY),)), None, id="nearer to the next than to the missed"),
        pytest.param(facts(TWO + HOUR, last_run=TWO - 9 * DAY), TWO, id="controller down for nine days: one run"),
        pytest.param(facts(TWO + HOUR, catch_up=30 * MINUTE), None, id="later than its deadline"),
        pytest.param(facts(TWO + HOUR, catch_up=DAY), TWO, id="within its deadline"),
        pytest.param(facts(TWO + HOUR, since=TWO + MINUTE), None, id="due before the cron expression was set"),
        pytest.param(facts(TWO, since=TWO + 400 * DAY), TWO, id="cron expression set under a fast clock"),
        pytest.param(facts(TWO, suspended=True), None, id="suspended"),
        pytest.param(facts(TWO + HOUR, resumed=TWO + MINUTE), None, id="missed while suspended"),
        pytest.param(facts(TWO + DAY, resumed=TWO + MINUTE), TWO + DAY, id="the first after being suspended"),
        pytest.param(facts(CREATED + HOUR), None, id="due before the schedule existed"),
        pytest.param(facts(TWO, runs=(run(TWO - DAY, RunPhase.ACTIVE),)), None, id="previous run is active"),
        pytest.param(facts(TWO, overlap=True, runs=(run(TWO - DAY, RunPhase.ACTIVE),)), TWO, id="overlap is allowed"),
        pytest.param(facts(TWO, last_run=TWO + 400 * DAY), TWO, id="a clock that was a year ahead"),
        pytest.param(facts(TWO, refusal="The cron line cannot be read."), None, id="unreadable"),
        pytest.param(facts(TWO, fires=ScheduledTimes(last=None, next=None)), None, id="never fires"),
    ],
)
def test_backup_is_created_only_when_due(given: ScheduleFacts, expected: datetime | None) -> None:
    assert plan_schedule(given).create == expected


def test_minutely_schedule_runs_only_the_latest_time_after_downtime() -> None:
    now = TWO + 5 * HOUR + timedelta(seconds=59)
    fires = ScheduledTimes(last=now.replace(second=0), next=now.replace(second=0) + MINUTE)
    plan = plan_schedule(facts(now, fires=fires, last_run=TWO))
    assert plan.create == now.replace(second=0)


@pytest.mark.parametrize(
    ("given", "readiness", "reason"),
    [
        (facts(TWO), Readiness.READY, "Scheduled"),
        (facts(TWO, suspended=True), Readiness.READY, "Suspended"),
        (facts(TWO, refusal="The cron line cannot be read."), Readiness.STALLED, "InvalidSchedule"),
        (facts(TWO, fires=ScheduledTimes(last=None, next=None)), Readiness.STALLED, "NeverFires"),
        (facts(TWO, runs=(run(TWO - DAY, RunPhase.FAILED),)), Readiness.READY, "LastBackupFailed"),
        (facts(TWO, runs=(run(TWO - DAY, RunPhase.FAILED), run(TWO))), Readiness.READY, "Scheduled"),
        (facts(TWO, missing=4 * MINUTE), Readiness.WORKING, "MissingCluster"),
        (facts(TWO, missing=5 * MINUTE), Readiness.STALLED, "MissingCluster"),
        (facts(TWO, missing=DAY, suspended=True), Readiness.READY, "Suspended"),
        (facts(TWO, missing=MINUTE, refusal="The cron line cannot be read."), Readiness.STALLED, "InvalidSchedule"),
    ],
)
def test_schedule_readiness_and_reason(given: ScheduleFacts, readiness: Readiness, reason: str) -> None:
    verdict = plan_schedule(given).verdict
    assert (verdict.readiness, verdict.reason) == (readiness, reason)
    assert verdict.message.endswith(".")


def test_schedule_without_its_cluster_creates_no_backup_and_retries() -> None:
    plan = plan_schedule(facts(TWO, missing=DAY))
    assert plan.create is None
    assert plan.requeue == MINUTE
    assert plan_schedule(facts(TWO + 2 * MINUTE, last_run=plan.last_run)).create == TWO


def test_schedule_requeues_for_the_next_run() -> None:
    plan = plan_schedule(facts(TWO - 90 * MINUTE, last_run=TWO - DAY))
    assert plan.next_run == TWO
    assert plan.requeue == 90 * MINUTE


# Records


def test_the_newest_failure_stays_until_there_is_a_newer_run() -> None:
    """Conditions and alerts depend on it, even if no failure history is kept."""
    runs = (run(TWO - 2 * DAY), run(TWO - DAY, RunPhase.FAILED))
    assert plan_schedule(facts(TWO + HOUR, runs=runs, keep_failed=0)).prune == ()
    assert plan_schedule(facts(TWO + HOUR, runs=(*runs, run(TWO)), keep_failed=0)).prune == (runs[1].name,)


def test_history_keeps_the_newest_of_each_kind() -> None:
    runs = [run(TWO - i * DAY) for i in range(9)] + [run(TWO - i * DAY + HOUR, RunPhase.FAILED) for i in range(5)]
    plan = plan_schedule(facts(TWO + HOUR * 2, runs=tuple(runs)))
    assert plan.prune == tuple(
        sorted([run(TWO - 8 * DAY).name, run(TWO - 7 * DAY).name])
        + sorted([run(TWO - 4 * DAY + HOUR).name, run(TWO - 3 * DAY + HOUR).name])
    )


def test_record_is_pruned_after_retention_deletes_its_backup() -> None:
    runs = (run(TWO - 2 * DAY, backup_id="a"), run(TWO - DAY, backup_id="b"), run(TWO, backup_id="c"))
    finished_run = RetentionRun(after=runs[-1].uid, state="done", deleted=("a", "c"))
    assert plan_schedule(facts(TWO + HOUR, runs=runs, retention_run=finished_run)).prune == (runs[0].name,)


# Retention

GOOD = RunPhase.COMPLETE
BAD = RunPhase.FAILED
BUSY = RunPhase.ACTIVE


@pytest.mark.parametrize(
    ("phases", "seen", "expected"),
    [
        pytest.param((GOOD,), None, True, id="after the first success"),
        pytest.param((GOOD, BAD), None, False, id="not after a failure"),
        pytest.param((BAD, GOOD), None, True, id="after the success that follows"),
        pytest.param((GOOD, BUSY), None, True, id="beside a running backup"),
        pytest.param((BUSY,), None, False, id="not before a run has finished"),
        pytest.param((), None, False, id="without runs"),
        pytest.param((GOOD,), ("this", "done"), False, id="once"),
        pytest.param((GOOD,), ("this", "failed"), False, id="a failed one waits for the next success"),
        pytest.param((GOOD,), ("other", "done"), True, id="for each success"),
        pytest.param((GOOD,), ("other", "active"), False, id="one at a time"),
    ],
)
def test_retention_runs_once_after_each_successful_backup(
    phases: tuple[RunPhase, ...], seen: tuple[str, str] | None, expected: bool
) -> None:
    runs = tuple(run(TWO - (len(phases) - i) * DAY, phase) for i, phase in enumerate(phases))
    last = [r for r in runs if r.phase is not BUSY]
    finished_run = RetentionRun(after=last[-1].uid if seen[0] == "this" else "another", state=seen[1]) if seen else None
    plan = plan_schedule(facts(TWO + HOUR, runs=runs, retention_run=finished_run))
    assert plan.retention_after == (last[-1].uid if expected else None)
    held = plan_schedule(facts(TWO + HOUR, runs=runs, retention_run=finished_run, suspended=True))
    assert held.retention_after is None, "a suspended schedule must keep its backups"


def test_newest_proven_record_is_kept_outside_the_history_limit() -> None:
    """Retention needs the record to know which backup a restore has proven."""
    older = run(TWO - 9 * DAY, proven=True)
    proven = run(TWO - 8 * DAY, proven=True)
    runs = (older, proven, *(run(TWO - n * DAY) for n in range(7, -1, -1)))
    assert plan_schedule(facts(TWO + HOUR, runs=runs, keep_complete=7)).prune == (older.name, runs[2].name)


def test_pinned_record_is_kept_outside_the_history_limit() -> None:
    pinned = run(TWO - 9 * DAY, pinned=True)
    runs = (pinned, *(run(TWO - n * DAY) for n in range(8, -1, -1)))
    plan = plan_schedule(facts(TWO + HOUR, runs=runs, keep_complete=7))
    assert plan.prune == (runs[1].name, runs[2].name)


def test_pinned_suspect_record_is_kept_outside_the_history_limit() -> None:
    pinned = run(TWO - 9 * DAY, RunPhase.FAILED, pinned=True)
    runs = (pinned, *(run(TWO - n * DAY, RunPhase.FAILED) for n in range(3, -1, -1)))
    assert plan_schedule(facts(TWO + HOUR, runs=runs, keep_failed=3)).prune == (runs[1].name,)


# Interruptions


@given(
    st.lists(st.tuples(st.integers(1, 60 * 40), st.sampled_from(["all", "no status", "nothing"])), max_size=40),
    st.integers(1, 60 * 4),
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
    runs = tuple(run(TWO - day * DAY, phase, backup_id=str(day)) for day, phase in dict(days).items())
    finished_run = RetentionRun(after="x", state="done", deleted=tuple(str(day) for day in range(deleted)))
    plan = plan_schedule(
        facts(TWO + HOUR, runs=runs, keep_complete=keep_complete, keep_failed=keep_failed, retention_run=finished_run)
    )
    pruned = [r for r in runs if r.name in plan.prune]
    complete = [r for r in runs if r.phase is RunPhase.COMPLETE]
    assert all(r.phase is not RunPhase.ACTIVE for r in pruned)
    assert not complete or max(complete, key=lambda r: r.scheduled) not in pruned
    assert sum(r.phase is RunPhase.COMPLETE for r in runs if r not in pruned) <= keep_complete
    assert sum(r.phase is RunPhase.FAILED for r in runs if r not in pruned) <= max(keep_failed, 1)
