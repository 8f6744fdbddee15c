"""Read the archived WAL of the live server's history with pg_waldump, a few segments at a time. All calls block."""

from __future__ import annotations

import os
import subprocess
import threading
from collections.abc import Iterator
from dataclasses import replace
from datetime import datetime, timedelta
from pathlib import Path

from matriarch.backup.postgresql.installed_tools import find_tool, require_tool
from matriarch.backup.postgresql.recovery.source import RecoverySource
from matriarch.backup.postgresql.wal_archive.names import WalName
from matriarch.backup.postgresql.wal_archive.restorable import ArchiveReader, end_of
from matriarch.backup.postgresql.wal_archive.wal_repository import system_of
from matriarch.common.child_process import ChildProcess
from matriarch.common.errors import Corrupt, Refused
from matriarch.common.reasons import Reason
from matriarch.common.text_limits import MAX_ERROR_EXCERPT
from matriarch.decide.restore.pitr import Archive
from matriarch.decide.restore.recovery_window import timeline_at
from matriarch.decide.restore.segment_ranges import NO_END
from matriarch.postgres.lsn import SEGMENT_SIZE, format_lsn, segment_name
from matriarch.postgres.timeline import WalPosition
from matriarch.repository.manifest_index import ManifestIndex
from matriarch.repository.ownership import read_claim
from matriarch.undo.live import LiveFacts
from matriarch.undo.records import Record, TransactionEnd, XidHorizon, full_xid, parse_record, record_lsn

MAY_STILL_ARRIVE = "After a failover or a store outage, the file may still arrive: try again in a minute."
_REORDERING = timedelta(seconds=10)  # A commit takes its time before it takes its place in the WAL.
_BATCH = 8  # segments for one run of pg_waldump
_LOOKBACK_SEGMENTS = 64  # segments that are listed before the newest backup
_CACHED_SEGMENTS = 16  # segments kept on disk
_DUMP_TIMEOUT = 900.0  # seconds for one batch


