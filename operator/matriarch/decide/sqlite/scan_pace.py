"""Decide how often a SQLite file may be scanned for changed pages. Pure.

A scan reads the whole file, so a large database is scanned less often than the interval asks for.
"""

from __future__ import annotations

from dataclasses import dataclass

CPU_SHARE = 0.05  # of one core
BLOCKED_SHARE = 0.01  # of the time; with a rollback journal, writers wait for a part of each scan


@dataclass(frozen=True, slots=True, kw_only=True)
class ScanCost:
    cpu_seconds: float
    blocked_seconds: float  # 0 in WAL mode


def seconds_between_scans(cost: ScanCost, scanners: int) -> float:
    """Return the shortest time from the start of one scan to the next. `scanners` share the budget."""
    return scanners * max(cost.cpu_seconds / CPU_SHARE, cost.blocked_seconds / BLOCKED_SHARE)
