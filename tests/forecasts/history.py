"""Write a past into a history, through the calls that the sampling uses."""

from __future__ import annotations

import math

from matriarch.insights.history import DAY, HistoryStore, Key, Usage
from matriarch.reports.insights import MetricPoint


def write_past(
    store: HistoryStore,
    instance: str,
    now: float,
    *,
    days: float = 6,
    volume: tuple[int, int] | None = None,
    bytes_per_day: float = 0,
    age: int = 1000,
    ids_per_day: float = 0,
    sequences: dict[Key, Usage] | None = None,
    values_per_day: float = 0,
) -> None:
    """The volume's use, the age and the sequences grow to the given values at `now`. Connections follow the day."""
    for seconds in range(int(days * DAY), 1799, -1800):
        time = now - seconds
        ago = seconds / DAY
        wave = math.sin(2 * math.pi * time / DAY)
        point = MetricPoint(
            time,
            instance,
            connections=round(20 + 10 * wave),
            max_connections=100,
            mean_query_ms=4 + wave,
            errors_per_second=0.01,
            volume_used_bytes=volume and round(volume[0] - ago * bytes_per_day),
            volume_bytes=volume and volume[1],
            transaction_id_age=round(age - ago * ids_per_day),
        )
        store.record_metrics(point)
        if sequences:
            usages = {key: Usage(round(used - ago * values_per_day), limit) for key, (used, limit) in sequences.items()}
            store.record_sequences(instance, time, usages)
