"""Watch, on the primary, how far the archive runs without a gap. `decide/backup/recoverable.py` uses the result.

The archiver knows only what it has uploaded itself. Whether that continues the WAL of earlier primaries shows only in
the store, so the archive is listed once per timeline, and then from the last known segment after each upload.

The first listing goes backwards in batches. However old the archive is, the recoverable time then advances again as
soon as the listing reaches the newest backup.

Objects can also vanish later, so every few minutes the watch proves the newest base backup and the WAL after it again.
`decide/backup/proof.py` uses that result.
"""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, replace
from itertools import takewhile

from matriarch.backup.postgresql.wal_archive.base_finder import BaseFinder
from matriarch.backup.postgresql.wal_archive.names import ENCRYPTED, PLAIN, parse
from matriarch.backup.postgresql.wal_archive.report import ArchiverReport
from matriarch.backup.postgresql.wal_archive.wal_directory import WalDirectory
from matriarch.common.errors import Refused
from matriarch.decide.backup.proof import Proof
from matriarch.decide.backup.recoverable import GAP_GRACE, ContinuousWal
from matriarch.decide.restore.recovery_window import timeline_at
from matriarch.postgres.lsn import SEGMENT_SIZE, parse_lsn, segment_name, segment_start
from matriarch.postgres.timeline import Switch
from matriarch.repository.names import parse_timestamp
from matriarch.repository.stores.base import Store, try_reading

log = logging.getLogger(__name__)

POLL_SECONDS = 2.0
PROOF_SECONDS = 180.0  # With the check that follows, a loss is reported within five minutes.
BATCH = 1990  # earlier segments for each poll, which fit into two pages of a listing
MAX_SWITCHES = 200  # in a report; a backup from before them is replaced


@dataclass(slots=True)
class _Run:
    """Consecutive stored segments, by number. `end` is the first that does not belong to it."""

    start: int
    end: int
    stored_at: float


