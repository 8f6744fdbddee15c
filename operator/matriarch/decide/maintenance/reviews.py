"""Review a database's insights and the history of its metrics. Pure: the caller reads both from a monitor or a URL."""

from __future__ import annotations

import statistics
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field

from matriarch.common.progress import duration, size
from matriarch.decide.maintenance.report import TaskResult
from matriarch.reports.insights import Finding, History, MetricPoint, Report, Severity, Value

DAY = 86_400
HISTORY_SECONDS = 31 * DAY
MANY_ERRORS = 100  # per day
FULL_WARNING_DAYS = 90
FULL_CRITICAL_DAYS = 14
LISTED_QUERIES = 5

_QUERY_FINDINGS = {"slow-query", "query-regression", "n-plus-one", "unbounded-result", "full-scan", "temporary-sort"}
_SPACE_FINDINGS = {"bloat", "free-pages"}
_AREA_TASKS = {"queries": "slow-queries", "indexes": "index-review"}
_SERIOUS_ERRORS = {"53": "insufficient resources", "58": "system error", "XX": "internal error or corrupt data"}


@dataclass(frozen=True, slots=True, kw_only=True)
class Insights:
    report: Report
    history: History
    primary: str
    """The instance whose metrics stand for the database."""
    error_classes: Mapping[str, int] = field(default_factory=dict)
    """Errors by SQLSTATE class, as counted by the primary since it started."""

    def points(self, seconds: float) -> list[MetricPoint]:
        """Return the points of all instances from the last `seconds`."""
        return [point for point in self.history.points if point.time > self.report.time - seconds]


def review(name: str, insights: Insights) -> TaskResult:
    """Return the result of one of the tasks in REVIEWS."""
    result = TaskResult(name)
    REVIEWS[name](insights, result)
    for check in insights.report.skipped:
        if name in (_AREA_TASKS.get(check.area, "health"), "performance-review"):
            result.lines = tuple(line for line in result.lines if line != check.note)
            result.log(check.note, "skipped")
    return result


def _topic(finding: Finding) -> str:
    if finding.id in _QUERY_FINDINGS:
        return "slow-queries"
    if finding.id == "invalid-index":
        return "health"
    return "index-review" if "index" in finding.id or finding.id in _SPACE_FINDINGS else "health"


def _findings(insights: Insights, result: TaskResult) -> None:
    result.findings = tuple(finding for finding in insights.report.findings if _topic(finding) == result.name)


def _health(insights: Insights, result: TaskResult) -> None:
    _findings(insights, result)
    result.log(f"Findings about the state of the database: {len(result.findings)}.")


def _index_review(insights: Insights, result: TaskResult) -> None:
    _findings(insights, result)
    result.log(f"Findings about indexes and unused space: {len(result.findings)}.")
    result.lines += insights.report.remarks


def _slow_queries(insights: Insights, result: TaskResult) -> None:
    _findings(insights, result)
    for query in insights.report.queries[:LISTED_QUERIES]:
        result.log(
            f"Query {query.id} in {query.database}: {query.share:.0%} of the time, {query.calls:,} calls, "
            f"{query.mean_ms:.1f} ms on average."
        )
    if insights.report.queries:
        result.log("`matriarch insights` shows their text.")
    else:
        result.log("No statement statistics are available. `matriarch insights` shows why.", "skipped")


def _error_log(insights: Insights, result: TaskResult) -> None:
    counted = [point for point in insights.points(8 * DAY) if point.errors_per_second is not None]
    if not counted:
        result.log("No errors were counted. Only the monitor of a PostgreSQL cluster counts them.", "skipped")
        return
    step = insights.history.step_seconds
    since = insights.report.time - DAY
    recent = [p for p in counted if p.time > since]
    earlier = [p for p in counted if p.time <= since]

    def total(point: MetricPoint, count: int | None, rate: float | None) -> float:
        """A history that an earlier release stored has only the rate."""
        return (rate or 0) * min(step, max(insights.report.time - point.time, 0)) if count is None else count

    errors = round(sum(total(p, p.errors, p.errors_per_second) for p in recent))
    rejected = round(sum(total(p, p.connection_failures, p.connection_failures_per_second) for p in recent))
    result.log(f"In the last day, the instances logged about {errors:,} errors and rejected {rejected:,} connections.")
    if classes := sorted(((n, name) for name, n in insights.error_classes.items() if n), reverse=True):
        listed = ", ".join(f"{name}: {count:,}" for count, name in classes)
        result.log(f"Errors on {insights.primary} since it started, by SQLSTATE class: {listed}.")
    fix = "Read the errors with `matriarch logs`."
    if earlier and errors >= MANY_ERRORS:
        days = len({point.time for point in earlier}) * step / DAY
        usual = round(sum(total(p, p.errors, p.errors_per_second) for p in earlier) / days)
        if errors > 2 * usual:
            title = f"The last day had about {errors:,} errors, against {usual:,} on the days before"
            result.findings += (Finding("error-spike", "warning", "errors", title, fix, {"errors": errors}),)
    for name, meaning in _SERIOUS_ERRORS.items():
        if count := insights.error_classes.get(name):
            title = f"{insights.primary} has had {count:,} errors of class {name} ({meaning}) since it started"
            result.findings += (Finding("serious-errors", "warning", name, title, fix, {"errors": count}),)


