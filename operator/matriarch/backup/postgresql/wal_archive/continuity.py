"""Watch, on the primary, how far the archive runs without a gap. `decide/backup/recoverable.py` uses the result.

The archiver knows only what it has uploaded itself. Whether that continues the WAL of earlier primaries shows only in
the store, so the archive is listed once per timeline, and then from the last known segment after each upload.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass

from matriarch.backup.postgresql.wal_archive.names import ENCRYPTED, PLAIN, parse
from matriarch.backup.postgresql.wal_archive.report import ArchiverReport
from matriarch.backup.postgresql.wal_archive.wal_directory import WalDirectory
from matriarch.decide.backup.recoverable import ContinuousWal
from matriarch.decide.restore.recovery_window import timeline_at
from matriarch.postgres.lsn import SEGMENT_SIZE, segment_name
from matriarch.postgres.timeline import Switch
from matriarch.repository.stores.base import Store

log = logging.getLogger(__name__)

POLL_SECONDS = 2.0
MAX_SWITCHES = 200  # in a report; a backup from before them is replaced


@dataclass(slots=True)
class _Run:
    """Consecutive stored segments, by number. `end` is the first that does not belong to it."""

    start: int
    end: int
    stored_at: float


class ArchiveScan:
    """The runs of stored segments along one timeline history. All calls block."""

    def __init__(self, store: Store, place: str, history: tuple[Switch, ...]) -> None:
        self._store = store
        self._place = place
        self.history = history
        first = history[0].parent if history else 1
        self._begins = [(first, 0), *((switch.timeline, switch.lsn // SEGMENT_SIZE) for switch in history)]
        self._runs: list[_Run] = []

    def advance(self, pending: Mapping[str, float], complete_until: float | None) -> ContinuousWal | None:
        """List the new segments, and return the newest run. Both arguments must be from before the call.

        Uploads finish out of order, so the scan stops at a missing segment that is in `pending`, which maps
        the files that wait for archiving to the time of their last write.
        """
        runs = self._runs
        while runs and self._is_stored(runs[-1].start - 1):  # the gap was filled
            runs.pop()
        for number, stored_at in self._stored_from(runs[-1].end if runs else 0):
            if runs and number <= runs[-1].end:
                runs[-1].end = number + 1
            elif runs and (written := pending.get(self._name(runs[-1].end))) is not None:
                if complete_until is not None and written <= complete_until:  # PostgreSQL offered it out of order
                    complete_until = None
                break
            else:
                runs.append(_Run(number, number + 1, stored_at))
        if not runs:
            return None
        return ContinuousWal(
            place=self._place,
            timeline=self._begins[-1][0],
            forks=tuple((switch.parent, switch.lsn) for switch in self.history[-MAX_SWITCHES:]),
            start=runs[-1].start * SEGMENT_SIZE,
            end=runs[-1].end * SEGMENT_SIZE,
            missing=self._name(runs[-1].start - 1),
            started_at=runs[-1].stored_at,
            until=complete_until,
        )

    def _name(self, number: int) -> str:
        number = max(number, 0)
        return segment_name(timeline_at(self._begins, number), number * SEGMENT_SIZE)

    def _is_stored(self, number: int) -> bool:
        name = parse(self._name(number))
        return name is not None and any(self._store.size(name.key(encrypted=form)) for form in (True, False))

    def _stored_from(self, first: int) -> Iterator[tuple[int, float]]:
        """Yield the number and upload time of each segment on the history, in order."""
        text = self._name(first)
        for entry in self._store.list("wal", after=f"wal/{text[:8]}/{text}"):
            name = parse(entry.key.rpartition("/")[2].removesuffix(ENCRYPTED).removesuffix(PLAIN))
            if name is not None and name.kind == "segment" and name.text == self._name(name.start // SEGMENT_SIZE):
                yield name.start // SEGMENT_SIZE, entry.modified.timestamp()


class ContinuityWatch:
    """Keeps `latest` current, with the archiver's own connection to the store."""

    def __init__(self, folder: WalDirectory, endpoint: str | None) -> None:
        self._folder = folder
        self._suffix = f" at {endpoint.rstrip('/')}" if endpoint else ""  # as in `controller.backup.store.address`
        self._store: Store | None = None
        self._scan: ArchiveScan | None = None
        self.latest: ContinuousWal | None = None

    def use_store(self, store: Store) -> None:
        self._store = store
        self._scan = None

    async def run(self, read_report: Callable[[], ArchiverReport]) -> None:
        """Run until cancelled. After a failure, the next upload causes another attempt."""
        scanned = None
        while True:
            await asyncio.sleep(POLL_SECONDS)
            report = read_report()
            if not report.leads or not report.last_name:
                self.latest = scanned = None
            elif (progress := (report.stored, report.complete_until)) != scanned:
                scanned = progress
                try:
                    self.latest = await asyncio.to_thread(self._advance, report)
                except Exception as error:  # noqa: BLE001 - archiving must continue
                    log.warning("cannot check the archive for gaps: %s", error)

    def _advance(self, report: ArchiverReport) -> ContinuousWal | None:
        timeline = int(report.last_name[:8], 16)
        history = self._folder.history(timeline) or ()
        if self._store is None or (timeline > 1 and not history):
            return None
        if (scan := self._scan) is None or scan.history != history:
            scan = self._scan = ArchiveScan(self._store, self._store.address + self._suffix, history)
        files = ((name.text, self._folder.identify(name)) for name in self._folder.ready())
        return scan.advance({name: file.changed_ns / 1e9 for name, file in files if file}, report.complete_until)
