"""Apply `emptied.py` to the Backup resources of one cluster. Pure.

The results name Backups, not files. A schedule does not prune the two Backups that show an emptying.
"""

from __future__ import annotations

from collections.abc import Iterable

from matriarch.decide.backup.emptied import Emptying, RowCount, find_current_emptying
from matriarch.decide.backup.record import (
    BackupRecord,
)


def current_emptying(backups: Iterable[BackupRecord]) -> Emptying | None:
    """Return the emptying that the newest logical Backup belongs to."""
    return find_current_emptying(_row_counts(backups))


def emptying_of(chosen: BackupRecord, backups: Iterable[BackupRecord]) -> Emptying | None:
    """Return the emptying that this Backup belongs to.

    `backups` should include those of an earlier cluster of the same name, whose loss may be why this one is empty.
    """
    counts = _row_counts(backups)
    for position, count in enumerate(counts):
        if count.backup == chosen.name:
            return find_current_emptying(counts[position:])
    return None


def _row_counts(backups: Iterable[BackupRecord]) -> list[RowCount]:
    counts = []
    for backup in backups:
        status = backup.status
        if not backup.can_attempt_restore or "rows" not in status or backup.finished_at is None:
            continue
        count = RowCount(
            backup=backup.name,
            finished=backup.finished_at,
            rows=status["rows"],
            bookkeeping_rows=status.get("bookkeepingRows", 0),
            # The status has only their number. That still distinguishes a deleted Database from an emptied one.
            databases=frozenset(map(str, range(status.get("databases", 0)))),
        )
        counts.append(count)
    return sorted(counts, key=lambda count: (count.finished, count.backup), reverse=True)
