"""Decide how often a SQLite file may be scanned for changed pages. Pure.

A scan reads the whole file, so a large database is scanned less often than the interval asks for.
"""

from __future__ import annotations

from dataclasses import dataclass

CPU_SHARE = 0.05  # of one core
BLOCKED_SHARE = 0.01  # of the time; with a rollback journal, writers wait for a scan
MAX_BLOCKING_SECONDS = 1.0


@dataclass(frozen=True, slots=True, kw_only=True)
class ScanCost:
    cpu_seconds: float
    blocked_seconds: float  # 0 in WAL mode
    file_bytes: int


def seconds_between_scans(cost: ScanCost, scanners: int) -> float:
    """Return the shortest time from the start of one scan to the next. `scanners` share the budget."""
    return scanners * max(cost.cpu_seconds / CPU_SHARE, cost.blocked_seconds / BLOCKED_SHARE)


def blocks_too_long(last: ScanCost, file_bytes: int) -> bool:
    """Return whether a scan with a rollback journal would keep writers waiting for too long.

    CPU time decides, because one slow scan on a busy machine must not end the backup of a small file.
    """
    return last.cpu_seconds >= MAX_BLOCKING_SECONDS and file_bytes > last.file_bytes / 2