class ArchiveScan:
    """The newest run of stored segments along one timeline history. All calls block."""

    def __init__(self, store: Store, location: str, history: tuple[Switch, ...], newest_lsn: int = 0) -> None:
        self._store = store
        self._location = location
        self.history = history
        first = history[0].parent if history else 1
        self._begins = [(first, 0), *((switch.timeline, switch.lsn // SEGMENT_SIZE) for switch in history)]
        self._first = newest_lsn // SEGMENT_SIZE - BATCH
        self._run: _Run | None = None
        self.has_more = False  # The run may start earlier than is known so far.
        self._lost: int | None = None  # the last segment that has vanished from a run

    def advance(
        self, pending: Mapping[str, float], complete_until: float | None, newest: str = ""
    ) -> ContinuousWal | None:
        """List the new segments, and return the newest run. The arguments must be from before the call.

        Uploads finish out of order, so the scan stops at a missing segment that is in `pending`, which maps
        the files that wait for archiving to the time of their last write. `newest` is the last segment that was
        uploaded. If the run has it already, as in an idle cluster, nothing is listed.
        """
        had_more = self.has_more
        self.has_more = False  # so that a failure is not retried at every poll
        run = self._run
        known_start = run.start if run else None
        is_current = run is not None and self._name(run.end - 1) == newest
        for number, stored_at in () if is_current else self._stored_from(run.end if run else self._first):
            if run and number <= run.end:
                run.end = number + 1
            elif run and (written := pending.get(self._name(run.end))) is not None:
                if complete_until is not None and written <= complete_until:  # PostgreSQL offered it out of order
                    complete_until = None
                break
            else:
                run = self._run = _Run(number, number + 1, stored_at)
        if run is None:
            return None
        # Another instance may soon fill a new gap. For an older one, `prove` looks.
        if had_more or run.start != known_start or time.time() - run.stored_at < 2 * GAP_GRACE:
            self.has_more = self._extend_backwards(run)
        return ContinuousWal(
            place=self._location,
            timeline=self._begins[-1][0],
            forks=tuple((switch.parent, switch.lsn) for switch in self.history[-MAX_SWITCHES:]),
            start=run.start * SEGMENT_SIZE,
            end=run.end * SEGMENT_SIZE,
            missing=self._name(run.start - 1),
            # The controller reports no gap before a run that has only just started.
            started_at=time.time() if self.has_more else run.stored_at,
            until=complete_until,
        )

    def prove(self, base_lsn: int) -> str:
        """List the run again from a base backup's end, and read from its last segment. Return a segment that is lost.

        The run then starts after the loss.
        """
        if (run := self._run) is None:
            return ""
        base = base_lsn // SEGMENT_SIZE
        if run.start > base:
            self.has_more = self._extend_backwards(run)
        first = max(run.start, base)
        stored = {number for number, _ in takewhile(lambda each: each[0] < run.end, self._stored_from(first))}
        if missing := set(range(first, run.end)) - stored:
            self._lost = max(missing)
            run.start = self._lost + 1
        if run.start < run.end and (key := self._stored_key(run.end - 1)) is not None:
            try_reading(self._store, key)
        return self._name(self._lost) if self._lost is not None and base <= self._lost < run.start else ""

    def _extend_backwards(self, run: _Run) -> bool:
        """Add a batch of earlier segments, such as those behind a filled gap. Return whether there may be more."""
        if self._stored_key(run.start - 1) is None:
            return False
        first = run.start - BATCH
        earlier = dict(takewhile(lambda stored: stored[0] < run.start, self._stored_from(first)))
        while run.start - 1 in earlier:
            run.start -= 1
            run.stored_at = earlier[run.start]
        return run.start == first

    def _name(self, number: int) -> str:
        number = max(number, 0)
        return segment_name(timeline_at(self._begins, number), number * SEGMENT_SIZE)

    def _stored_key(self, number: int) -> str | None:
        name = parse(self._name(number))
        keys = [name.key(encrypted=form) for form in (True, False)] if name else []
        return next((key for key in keys if self._store.size(key)), None)

    def _stored_from(self, first: int) -> Iterator[tuple[int, float]]:
        """Yield the number and upload time of each segment on the history, in order."""
        text = self._name(first)
        for entry in self._store.list("wal", after=f"wal/{text[:8]}/{text}"):
            name = parse(entry.key.rpartition("/")[2].removesuffix(ENCRYPTED).removesuffix(PLAIN))
            if name is not None and name.kind == "segment" and name.text == self._name(name.start // SEGMENT_SIZE):
                yield name.start // SEGMENT_SIZE, entry.modified.timestamp()


class ContinuityWatch:
    """Keeps `latest` and `proof` current, with the archiver's own connection to the store."""

    def __init__(self, folder: WalDirectory, endpoint: str | None) -> None:
        self._folder = folder
        self._suffix = f" at {endpoint.rstrip('/')}" if endpoint else ""  # as in `controller.backup.store.address`
        self._store: Store | None = None
        self._scan: ArchiveScan | None = None
        self._bases: BaseFinder | None = None
        self.latest: ContinuousWal | None = None
        self.proof: Proof | None = None

    def use_store(self, store: Store) -> None:
        self._store = store
        self._scan = None
        self._bases = BaseFinder(store)

    async def run(self, read_report: Callable[[], ArchiverReport]) -> None:
        """Run until cancelled. After a failure, the next upload causes another attempt."""
        scanned = None
        next_proof = 0.0
        while True:
            await asyncio.sleep(POLL_SECONDS)
            report = read_report()
            if not report.leads or not report.last_name:
                self.latest = self.proof = scanned = None
                next_proof = 0.0
                continue
            if self._scan is not None and time.monotonic() >= next_proof:
                next_proof = time.monotonic() + PROOF_SECONDS
                scanned = None  # The proof may shorten the run.
                try:
                    self.proof = await asyncio.to_thread(self._prove, self._scan)
                except Exception as error:  # noqa: BLE001 - archiving must continue, and an outage proves no loss
                    log.warning("cannot prove the base backup: %s", error)
            progress = (report.stored, report.complete_until)
            if progress != scanned or (self._scan is not None and self._scan.has_more):
                scanned = progress
                try:
                    self.latest = await asyncio.to_thread(self._advance, report)
                except Exception as error:  # noqa: BLE001 - archiving must continue
                    log.warning("cannot check the archive for gaps: %s", error)

    def _prove(self, scan: ArchiveScan) -> Proof:
        assert self._store is not None
        assert self._bases is not None
        proof = Proof(place=self._store.address + self._suffix, started_at=time.time())
        try:
            if (base := self._bases.newest_proved()) is None:
                return proof
            assert base.body.physical is not None
            lost_segment = scan.prove(parse_lsn(base.body.physical.stop_lsn))
        except Refused as error:
            return replace(proof, refusal=str(error))
        finished_at = parse_timestamp(base.body.finished).timestamp()
        return replace(proof, base=base.body.id, base_finished_at=finished_at, lost_segment=lost_segment)

    def _advance(self, report: ArchiverReport) -> ContinuousWal | None:
        timeline = int(report.last_name[:8], 16)
        history = self._folder.history(timeline) or ()
        if self._store is None or (timeline > 1 and not history):
            return None
        if (scan := self._scan) is None or scan.history != history:
            location = self._store.address + self._suffix
            scan = self._scan = ArchiveScan(self._store, location, history, segment_start(report.last_name))
        files = ((name.text, self._folder.identify(name)) for name in self._folder.ready())
        pending = {name: file.changed_ns / 1e9 for name, file in files if file}
        return scan.advance(pending, report.complete_until, report.last_name)
