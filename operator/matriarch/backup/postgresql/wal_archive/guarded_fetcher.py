"""Fetch WAL for a recovery, but never let it replay a record that `unreplayable.py` finds.

The recovery target is read from the data directory, because a user who starts a restored directory may have changed it.
"""

from __future__ import annotations

import contextlib
import logging
import re
from dataclasses import dataclass
from datetime import datetime, timedelta
from pathlib import Path

from matriarch.backup.postgresql.wal_archive.fetcher import Fetcher, FetchResult
from matriarch.backup.postgresql.wal_archive.names import WalName, history_name, parse
from matriarch.backup.postgresql.wal_archive.open_segment import find_open_segment
from matriarch.backup.postgresql.wal_archive.records import read_records, transaction_time
from matriarch.backup.postgresql.wal_archive.unreplayable import Unreplayable, cut_before, find_unreplayable
from matriarch.common.errors import Refused
from matriarch.common.reasons import Reason
from matriarch.decide.restore.pitr import LATEST, Target
from matriarch.decide.restore.slices import OpenSegment
from matriarch.postgres.lsn import PAGE_SIZE, SEGMENT_SIZE, format_lsn, parse_lsn, segment_name
from matriarch.postgres.timeline import parse_history

log = logging.getLogger(__name__)

_SETTING = re.compile(r"^\s*(recovery_target\w*)\s*=\s*'?([^'#\n]*)", re.MULTILINE)
_BACKUP_START = re.compile(r"START WAL LOCATION: (\S+)")


@dataclass(frozen=True, slots=True)
class ReplayLimit:
    """A record that cannot be replayed, and the times at which the transactions around it ended, if they are known."""

    record: Unreplayable
    segment: WalName  # in which the record ends
    previous_end: datetime | None
    next_end: datetime | None

    def is_passed_by(self, target: Target) -> bool:
        """Return False also if only the replay can show that."""
        if target.kind == "lsn":
            return parse_lsn(target.value) > self.record.lsn
        if target.kind == "time":
            return self.next_end is not None and datetime.fromisoformat(target.value) >= self.next_end
        return target == LATEST

    def refusal(self, last_commit: datetime | None = None) -> Refused:
        """`last_commit` is the last one that was replayed."""
        before_next = self.next_end - timedelta(microseconds=1) if self.next_end else None
        time = before_next or self.previous_end or last_commit
        last = f"the time {time:%Y-%m-%dT%H:%M:%S.%f}Z, or " if time else ""
        return Refused(
            f"{self.record} The last recovery target before that is {last}the LSN {format_lsn(self.record.lsn)}. "
            "Later writes need a logical backup, or a physical one from after that point.",
            reason=Reason.WAL_NOT_REPLAYABLE,
        )


class GuardedFetcher(Fetcher):
    """Needs `pg_wal`. `limit` is set once PostgreSQL has asked for a segment that it may not replay to its end."""

    limit: ReplayLimit | None = None
    _last_missing = WalName("0" * 24, "segment")

    async def fetch(self, text: str) -> FetchResult:
        result = await super().fetch(text)
        name = parse(text)
        if result.word != "ok" or name is None or name.kind != "segment":
            return result
        try:
            await self._in_thread(lambda: self._guard(name, Path(result.text)))
        except Refused as error:
            self.explain(str(error))
            return FetchResult("no", str(error), error.reason)
        except OSError as error:
            return FetchResult("no", f"{name} cannot be checked: {error.strerror}")
        return result

    def _find_slices(self, name: WalName) -> OpenSegment | None:
        """PostgreSQL asks for a missing segment on each earlier timeline too, whose slices may have abandoned WAL."""
        assert self._repository is not None
        if name.start == self._last_missing.start and name.timeline < self._last_missing.timeline:
            return None
        self._last_missing = name
        text = self._repository.get(history_name(name.timeline)) if name.timeline > 1 else None
        history = parse_history(name.timeline, text.decode()) if text else ()
        return find_open_segment(self._repository.store, name, history)

    def _guard(self, name: WalName, file: Path) -> None:
        """End the spooled segment before such a record. Raises Refused if the target is known to lie beyond it."""
        assert self._pg_wal is not None
        data = file.read_bytes()
        since = _backup_start(self._pg_wal.parent)
        found = (find_unreplayable(name.start, data, page, since=since) for page in _previous_pages(self._pg_wal, name))
        if (record := min(filter(None, found), key=lambda record: record.lsn, default=None)) is None:
            return
        self.limit = _limit_at(record, name, data)
        target, is_inclusive = _configured_target(self._pg_wal.parent)
        if self.limit.is_passed_by(target):
            raise self.limit.refusal()
        # PostgreSQL must read the first record at or after such an LSN, and stops without replaying it.
        if target.kind != "lsn" or is_inclusive:
            with file.open("r+b") as segment:
                segment.write(cut_before(record, name.start, data))
            self.explain(f"If the recovery ends before its target, this is why. {self.limit.refusal()}")

    def explain(self, message: str) -> None:
        """PostgreSQL itself reports only that it got no more WAL."""
        log.warning("%s", message)


def _limit_at(record: Unreplayable, name: WalName, data: bytes) -> ReplayLimit:
    previous_end = None
    for each in read_records(name.start, [data]):
        if each.ends_transaction and each.lsn > record.lsn:
            return ReplayLimit(record, name, previous_end, transaction_time(each.data))
        if each.ends_transaction:
            previous_end = transaction_time(each.data)
    return ReplayLimit(record, name, previous_end, None)


def _previous_pages(pg_wal: Path, name: WalName) -> list[bytes]:
    """Return the last page of the preceding segment on each timeline. PostgreSQL keeps that while it needs this one."""
    number = segment_name(1, max(name.start - SEGMENT_SIZE, 0))[8:]
    pages = []
    for path in pg_wal.glob(f"????????{number}"):
        with contextlib.suppress(FileNotFoundError), path.open("rb") as file:
            file.seek(SEGMENT_SIZE - PAGE_SIZE)
            pages.append(file.read(PAGE_SIZE))
    return pages or [b""]


def _backup_start(pgdata: Path) -> int:
    """Replay starts there, and PostgreSQL then renames the label."""
    for name in ("backup_label", "backup_label.old"):
        with contextlib.suppress(FileNotFoundError):
            if match := _BACKUP_START.match((pgdata / name).read_text(errors="replace")):
                return parse_lsn(match[1])
    return 0


def _configured_target(pgdata: Path) -> tuple[Target, bool]:
    """Return the target and recovery_target_inclusive. A target that is not understood counts as none."""
    text = (pgdata / "postgresql.auto.conf").read_text(errors="replace")
    settings = {name: value.strip() for name, value in _SETTING.findall(text)}  # The last value wins.
    is_inclusive = settings.get("recovery_target_inclusive") != "off"
    if settings.get("recovery_target"):
        return Target("immediate"), is_inclusive
    for kind in ("lsn", "time", "xid", "name"):
        with contextlib.suppress(ValueError):
            if value := settings.get(f"recovery_target_{kind}"):
                return Target(kind, value), is_inclusive
    return LATEST, is_inclusive