class ArchivedWal:
    """The archive without abandoned timelines. `stored` maps segment numbers, in order, to their time of archiving.

    It is listed from shortly before the newest backup, and further back when a search gets there.
    """

    def __init__(self, source: RecoverySource, live: LiveFacts, folder: Path) -> None:
        store = source.open()
        store.check()
        if read_claim(store) is not None and (owner := system_of(store)) != live.system:
            raise Refused(
                f"{store.address} belongs to another cluster: its system identifier is {owner}, and the server's is "
                f"{live.system}. Give the store that this server archives to.",
                reason=Reason.PREFIX_OWNED_BY_ANOTHER,
            )
        self._begins = [(live.history[0].parent if live.history else live.timeline, 0)]
        self._begins += [(switch.timeline, switch.lsn // SEGMENT_SIZE) for switch in live.history]
        self._reader = ArchiveReader(store, source.keys, live.system)
        self._end = NO_END
        self._step = _LOOKBACK_SEGMENTS
        newest = next(ManifestIndex(store).walk(), None)
        self._list_from((end_of(newest.body).lsn // SEGMENT_SIZE if newest else 0) - _LOOKBACK_SEGMENTS)
        while not self.stored and self._listed_from:
            self._list_earlier()
        if not self.stored:
            raise Refused(
                f"{store.address} has no WAL archive of this server, which undo needs. Without Kubernetes, "
                "`matriarch serve --continuous` keeps one. `matriarch restore --table` also works with other backups.",
                reason=Reason.WAL_MISSING,
            )
        require_tool("pg_waldump", live.major)
        self.live = live
        self.last = max(self.stored)
        self._end = self.last + 1  # A later listing must not move the end.
        self._source = source
        self._folder = folder
        self._repository = source.open_wal(live.system)
        self._cached: dict[int, Path] = {}

    def archive_since(self, position: WalPosition) -> Archive:
        full_archive = self._reader.since(position)
        timelines = dict(self._begins)
        return replace(
            full_archive,
            histories={t: history for t, history in full_archive.histories.items() if t in timelines},
            unread={t: error for t, error in full_archive.unread.items() if t in timelines},
            segments=full_archive.stored.select(full_archive.stored.along(self._begins, 0, self._end)),
        )

    def _list_from(self, first: int) -> None:
        first = max(first, 0)
        archive = self.archive_since(WalPosition(timeline_at(self._begins, first), first * SEGMENT_SIZE))
        self.stored = {number: time for (_, number), time in archive.segments.items() if number >= first}
        self._listed_from = first

    def _list_earlier(self) -> None:
        self._step *= 4
        self._list_from(self._listed_from - self._step)

    def _has(self, number: int) -> bool:
        while 0 <= number < self._listed_from:
            self._list_earlier()
        return number in self.stored

    def name(self, number: int) -> str:
        return segment_name(timeline_at(self._begins, number), number * SEGMENT_SIZE)

    def full_xid(self, xid: int) -> int:
        return full_xid(xid, self.live.next_xid)

    def first_missing(self, number: int) -> int:
        """Return the first segment from `number` onward that is not archived."""
        while self._has(number):
            number += 1
        return number

    def read(self, start: int, until: int | None = None, *, rows: bool = False) -> Iterator[Record]:
        """Yield the records from the LSN `start` up to the segment `until`, a gap, or the end of the archive."""
        end = start // SEGMENT_SIZE
        size = 1
        is_resumed = False
        limit = min(self.first_missing(end), until or self.last + 1)
        while end < limit:
            end = min(end + size, limit)
            size = min(2 * size, _BATCH)
            # A record can span batches, so each batch starts again at the last record of the previous one.
            lines = self._dump(start, end, rows=rows)
            last = b""
            if is_resumed:
                next(lines, None)
            for line in lines:
                if line.startswith(b"rmgr: "):
                    last = line
                if (record := parse_record(line)) is not None:
                    yield record
            if (lsn := record_lsn(last)) is not None:
                start = lsn
                is_resumed = True

    def read_until(self, start: int, until: datetime | None, *, rows: bool = False) -> Iterator[Record]:
        """Like `read`, but stop soon after the time `until`."""
        for record in self.read(start, rows=rows):
            yield record
            if until and isinstance(record, TransactionEnd) and record.time - _REORDERING > until:
                return

    def oldest_connected(self, number: int, lowest: int) -> int:
        """Return the oldest segment, down to `lowest`, from which the archive reaches `number` without a gap."""
        while number > lowest and self._has(number - 1):
            number -= 1
        return number

    def start_before(self, since: datetime) -> tuple[int, bool]:
        """Return an LSN before the commits from `since` onward, and whether a missing segment may have some of them."""
        while self._listed_from and min(self.stored.values()) >= since:
            self._list_earlier()
        first = next((number for number, time in self.stored.items() if time >= since), self.last)
        oldest = first
        while self._has(oldest - 1):
            oldest -= 1
            if horizon := self.first_horizon(oldest, oldest + 1):
                return horizon.lsn, False
        return oldest * SEGMENT_SIZE, oldest == first > 1

    def first_horizon(self, number: int, until: int) -> XidHorizon | None:
        records = self.read(number * SEGMENT_SIZE, until)
        return next((record for record in records if isinstance(record, XidHorizon)), None)

    def horizon_before(self, xid: int) -> XidHorizon | None:
        """Return a position shortly before the transaction began, or None if the archive begins too late.

        Mistakes are usually recent, so the search goes back in growing steps before it bisects.
        """
        while (horizon := self._listed_horizon_before(xid)) is None and self._listed_from:
            self._list_earlier()
        return horizon

    def _listed_horizon_before(self, xid: int) -> XidHorizon | None:
        numbers = list(self.stored)
        low = 0
        high = len(numbers)
        step = 1
        best = None
        while low < high:
            middle = max((low + high) // 2, high - step)
            step = 2 * step
            horizon = None
            index = middle
            while horizon is None and index < high:  # once for each run of segments between gaps
                horizon = self.first_horizon(numbers[index], numbers[high - 1] + 1)
                index += self.first_missing(numbers[index]) - numbers[index]
            if horizon is None or self.full_xid(horizon.next_xid) > xid:
                high = middle
            else:
                best = horizon
                low = numbers.index(horizon.lsn // SEGMENT_SIZE) + 1
        return best

    def _download(self, numbers: range) -> None:
        for number in [n for n in self._cached if n not in numbers][: -(_CACHED_SEGMENTS - _BATCH)]:
            self._cached.pop(number).unlink()
        for number in numbers:
            self._source.stop.check()
            if number in self._cached:
                continue
            if (data := self._repository.get(WalName(self.name(number), "segment"))) is None:
                raise Refused(f"{self.name(number)} has left the archive meanwhile.", reason=Reason.WAL_MISSING)
            # pg_waldump reads only one timeline, so every segment gets its name on timeline 1.
            self._cached[number] = self._folder / segment_name(1, number * SEGMENT_SIZE)
            self._cached[number].write_bytes(data)
            self._source.tracker.count(SEGMENT_SIZE)

    def _dump(self, start: int, end: int, *, rows: bool) -> Iterator[bytes]:
        self._download(range(start // SEGMENT_SIZE, end))
        managers = ("Transaction", "Standby", "XLOG", *(("Heap", "Heap2", "Storage") if rows else ()))
        command = [find_tool("pg_waldump", self.live.major), f"--path={self._folder}", f"--start={format_lsn(start)}"]
        command += [f"--end={format_lsn(end * SEGMENT_SIZE)}", *(f"--rmgr={name}" for name in managers)]
        environment = {"PATH": os.environ.get("PATH", ""), "LC_ALL": "C", "TZ": "UTC"}
        pipe = subprocess.PIPE
        with ChildProcess[bytes](
            command, env=environment, stdin=subprocess.DEVNULL, stdout=pipe, stderr=pipe
        ) as process:
            assert process.stdout is not None
            timer = threading.Timer(_DUMP_TIMEOUT, process.kill)
            timer.daemon = True
            timer.start()
            try:
                yield from process.stdout
                stderr = " ".join(process.communicate()[1].decode(errors="replace").split())[-MAX_ERROR_EXCERPT:]
            finally:
                timer.cancel()
                process.kill()
        self._source.stop.check()
        is_inside_record = start % SEGMENT_SIZE == 0 and "could not find a valid record" in stderr
        if process.returncode != 0 and not is_inside_record:
            raise Corrupt(
                f"pg_waldump cannot read the WAL after {format_lsn(start)}: {stderr or 'it was killed'}",
                reason=Reason.OBJECT_CORRUPT,
            )
