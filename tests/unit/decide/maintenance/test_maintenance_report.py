"""The reviews, the checks of a cluster's status, and the report."""

import json
from dataclasses import replace
from datetime import UTC, datetime

import msgspec
import pytest

from matriarch.decide.maintenance.cluster_checks import check_cluster, drill_result, plan_drills
from matriarch.decide.maintenance.report import MAX_BYTES, RunReport, TaskResult, build_report, format_report
from matriarch.decide.maintenance.reviews import DAY, REVIEWS, Insights, review
from matriarch.decide.maintenance.tasks import TASKS, of_kind
from matriarch.insights.history import HistoryStore
from matriarch.reports.insights import Finding, History, MetricPoint, Report, SkippedCheck

GIB = 1 << 30


def report(*parts):
    return build_report("orders", parts, started_at="a", finished_at="b", dry_run=False)


def finding(severity="warning", subject="t", **more):
    return Finding("bloat", severity, subject, "title", "fix", **more)


def insights(metrics, days=10, **more):
    """Hourly points of one instance. `metrics` returns the values for an age in days."""
    points = tuple(MetricPoint(-hour * 3600, "db-1", **metrics(hour / 24)) for hour in range(days * 24, -1, -1))
    return Insights(report=Report(0, "postgresql", DAY), history=History(3600, points), primary="db-1", **more)


def test_every_review_task_has_a_check():
    cluster = {"spec": {"storage": {"size": "1Gi"}}}
    assert all(name in REVIEWS or check_cluster(name, cluster) for name in of_kind(TASKS, "review"))


@pytest.mark.parametrize(
    ("part", "expected"),
    [
        (TaskResult("health", "skipped", findings=(finding("info"),)), "Clean"),
        (TaskResult("health", findings=(finding(),)), "NeedsAttention"),
        (TaskResult("health", "unfinished", findings=(finding(),)), "Unfinished"),
        (TaskResult("health", "failed"), "Failed"),
    ],
)
def test_the_worst_part_of_a_task_decides(part, expected):
    merged = report(part, TaskResult("health"))
    assert (merged.result, len(merged.tasks)) == (expected, 1)
    assert msgspec.json.decode(json.dumps(msgspec.to_builtins(merged)), type=RunReport) == merged


def test_a_report_is_bounded_and_keeps_the_worst_findings_without_query_text():
    many = (*(finding(subject=f"{n}{'😀' * 900}", query="secret") for n in range(300)), finding("critical"))
    large = report(*(TaskResult(name, lines=("\x1b\n" * 900,) * 300, findings=many) for name in TASKS))
    text = json.dumps(msgspec.to_builtins(large.tasks))
    assert len(text) <= MAX_BYTES
    assert all(task.findings[0].severity == "critical" for task in large.tasks)
    assert "secret" not in text
    assert "\x1b" not in format_report(large)


@pytest.mark.parametrize(("free", "expected"), [(10, ["critical"]), (50, ["warning"]), (500, [])])
def test_the_capacity_report_warns_of_a_volume_that_fills(free, expected):
    def growing(age):
        used = round((20 - age) * GIB)
        return {"database_bytes": used, "volume_used_bytes": used, "volume_bytes": (20 + free) * GIB}

    assert [each.severity for each in review("capacity", insights(growing)).findings] == expected
    assert review("capacity", insights(growing, days=0)).findings == ()


def test_the_error_review_reports_a_spike_and_serious_errors_but_not_the_usual_rate():
    def kinds(metrics, **more):
        return [each.id for each in review("error-log", insights(metrics, **more)).findings]

    assert kinds(lambda _: {"errors_per_second": 1}, error_classes={"23": 5000}) == []
    assert kinds(lambda age: {"errors_per_second": 3 if age < 1 else 1}) == ["error-spike"]
    assert kinds(lambda _: {"errors_per_second": 0}, error_classes={"XX": 1}) == ["serious-errors"]
    assert review("error-log", insights(lambda _: {})).outcome == "skipped"


def test_health_reports_the_conditions_that_indicate_a_problem():
    states = {"Available": "True", "BackupHealthy": "False", "SyncDegraded": "True", "VolumePressure": "False"}
    conditions = [{"type": kind, "status": status, "reason": "R"} for kind, status in states.items()]
    result = check_cluster("health", {"spec": {}, "status": {"conditions": conditions}})
    assert {f.subject: f.severity for f in result.findings} == {"BackupHealthy": "critical", "SyncDegraded": "warning"}


def drills(asked=None, last=None, **state):
    status = {"lastSuccess": "t", "drill": state}
    if last:
        status["lastDrill"] = {"result": last[0], "reason": "R", "finishedAt": f"2026-06-{last[1]}T00:00:00Z"}
    schedule = {"metadata": {"name": "s", "annotations": {"drill": asked} if asked else {}}, "status": status}
    return plan_drills([schedule], "ours", "drill", datetime(2026, 6, 15, tzinfo=UTC))


def test_a_drill_is_requested_once_and_only_if_none_passed_lately():
    assert drills().request == drills(last=("Passed", 10)).request == drills(last=("Failed", 20)).request == ("s",)
    assert drills(last=("Passed", 20)).waiting == ()
    for pending in (drills("ours"), drills("theirs"), drills("ours", handled="ours", active={"job": "j"})):
        assert (pending.request, pending.waiting) == ((), ("s",))
    failed = drill_result("restore-drill", drills("ours", ("Failed", 20), handled="ours"), dry_run=False)
    assert (failed.outcome, [each.severity for each in failed.findings]) == ("done", ["critical"])


def test_a_schedule_without_a_backup_is_drilled_if_the_drill_takes_one():
    def plan(spec, status, **metadata):
        schedule = {"metadata": {"name": "s", **metadata}, "spec": spec, "status": status}
        return plan_drills([schedule], "ours", "drill", datetime(2026, 6, 15, tzinfo=UTC))

    assert plan({}, {}).request == ("s",)
    assert plan({}, {"lastRun": "t"}, annotations={"drill": "ours"}).waiting == ("s",)
    for skipped in (plan({"suspend": True}, {}), plan({"immediate": False}, {}), plan({}, {"lastRun": "t"})):
        assert skipped.without_backup == ("s",)


def test_errors_are_not_extrapolated_over_time_that_was_not_observed():
    store = HistoryStore()
    now = 100 * DAY + 5000
    for age, errors in ((30, 0), (20, 20), (10, 1)):
        store.record_metrics(MetricPoint(now - age, "db-1", errors_per_second=errors / 10, errors=errors))
    young = Insights(report=Report(now, "postgresql", 30), history=store.metrics(31 * DAY, now), primary="db-1")
    store.close()
    assert " 21 errors" in review("error-log", young).lines[0]


def test_a_review_shows_a_check_that_could_not_run():
    healthy = insights(lambda _: {})
    check = SkippedCheck("indexes", "index advice", "permission denied")
    partial = replace(healthy, report=replace(healthy.report, skipped=(check,)))
    result = review("index-review", partial)
    assert (result.outcome, result.lines.count(check.note)) == ("skipped", 1)
    assert review("health", partial).outcome == "done"
