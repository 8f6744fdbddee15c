"""Metrics of the data volume, which are the same for every engine."""

from __future__ import annotations

from matriarch.common.exposition import Metrics


def add_volume_metrics(metrics: Metrics, usage: tuple[int, int] | None) -> None:
    if usage is not None:
        metrics.add("matriarch_volume_used_bytes", "Space in use on the data volume.", usage[0])
        metrics.add("matriarch_volume_size_bytes", "Usable size of the data volume.", usage[1])
