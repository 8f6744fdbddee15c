"""Flag latency and errors that are far above what is usual for the time of day, and rare for the whole week. Pure."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping
from statistics import median
from typing import Literal, NamedTuple

from matriarch.insights.history import DAY, HOUR
from matriarch.reports.forecast import Anomaly
from matriarch.reports.insights import History, MetricPoint

WINDOW_SECONDS = 900
STEP_SECONDS = 1800
MIN_LATENCY_INCREASE = 5.0  # ms
_INCIDENT_SECONDS = 6 * HOUR  # on each side of its peak
_MIN_MINUTES = 10
_MIN_BASELINE = 12  # steps of 30 minutes, which takes three days
_DEVIATIONS = 6 * 1.4826  # six standard deviations, in median absolute deviations


class _Metric(NamedTuple):
    name: Literal["latency", "errors"]
    read: Callable[[MetricPoint], float | None]
    min_increase: float


_METRICS = (
    _Metric("latency", lambda point: point.mean_query_ms, MIN_LATENCY_INCREASE),
    _Metric("errors", lambda point: point.errors_per_second, 0.1),
)


def find_anomalies(recent: History, week: History, now: float) -> Iterator[Anomaly]:
    """Compare each instance's median minute with the busiest instance in the week before.

    `recent` has steps of a minute, and `week` of 30 minutes.
    """
    for metric in _METRICS:
        steps: dict[float, float] = {}
        for point in week.points:
            if (value := metric.read(point)) is not None:
                steps[point.time] = max(value, steps.get(point.time, 0))
        if (bounds := usual_and_threshold(steps, now, metric.min_increase)) is None:
            continue
        usual, threshold = bounds
        minutes: dict[str, list[float]] = defaultdict(list)
        for point in recent.points:
            if point.time >= now - WINDOW_SECONDS and (value := metric.read(point)) is not None:
                minutes[point.instance].append(value)
        for instance, values in minutes.items():
            if len(values) >= _MIN_MINUTES and median(values) > threshold:
                yield Anomaly(metric.name, instance, round(median(values), 3), round(usual, 3), round(threshold, 3))


def usual_and_threshold(steps: Mapping[float, float], now: float, min_increase: float) -> tuple[float, float] | None:
    """`steps` has the last week's values by the start of their step. Return None if it has too few."""
    present = now - now % STEP_SECONDS
    around = (present - day * DAY + step * STEP_SECONDS for day in range(1, 8) for step in range(-2, 2))
    baseline = sorted(steps[start] for start in around if start in steps)
    if len(baseline) < _MIN_BASELINE:
        return None
    usual = median(baseline)
    unusual = max(
        usual + _DEVIATIONS * median(abs(value - usual) for value in baseline),
        1.5 * baseline[len(baseline) * 9 // 10],  # A nightly job may fill only one of the steps.
        usual + min_increase,
    )
    began = present - STEP_SECONDS
    while steps.get(began - STEP_SECONDS, 0) > unusual:  # An anomaly that lasts must not become its own precedent.
        began -= STEP_SECONDS
    return usual, max(unusual, _record({start: value for start, value in steps.items() if start < began}))


def _record(steps: Mapping[float, float]) -> float:
    """Return the highest value, but do not let one incident hide all smaller ones for a week."""
    worst = max(steps, key=steps.__getitem__, default=0)
    others = max((value for start, value in steps.items() if abs(start - worst) > _INCIDENT_SECONDS), default=0)
    return min(steps.get(worst, 0), 3 * others)
