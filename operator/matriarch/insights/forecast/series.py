"""Read from the history the series that are forecast."""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass

from matriarch.insights.forecast.growth import Samples
from matriarch.insights.history import DAY, HOUR, RETENTION_SECONDS, HistoryStore, Key, Usage
from matriarch.reports.forecast import Resource
from matriarch.reports.insights import History, MetricPoint

STEP_SECONDS = 7200
MAX_SEQUENCES = 5
TRANSACTION_ID_LIMIT = 2**31 - 3_000_000  # PostgreSQL refuses writes from this age on.
_RECENT_SECONDS = 3600

_Read = Callable[[MetricPoint], float | None]


@dataclass(frozen=True, slots=True)
class Series:
    resource: Resource
    subject: str
    values: dict[int, float]
    """By the number of the step since 1970. The last step is the present."""
    limit: float | None
    ceiling: float | None = None
    """A value at which PostgreSQL itself is expected to end the growth."""
    database: str | None = None
    samples: Samples | None = None
    """The same series at the finest steps, if it accumulates."""


def read_series(store: HistoryStore, instance: str, now: float) -> Iterator[Series]:
    """Yield the series that have a sample in the last hour.

    A volume belongs to one instance. The other series take the highest value of all, so a failover does not break them.
    """
    periods = (_RECENT_SECONDS, 3 * HOUR, DAY, 5 * DAY, RETENTION_SECONDS)
    histories = [store.metrics(seconds, now) for seconds in periods]
    points = histories[-1].points
    recent = histories[0].points
    latest = next((point for point in reversed(recent) if point.instance == instance), None)
    if latest is None:
        return
    limits = store.limits()
    present = int(now // STEP_SECONDS)

    def until_now(values: dict[int, float], current: float) -> dict[int, float]:
        return {**values, present: current}  # The mean of the open step would hide a recent jump.

    def accumulating(
        resource: Resource, read: _Read, current: float, limit: float | None, ceiling: float | None = None
    ) -> Series:
        subject = instance if resource == "disk" else "server"
        values = until_now(_by_step(points, read), current)
        return Series(resource, subject, values, limit, ceiling, samples=_finest(histories, read))

    def own(read: _Read) -> _Read:
        return lambda point: read(point) if point.instance == instance else None

    if (used := latest.volume_used_bytes) is not None:
        yield accumulating("disk", own(lambda point: _used_with_wal_of(latest, point)), used, latest.volume_bytes)
    elif (size := latest.database_bytes) is not None:
        yield accumulating("database-size", own(lambda point: point.database_bytes), size, None)
    if latest.connections is not None:
        allowed = limits.allowed_connections if limits else latest.max_connections
        values = {present: latest.connections, **_by_step(points, lambda point: point.connections)}
        yield Series("connections", "server", values, allowed)
    if (age := latest.transaction_id_age) is not None and limits:
        # As for the finding `wraparound`, autovacuum counts as working until the age is well past its threshold.
        is_freezing = age < min(1.25 * limits.freeze_max_age, 1.5e9)
        ceiling = max(limits.freeze_max_age, age) if is_freezing else None
        yield accumulating(
            "transaction-ids", lambda point: point.transaction_id_age, age, TRANSACTION_ID_LIMIT, ceiling
        )
    for (database, name), usages in _most_urgent(store.sequences(), now - _RECENT_SECONDS - STEP_SECONDS):
        values = {start // STEP_SECONDS: usage.used for start, usage in usages.items()}
        last = usages[max(usages)]
        samples = _as_samples({min(start + STEP_SECONDS, now): usage.used for start, usage in usages.items()})
        yield Series("sequence", name, until_now(values, last.used), last.limit, database=database, samples=samples)


def _used_with_wal_of(latest: MetricPoint, point: MetricPoint) -> int | None:
    """Return a volume's use at `point`, as if its WAL had always had the latest size.

    The WAL of a new cluster grows quickly, until PostgreSQL starts to recycle it. That growth does not continue.
    """
    if point.volume_used_bytes is None or point.bounded_wal_bytes is None or latest.bounded_wal_bytes is None:
        return point.volume_used_bytes
    return point.volume_used_bytes - point.bounded_wal_bytes + latest.bounded_wal_bytes


def _finest(histories: Sequence[History], read: _Read) -> Samples:
    """Take each period from the first history that has it. A step's mean stands at its middle."""
    values: dict[float, float] = {}
    for history in histories:
        seconds = history.step_seconds
        covered_from = min(values, default=math.inf)
        for step, value in _by_step(history.points, read, seconds).items():
            if (step + 1) * seconds <= covered_from:
                values[(step + 0.5) * seconds] = value
    return _as_samples(values)


def _as_samples(values: Mapping[float, float]) -> Samples:
    times = sorted(values, reverse=True)
    return Samples([times[0] - time for time in times], [values[time] for time in times])


def _by_step(points: Iterable[MetricPoint], read: _Read, seconds: float = STEP_SECONDS) -> dict[int, float]:
    values: dict[int, float] = {}
    for point in points:
        if (value := read(point)) is not None:
            step = int(point.time // seconds)
            values[step] = max(value, values.get(step, 0))
    return values


def _most_urgent(sequences: dict[Key, dict[int, Usage]], since: float) -> list[tuple[Key, dict[int, Usage]]]:
    """Choose the sequences that grew most relative to what they have left."""

    def urgency(usages: dict[int, Usage]) -> float:
        first = usages[min(usages)]
        last = usages[max(usages)]
        return (last.used - first.used) / max(last.limit - last.used, 1)

    growing = [(key, usages) for key, usages in sequences.items() if max(usages) >= since and urgency(usages) > 0]
    return sorted(growing, key=lambda item: -urgency(item[1]))[:MAX_SEQUENCES]
