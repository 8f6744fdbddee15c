"""Which maintenance tasks run when, and which restarts wait for the window."""

from dataclasses import replace
from datetime import UTC, date, datetime, timedelta
from typing import get_args

import pytest

from matriarch.api import maintenance as api
from matriarch.decide.cluster import rollout
from matriarch.decide.cluster.actions import BeginSwitchover, DeletePod, RestartPostgres
from matriarch.decide.maintenance.plan import ScheduleFacts, kept_reports, missed_window, plan_schedule
from matriarch.decide.maintenance.tasks import DEFAULT_PERIODS, TASKS, due_tasks, select_tasks
from matriarch.decide.maintenance.window import parse_window
from matriarch.decide.verdict import Readiness, Verdict
from tests.unit.support.cluster_world import World, ready_cluster

WINDOW = parse_window("02:00", 3, "Europe/Berlin")
OPEN = datetime(2026, 6, 3, 0, 5, tzinfo=UTC)  # a Wednesday
CLOSED = OPEN + timedelta(hours=10)


def plan(now=OPEN, **changes):
    facts = ScheduleFacts(now=now, window=WINDOW, periods=DEFAULT_PERIODS, completed={})
    return plan_schedule(replace(facts, **changes))


def test_the_api_agrees_with_the_table_of_tasks():
    assert set(get_args(api.TaskName)) == set(TASKS)


@pytest.mark.parametrize(
    ("completed", "today", "periods"),
    [
        ("2026-06-03", "2026-06-03", set()),
        ("2026-06-02", "2026-06-03", {"daily"}),
        ("2026-06-07", "2026-06-08", {"daily", "weekly"}),
        ("2026-06-05", "2026-06-11", {"daily", "weekly"}),  # Monday's window was missed
        ("2026-07-31", "2026-08-01", {"daily", "monthly"}),
        ("2026-12-31", "2027-01-01", {"daily", "monthly", "quarterly"}),
        ("2030-01-01", "2026-06-03", {"daily", "weekly", "monthly", "quarterly"}),  # the clock was wrong
    ],
)
def test_a_task_is_due_once_in_each_period(completed, today, periods):
    due = due_tasks(DEFAULT_PERIODS, dict.fromkeys(TASKS, date.fromisoformat(completed)), date.fromisoformat(today))
    assert {TASKS[name].period for name in due} == periods


def test_a_window_gets_one_run_that_ends_with_it():
    run = plan(periods={**DEFAULT_PERIODS, "reindex": "never"}).begin
    assert (run.day, run.deadline) == (date(2026, 6, 3), datetime(2026, 6, 3, 3, tzinfo=UTC))
    assert set(TASKS) - set(run.tasks) == {"reindex"}
    assert plan(last_window=run.day).begin is None
    assert plan(run.deadline - timedelta(seconds=30)).begin is None
    assert plan(CLOSED).begin is None
    assert plan(suspended=True).begin is None


@pytest.mark.parametrize("first_day", [datetime(2026, 3, 27, 12, tzinfo=UTC), datetime(2026, 10, 23, 12, tzinfo=UTC)])
def test_every_night_around_a_change_of_the_clock_has_one_run(first_day):
    days = []
    for quarter_hour in range(4 * 96):
        if run := plan(first_day + timedelta(minutes=15 * quarter_hour), last_window=max(days, default=None)).begin:
            days.append(run.day)
    assert days == [first_day.date() + timedelta(days=n) for n in range(1, 5)]


def test_a_run_lets_restarts_go_first_but_not_forever():
    assert plan(restarts_pending=True).begin is None
    assert plan(OPEN + timedelta(minutes=30), restarts_pending=True).begin is not None


def test_only_a_scheduled_run_waits_for_the_setup_of_a_new_cluster():
    assert plan(setup_pending=True).begin is None
    assert plan(setup_pending=True, request="analyze").begin is not None


def test_a_request_ignores_the_window_but_not_an_obstacle():
    run = plan(CLOSED, request="17 reindex,weekly dry-run", suspended=True).begin
    assert (run.tasks, run.dry_run, run.day) == (select_tasks(["weekly", "reindex"]), True, None)
    assert plan(CLOSED, request="analyze").begin.tasks == ("analyze",)
    assert plan(request="1", obstacle=Verdict(Readiness.READY, "WaitingForCluster", "")).begin is None


def test_a_mistyped_request_runs_nothing_and_does_not_stop_the_schedule():
    for request in ("1 dryrun", "dryrun", "analyse"):
        refused = plan(CLOSED, request=request)
        assert (refused.begin, refused.verdict.reason) == (None, "UnknownTask")
    assert plan(request="1 dryrun").begin.request is None


def test_a_window_is_missed_once_it_has_closed_without_a_run():
    long_ago = OPEN - timedelta(days=9)
    yesterday = date(2026, 6, 2)
    assert missed_window(WINDOW, OPEN, long_ago, yesterday) is None
    assert missed_window(WINDOW, CLOSED, long_ago, yesterday) == date(2026, 6, 3)
    assert missed_window(WINDOW, CLOSED, OPEN, None) is None  # It was created after the window had opened.


def test_daily_reports_do_not_displace_the_last_audit():
    assert kept_reports(["5", "4", "3", "2", "1"], 2, {"5", "1"}) == ["5", "4", "1"]


@pytest.fixture
def held(monkeypatch):
    """A ready cluster whose Pods are outdated while the window is closed."""
    world = ready_cluster(3)
    facts = World.facts
    monkeypatch.setattr(World, "facts", lambda self: replace(facts(self), restarts_held_until=CLOSED))
    world.image = "v2"
    world.log.clear()
    return world


def disruptions(world):
    return [action for action in world.log if isinstance(action, DeletePod | RestartPostgres | BeginSwitchover)]


def test_an_update_and_a_restart_wait_for_the_window_while_the_cluster_stays_ready(held, monkeypatch):
    held.pending["orders-2"] = {"shared_buffers": ("1", "2")}
    verdict = held.settle().verdict
    assert (verdict.readiness, disruptions(held)) == (Readiness.READY, [])
    assert rollout.note_hold(held.facts(), verdict) != verdict
    monkeypatch.undo()
    held.settle()
    assert {pod.hash for pod in held.pods.values()} == {"v2"}


def test_a_lost_primary_is_replaced_at_once(held):
    del held.pods["orders-1"]
    assert held.settle().verdict.readiness is Readiness.READY
    assert {name: pod.hash for name, pod in held.pods.items()} == {"orders-1": "v2", "orders-2": "v1", "orders-3": "v1"}
    assert disruptions(held) == []


def test_a_requested_restart_does_not_wait(held):
    held.desired = replace(held.desired, restart="now")
    held.settle()
    assert {pod.hash for pod in held.pods.values()} == {"v2"}