def _performance(insights: Insights, result: TaskResult, days: int = 1) -> None:
    points = insights.points(days * DAY)
    if rates := _values(point.transactions_per_second for point in points if point.instance == insights.primary):
        result.log(f"Transactions per second: {statistics.fmean(rates):,.1f} on average, at most {max(rates):,.1f}.")
    if means := _values(point.mean_query_ms for point in points):
        result.log(f"Mean query time: {statistics.fmean(means):.2f} ms.")
    if connections := _values(point.connections for point in points):
        limit = max(point.max_connections or 0 for point in points)
        result.log(f"Connections: at most {max(connections):.0f} of {limit}.")
    if lags := _values(point.lag_seconds for point in points):
        result.log(f"Replication lag: at most {duration(max(lags))}.")
    if sizes := _values(point.database_bytes for point in points):
        result.log(f"Data: {size(round(sizes[-1]))}.")
    if not result.lines:
        result.log("The monitor has no metrics yet.", "skipped")


def _performance_review(insights: Insights, result: TaskResult) -> None:
    _performance(insights, result, HISTORY_SECONDS // DAY)
    result.findings = insights.report.findings
    result.lines += insights.report.notes


def _capacity(insights: Insights, result: TaskResult) -> None:
    points = [point for point in insights.history.points if point.instance == insights.primary]
    sizes = [(point.time, point.database_bytes) for point in points if point.database_bytes is not None]
    if not sizes:
        result.log("The monitor has no sizes yet.", "skipped")
        return
    result.log(f"Data: {size(sizes[-1][1])}.")
    growth = _growth_per_day(sizes)
    if growth is None:
        result.log("A forecast needs at least a day of a cluster's history.")
    else:
        result.log(f"The data grows by {size(round(max(growth, 0)))} per day.")
    newest = next((point for point in reversed(points) if point.volume_bytes), None)
    if newest is None or newest.volume_bytes is None or newest.volume_used_bytes is None:
        return
    free = newest.volume_bytes - newest.volume_used_bytes
    result.log(f"The volume has {size(free)} of {size(newest.volume_bytes)} free.")
    if growth is None or growth < 1:
        return
    days = int(free / growth)
    title = f"At this rate, the volume is full in about {days:,} days"
    result.log(f"{title}.")
    if days < FULL_WARNING_DAYS:
        year = size(round(newest.volume_used_bytes + 365 * growth))
        fix = f"Raise spec.storage.size, or delete old data. A year of growth needs {year}."
        severity: Severity = "critical" if days < FULL_CRITICAL_DAYS else "warning"
        evidence: dict[str, Value] = {"freeBytes": free, "dailyGrowthBytes": round(growth)}
        result.findings += (Finding("volume-filling", severity, insights.primary, title, fix, evidence),)


def _growth_per_day(sizes: Sequence[tuple[float, int]]) -> float | None:
    if sizes[-1][0] - sizes[0][0] < DAY:
        return None
    return statistics.linear_regression([time / DAY for time, _ in sizes], [count for _, count in sizes]).slope


def _values(values: Iterable[float | None]) -> list[float]:
    return [value for value in values if value is not None]


REVIEWS: Mapping[str, Callable[[Insights, TaskResult], None]] = {
    "health": _health,
    "error-log": _error_log,
    "performance": _performance,
    "slow-queries": _slow_queries,
    "index-review": _index_review,
    "capacity": _capacity,
    "performance-review": _performance_review,
}
