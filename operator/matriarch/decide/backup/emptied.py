"""Find where a database suddenly became empty, from the row counts of its logical backups. Pure.

An application recreates a lost database, and the next backup succeeds. The rows may also have been deleted on purpose,
so that backup is stored and never passed over. Health, restores and retention all ask `find_emptyings`.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from itertools import takewhile

from matriarch.common.plural import counted

EMPTY_FRACTION = 0.01
"""A recreated database soon has a few rows, such as its first user. A larger remainder suggests a clean-up."""
REPORTED_FOR = timedelta(days=7)
"""A database that stays empty for longer was emptied on purpose, and must be able to become healthy."""
REASON = "DatabaseEmptied"


@dataclass(frozen=True, slots=True, kw_only=True)
class RowCount:
    backup: str
    finished: datetime
    rows: int
    bookkeeping_rows: int = 0  # those of `rows` that every new database has, such as the migration history
    databases: frozenset[str] = frozenset()  # empty if unknown

    @property
    def data_rows(self) -> int:
        return self.rows - self.bookkeeping_rows


@dataclass(frozen=True, slots=True)
class Emptying:
    last_with_data: RowCount
    first_empty: RowCount
    last_empty: RowCount
    is_current: bool  # `last_empty` is the newest backup.

    def is_problem(self, now: datetime) -> bool:
        return self.is_current and now - self.first_empty.finished <= REPORTED_FOR

    def keep_until(self, period: timedelta) -> datetime:
        """Return the end of one more retention period, even if no backup was taken for a long time in between."""
        return max(self.last_with_data.finished + period, self.first_empty.finished) + period

    @property
    def message(self) -> str:
        return (
            f"The database has become empty: {self.last_empty.backup} has {counted(self.last_empty.rows, 'row')}. "
            f"The last backup with data is {self.last_with_data.backup}, with "
            f"{counted(self.last_with_data.rows, 'row')}."
        )


def find_emptyings(newest_first: Sequence[RowCount]) -> list[Emptying]:
    """Return each step from a backup with data to an empty one, newest first."""
    emptyings = []
    later: list[RowCount] = []
    for backup in newest_first:
        if empty := _empty_successors(backup, later):
            emptyings.append(Emptying(backup, empty[0], empty[-1], is_current=empty[-1] is newest_first[0]))
        later.append(backup)
    return emptyings


def find_current_emptying(newest_first: Sequence[RowCount]) -> Emptying | None:
    """Return the emptying that the newest backup belongs to."""
    # The earliest has the real data. A later one concerns only the few rows that were added since.
    return next((emptying for emptying in reversed(find_emptyings(newest_first)) if emptying.is_current), None)


def _empty_successors(before: RowCount, later: list[RowCount]) -> list[RowCount]:
    def is_empty(after: RowCount) -> bool:
        # Older manifests do not count bookkeeping rows, so a database that never had data must not seem to lose any.
        has_lost_data = before.data_rows > 0 and after.rows < before.rows
        return has_lost_data and after.data_rows <= before.data_rows * EMPTY_FRACTION

    comparable = (after for after in reversed(later) if not after.databases or after.databases >= before.databases)
    return list(takewhile(is_empty, comparable))
