"""Metrics of the data volume, which are the same for every engine."""

from __future__ import annotations

import os

from matriarch.common.exposition import Metrics


def volume_usage(volume: str) -> tuple[int, int] | None:
    """Return the used bytes and the size, without the blocks that are reserved for root. None if it is unreadable."""
    try:
        usage = os.statvfs(volume)
    except OSError:
        return None
    used = (usage.f_blocks - usage.f_bfree) * usage.f_frsize
    return used, used + usage.f_bavail * usage.f_frsize


def add_volume_metrics(metrics: Metrics, volume: str) -> None:
    if usage := volume_usage(volume):
        metrics.add("matriarch_volume_used_bytes", "Space in use on the data volume.", usage[0])
        metrics.add("matriarch_volume_size_bytes", "Usable size of the data volume.", usage[1])
