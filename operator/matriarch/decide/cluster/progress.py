"""Decide how often WAL positions and lag are written to a cluster's status. Pure.

They change all the time, and a status write costs the API server as much as a full reconcile. Large fleets therefore
write them less often, but only while no reader would act differently on newer values.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from matriarch.decide.ha.election import REPLAYED_ALIKE

SECONDS_PER_CLUSTER = 0.3  # up to 100 clusters keep the default of 30 s
MAX_INTERVAL = 300.0
# Each is at or below the thresholds of the alerts, `doctor`, and the choice of a backup source or switchover target.
_SMALL_LAG = {"lagBytes": REPLAYED_ALIKE, "lagSeconds": 10, "summariesBehindBytes": 256 << 20}
_SMALL_ARCHIVE_DELAY = 5  # seconds


def report_interval(default: float, clusters: int, written: Mapping[str, Any], current: Mapping[str, Any]) -> float:
    """Return the seconds between writes for a cluster whose spec sets no interval, given its old and new status."""
    if _keeps_up(written) and _keeps_up(current) and _archive_state(written) == _archive_state(current):
        return max(default, min(clusters * SECONDS_PER_CLUSTER, MAX_INTERVAL))
    return default


def _keeps_up(status: Mapping[str, Any]) -> bool:
    """A replica cluster has no primary. Users compare its position with the source's, so it never qualifies."""
    return (
        status.get("phase") == "Ready"
        and "primary" in status
        and all(i.get(name, 0) <= most for i in status.get("instanceStatuses", ()) for name, most in _SMALL_LAG.items())
        and status.get("walArchive", {}).get("oldestPendingSeconds", 0) <= _SMALL_ARCHIVE_DELAY
    )


def _archive_state(status: Mapping[str, Any]) -> tuple[object, ...]:
    archive = status.get("walArchive", {})
    return archive.get("store"), archive.get("message"), "lastSegment" in archive
