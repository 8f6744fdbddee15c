"""Read the WAL around a target time, to find where a recovery to that time must stop.

PostgreSQL stops before the first commit or abort after the time. DROP DATABASE invalidates the database and deletes its
files before it commits, so if it is that first commit, the database is already gone. The recovery then stops before the
drop's first record instead. That state has the same commits. The same goes for a record that cannot be replayed.
"""

from __future__ import annotations

import struct
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from datetime import datetime
from functools import lru_cache

from matriarch.backup.postgresql.recovery.plan import RecoveryPlan
from matriarch.backup.postgresql.wal_archive.names import WalName
from matriarch.backup.postgresql.wal_archive.open_segment import padded, read_open_segment
from matriarch.backup.postgresql.wal_archive.records import Record, read_records, transaction_time
from matriarch.backup.postgresql.wal_archive.restorable import base_of
from matriarch.backup.postgresql.wal_archive.unreplayable import as_unreplayable
from matriarch.backup.postgresql.wal_archive.wal_repository import WalRepository
from matriarch.common.cancellation import StopFlag
from matriarch.common.errors import Corrupt, Refused
from matriarch.decide.restore.pitr import Target, expected_end, route_timelines
from matriarch.decide.restore.recovery_window import timeline_at
from matriarch.postgres.lsn import SEGMENT_SIZE, format_lsn, segment_name

_UPDATE_IN_PLACE = (10, 0x70)  # XLOG_HEAP_INPLACE
_DELETE_DATABASE_FILES = (4, 0x20)  # XLOG_DBASE_DROP
_SHARED_CATALOG = struct.pack("=II", 1664, 0)  # the tablespace pg_global, and no database


@dataclass(frozen=True, slots=True)
class AfterLastCommit:
    """What follows the last transaction that ended by the target time."""

    stop_lsn: int | None
    """The first record that drops a database or cannot be replayed, if one precedes the next end of a transaction."""
    has_later_commit: bool
    """Also true if WAL that cannot be replayed follows a commit at the very time, so that no commit is missing."""
    after_exact_commit: int | None = None
    """If the WAL's last transaction ended at the very time, an LSN between that record and the next."""


@dataclass(frozen=True, slots=True)
class RefinedTarget:
    target: Target
    is_end_of_wal: bool = False
    """PostgreSQL will find no commit at which to stop, but the archive is known to be complete up to the time."""
    is_last_commit: bool = False
    """The time is that of the last commit in the available WAL, as it is stated before a gap."""


def refine_time_target(plan: RecoveryPlan, wal: WalRepository, stop: StopFlag) -> RefinedTarget:
    """Return the target to give PostgreSQL for a plan with a time and a route. This usually reads three segments."""
    time = datetime.fromisoformat(plan.target.value)
    segments = _Segments(plan, wal, stop)
    first = segments.last_begun_by(time)
    records = read_records(first * SEGMENT_SIZE, segments.starting_at(first))
    after = after_last_commit(records, time, since=base_of(plan.opened.body).stop)
    if plan.whole is None and after.after_exact_commit is not None and segments.has_read_last:
        return RefinedTarget(Target("lsn", format_lsn(after.after_exact_commit)), is_last_commit=True)
    if not after.has_later_commit and plan.whole is None:
        return RefinedTarget(plan.target)  # Commits may be missing, so the recovery must fail.
    if after.stop_lsn is not None:
        return RefinedTarget(Target("lsn", format_lsn(after.stop_lsn)))
    return RefinedTarget(plan.target, is_end_of_wal=not after.has_later_commit and segments.has_read_last)


def after_last_commit(records: Iterable[Record], time: datetime, *, since: int) -> AfterLastCommit:
    """A recovery cannot stop before the LSN `since`."""
    stop_lsn = None
    last_end = None
    after_exact_commit = None
    for record in records:
        if record.ends_transaction:
            last_end = transaction_time(record.data)
            if last_end > time:
                return AfterLastCommit(stop_lsn, has_later_commit=True)
            stop_lsn = None
            after_exact_commit = record.lsn + 1 if last_end == time and record.lsn >= since else None
        elif record.lsn < since:
            continue
        elif as_unreplayable(record):
            stop_lsn = stop_lsn or record.lsn
            if last_end == time:
                return AfterLastCommit(stop_lsn, has_later_commit=True)
        elif stop_lsn is None and _may_drop_database(record):
            stop_lsn = record.lsn
    return AfterLastCommit(stop_lsn, has_later_commit=False, after_exact_commit=after_exact_commit)


def _may_drop_database(record: Record) -> bool:
    """VACUUM also updates pg_database in place. Stopping before that does no harm."""
    kind = (record.manager, record.operation)
    return kind == _DELETE_DATABASE_FILES or (kind == _UPDATE_IN_PLACE and _SHARED_CATALOG in record.data)


class _Segments:
    """The segments of a plan's route, by number."""

    def __init__(self, plan: RecoveryPlan, wal: WalRepository, stop: StopFlag) -> None:
        assert plan.archive is not None
        assert plan.route is not None
        base = base_of(plan.opened.body)
        self._open_segment = plan.route.open_segment
        end = plan.route.end // SEGMENT_SIZE + (self._open_segment is not None)
        self._numbers = range(base.stop // SEGMENT_SIZE, end)
        self._likely = expected_end(base, plan.archive, plan.route, plan.target) // SEGMENT_SIZE - 1
        self._timelines = route_timelines(base, plan.archive, plan.route)
        self._wal = wal
        self._stop = stop
        self._read = lru_cache(maxsize=3)(self._download)
        self.has_read_last = False

    def last_begun_by(self, time: datetime) -> int:
        """Return the last segment whose first transaction had ended by the time, or else the first segment.

        The upload times give only a starting point, because the store has another clock, and may be a copy.
        """
        number = max(self._likely, self._numbers.start)
        while number - 1 in self._numbers and not self._begins_by(number, time):
            number -= 1
        while number + 1 in self._numbers and self._begins_by(number + 1, time):
            number += 1
        return number

    def starting_at(self, first: int) -> Iterator[bytes]:
        for number in range(first, self._numbers.stop):
            if (data := self._read(number)) is None:
                return
            yield data
        self.has_read_last = True

    def _begins_by(self, number: int, time: datetime) -> bool:
        data = self._read(number)
        records = read_records(number * SEGMENT_SIZE, [data] if data else [])
        first_end = next((record for record in records if record.ends_transaction), None)
        return first_end is not None and transaction_time(first_end.data) <= time

    def _download(self, number: int) -> bytes | None:
        self._stop.check()
        timeline = timeline_at(self._timelines, number)
        try:
            if self._open_segment is not None and number == self._numbers[-1]:
                return padded(read_open_segment(self._wal, self._open_segment))
            return self._wal.get(WalName(segment_name(timeline, number * SEGMENT_SIZE), "segment"))
        except (Corrupt, Refused):  # The replay reports this, if it needs the segment.
            return None
