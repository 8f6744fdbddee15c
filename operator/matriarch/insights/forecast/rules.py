"""Decide which forecasts and anomalies need attention. Pure."""

from __future__ import annotations

from typing import NamedTuple

from matriarch.insights.history import DAY, HOUR
from matriarch.reports.forecast import Anomaly, Forecast, Growth, Resource, days_text
from matriarch.reports.insights import Finding, Severity

CRITICAL_GROWTH_SECONDS = 12 * HOUR


class _Rule(NamedTuple):
    id: str
    event: str
    fix: str
    warning_days: float
    critical_days: float | None


_RULES: dict[Resource, _Rule] = {
    "disk": _Rule(
        "disk-forecast",
        "The volume of {} will be full",
        "`matriarch inspect size` shows what takes the space. Delete data, or grow the volumes.",
        warning_days=4,
        critical_days=1,
    ),
    "connections": _Rule(
        "connections-forecast",
        "The {} will run out of connections",
        "Shrink the clients' pools, connect through a pooler, or raise max_connections.",
        warning_days=4,
        critical_days=None,
    ),
    "transaction-ids": _Rule(
        "wraparound-forecast",
        "The {} will run out of transaction IDs",
        "Vacuum is not freezing old rows. End old transactions, drop abandoned replication slots, and run VACUUM.",
        warning_days=30,
        critical_days=7,
    ),
    "sequence": _Rule(
        "sequence-forecast",
        "The sequence {} will run out of values",
        "Change the sequence, its column and the columns that refer to it to bigint before inserts fail.",
        warning_days=30,
        critical_days=7,
    ),
}


def forecast_finding(forecast: Forecast) -> Finding | None:
    """Report a limit that the prediction reaches within its horizon."""
    seconds = forecast.limit_seconds
    if seconds is None:
        return None
    rule = _RULES[forecast.resource]
    severity: Severity = "warning" if seconds <= rule.warning_days * DAY else "info"
    if rule.critical_days is not None and seconds <= rule.critical_days * DAY:
        severity = "critical"
    unit = "Bytes" if forecast.resource == "disk" else ""
    return Finding(
        rule.id,
        severity,
        forecast.subject,
        f"{rule.event.format(forecast.subject)} {_when(seconds)}",
        rule.fix,
        evidence={
            f"current{unit}": round(forecast.current),
            f"limit{unit}": round(forecast.limit or 0),
            "expectedInSeconds": seconds,
            "earliestInSeconds": forecast.earliest_limit_seconds,
            "latestInSeconds": forecast.latest_limit_seconds,
            f"backtestError{unit}": round(forecast.backtest.error, 1),
        },
        database=forecast.database,
    )


def volume_growth_finding(instance: str, used: float, size: float, growth: Growth) -> Finding | None:
    """Report a volume that its current growth fills within a day."""
    seconds = growth.limit_seconds
    rule = _RULES["disk"]
    if seconds is None:
        return None
    is_critical = seconds <= max(CRITICAL_GROWTH_SECONDS, growth.lasted_seconds)
    return Finding(
        rule.id,
        "critical" if is_critical else "warning",
        instance,
        f"{rule.event.format(instance)} {_when(seconds)} if it keeps growing as it does now",
        rule.fix,
        evidence={
            "currentBytes": round(used),
            "limitBytes": round(size),
            "expectedInSeconds": seconds,
            "hourlyGrowthBytes": round(growth.per_second * HOUR),
            "growingForSeconds": round(growth.lasted_seconds),
        },
    )


def _when(seconds: float) -> str:
    return f"in about {days_text(seconds)}" if seconds else "at any time"


def anomaly_finding(anomaly: Anomaly) -> Finding:
    if anomaly.metric == "latency":
        title = f"Queries on {anomaly.instance} take much longer than is usual at this time of day"
        fix = "`matriarch insights` shows slow queries, regressions and blocking sessions."
        unit = "Ms"
    else:
        title = f"Clients of {anomaly.instance} get many more errors than is usual at this time of day"
        fix = "`matriarch logs` shows the errors. Check the latest deployment or migration."
        unit = "PerSecond"
    evidence = {"current": anomaly.value, "usual": anomaly.usual, "threshold": anomaly.threshold}
    return Finding(
        f"{anomaly.metric}-anomaly",
        "warning",
        anomaly.instance,
        title,
        fix,
        evidence={f"{name}{unit}": value for name, value in evidence.items()},
    )
