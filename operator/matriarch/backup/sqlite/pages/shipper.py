"""Keep one store up to date with the changed pages of one SQLite file.

Each round scans the file if it has changed, and uploads the difference. The shipper follows the newest backup, and
takes none itself: `needs_base` asks for one. No lock is held during an upload or between rounds.
"""

from __future__ import annotations

import contextlib
import logging
import math
import tempfile
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime, timedelta
from pathlib import Path

from matriarch.backup.continuous import ContinuousState, Failure, require_decrypting_key
from matriarch.backup.sqlite.pages.chain_writer import ChainWriter, PendingChangeSet, find_base
from matriarch.backup.sqlite.pages.scan import FileStamp, scan
from matriarch.backup.sqlite.pod_volume import undisturbed
from matriarch.common.backoff import backoff
from matriarch.common.cancellation import StopFlag
from matriarch.common.errors import MatriarchError, Refused
from matriarch.common.reasons import Reason
from matriarch.common.scratch import keeping_reserve
from matriarch.decide.sqlite.scan_pace import ScanCost, seconds_between_scans
from matriarch.repository.base_proof import prove_base, unreadable
from matriarch.repository.crypto.keys import Kek
from matriarch.repository.stores.base import Store
from matriarch.sql.sqlite.database import translate_errors

log = logging.getLogger(__name__)

STORE_OUTAGE = 10.0  # seconds for which a request is retried before the round fails
RETRY_SECONDS = 5.0
BASE_POLL_SECONDS = 1.0
IDLE_RECORD_SECONDS = 60.0
DAMAGE_POLL_SECONDS = 45.0  # so that every second round reads the records, at the default interval
REVIEW_SECONDS = 180.0  # between two checks that the base and the chain are still in the store, and can be read
FINAL_ROUND_SECONDS = 10.0
LONG_CHAIN = 25_000  # change sets: over a week at the default interval
_IN_MEMORY_BYTES = 4 << 20  # More changed pages wait in a temporary file that has no name.


@dataclass(frozen=True, slots=True)
class Destination:
    store: Store
    key: Kek | None = field(repr=False)


class Shipper:
    """`state` and `needs_base` may be read from any thread."""

    def __init__(
        self, path: Path, connect: Callable[[], Destination], interval: float, stop: StopFlag, *, scanners: int = 1
    ) -> None:
        """`connect` is called again from time to time, because keys and credentials may change."""
        self.state = ContinuousState()
        self.needs_base = False
        self._path = path
        self._connect = connect
        self._interval = interval
        self._stop = stop
        self._scanners = scanners
        self._finishing = threading.Event()
        self._destination: Destination | None = None
        self._writer: ChainWriter | None = None
        self._pending: PendingChangeSet | None = None
        self._stored_stamp: FileStamp | None = None
        self._manifest_keys: list[str] = []
        self._read_failure: Failure | None = None  # of the last proof of the base
        self._cost: ScanCost | None = None
        # These are by the monotonic clock.
        self._next_scan = self._next_review = self._next_idle_record = self._next_damage_poll = -math.inf

    @property
    def has_chain(self) -> bool:
        return self._writer is not None

    @property
    def effective_interval(self) -> float:
        """The seconds between two scans of a busy database."""
        if self._cost is None:
            return self._interval
        return max(self._interval, seconds_between_scans(self._cost, self._scanners))

    def run(self) -> None:
        """Ship until `finish` is called. Failures are reported in `state`, and retried."""
        failures = 0
        while not self._finishing.is_set():
            start = time.monotonic()
            self._attempt()
            has_failed = self.state.failure not in (None, self._read_failure)
            failures = failures + 1 if has_failed else 0
            if failures:
                delay = backoff(failures, RETRY_SECONDS, self._interval)
            else:
                delay = self._interval if self.has_chain else BASE_POLL_SECONDS
            next_round = start + delay if self._pending else max(start + delay, self._next_scan)
            self._finishing.wait(next_round - time.monotonic())
        if not self._stop.is_set():
            self._next_idle_record = -math.inf
            self._attempt()  # An orderly shutdown loses nothing.
        self.close()

    def close(self) -> None:
        """End the chain, and discard the changes that were not uploaded."""
        if self._pending is not None:
            self._pending.pages.close()
        self._writer = self._pending = self._stored_stamp = self._read_failure = None

    def finish(self) -> None:
        """Ask `run` for a last round. The caller sets the stop flag if that takes over FINAL_ROUND_SECONDS."""
        self._finishing.set()

    def _attempt(self) -> None:
        try:
            self.ship()
        except MatriarchError as error:
            self._fail(Failure.of(error))
        except Exception:  # A bug must not end the backups for good.
            log.exception("storing the changed pages failed")
            self._fail(Failure(Reason.INTERNAL, "Internal error: see the log for details."))

    def _fail(self, failure: Failure) -> None:
        if self._writer is not None:
            self._writer.has_failed = True
        if not self._stop.is_set():
            self.state = replace(self.state, failure=failure)
        self._next_review = -math.inf

    def ship(self) -> None:
        """Run one round. Raises MatriarchError."""
        is_review = time.monotonic() >= self._next_review or self._suspects_damage()
        if is_review or self._destination is None:
            self._reconnect()
        assert self._destination is not None
        store = self._destination.store
        if self._pending is not None:
            self._upload(self._pending)
            if time.monotonic() < self._next_scan and not self._finishing.is_set():
                return
        now = datetime.now(UTC)
        is_idle = self._stored_stamp is not None and self._stored_stamp == FileStamp.read(self._path)
        if not is_idle or is_review or time.monotonic() >= self._next_idle_record:
            self._follow_newest_backup(self._destination, is_review=is_review)
        if self._writer is None:
            self.state = ContinuousState()
            return
        if not is_idle or not self._writer.length:
            now = self._store_changes(self._writer)
        self._writer.note_unchanged(now)
        if time.monotonic() >= self._next_idle_record:
            self._writer.record_idle(store, now)
            self._next_idle_record = time.monotonic() + IDLE_RECORD_SECONDS
        self._report_stored(now)

    def _report_stored(self, until: datetime) -> None:
        self.state = ContinuousState(None if self._read_failure else until, self._read_failure)

    def _suspects_damage(self) -> bool:
        """Poll for a lost end, and for the record that `verify`, a drill or a restore leaves when it meets damage."""
        if self._writer is None or self._destination is None or time.monotonic() < self._next_damage_poll:
            return False
        self._next_damage_poll = time.monotonic() + DAMAGE_POLL_SECONDS
        return self._writer.needs_review(self._destination.store)

    def _reconnect(self) -> None:
        destination = self._connect()
        require_decrypting_key(destination.key)
        destination.store.check()
        if self._destination is not None and self._destination.store.address != destination.store.address:
            self.close()
        self._destination = destination

    def _follow_newest_backup(self, destination: Destination, *, is_review: bool) -> None:
        """Start a new chain if there is a better base, or if the present chain is broken."""
        store = destination.store
        if not is_review and self._list_manifests(store) == self._manifest_keys:
            return
        keys = self._list_manifests(store)  # before the search, so that a backup in between is noticed next time
        base = find_base(store, self._path, destination.key)
        writer = self._writer
        if writer is not None and not (writer.review(store) and self._may_be_intact(store, writer)):
            # Its recovery point must not be stated while the base of the next chain is downloaded.
            self.state = ContinuousState(failure=self.state.failure)
            self.close()
        if base is None:
            self.close()
        elif self._writer is None or self._writer.base.body.id != base.body.id:
            self.needs_base = False
            self._writer = ChainWriter(store, base, self._stop)
            self._read_failure = None
        self.needs_base = self._writer is None or self._writer.length >= LONG_CHAIN
        self._manifest_keys = [key for key in keys if key > self._listing_start()]
        self._next_review = time.monotonic() + REVIEW_SECONDS
        self._next_damage_poll = time.monotonic() + DAMAGE_POLL_SECONDS

    def _may_be_intact(self, store: Store, writer: ChainWriter) -> bool:
        """A base that cannot be read is not lost, so its chain continues for when it can."""
        try:
            is_proved = prove_base(store, writer.base.manifest)
        except Refused as refusal:
            self._read_failure = Failure.of(unreadable(store, refusal))
            return True
        self._read_failure = None
        return is_proved

    def _list_manifests(self, store: Store) -> list[str]:
        return [entry.key for entry in store.list("manifests", after=self._listing_start())]

    def _listing_start(self) -> str:
        """Only the base and the later backups matter. An old store may have thousands of others."""
        return self._writer.base.manifest.key.removesuffix(".json") if self._writer else ""

    def _store_changes(self, writer: ChainWriter) -> datetime:
        """Return the time before which every commit is now in the store."""
        self._stored_stamp = None
        interval = timedelta(seconds=self.effective_interval)
        with contextlib.ExitStack() as cleanup:
            spool = cleanup.enter_context(tempfile.SpooledTemporaryFile(_IN_MEMORY_BYTES))
            pages = keeping_reserve(spool, Path(tempfile.gettempdir()))
            with undisturbed(self._path, self._stop, shared=True):
                stamp = FileStamp.read(self._path)
                is_settled = stamp is not None and stamp.is_settled
                start = time.monotonic()
                # A scan that fails may have cost as much as one that succeeds.
                cpu_start = time.thread_time()
                try:
                    result = scan(self._path, writer.hashes, pages, self._stop)
                except MatriarchError:
                    spent = ScanCost(cpu_seconds=time.thread_time() - cpu_start, blocked_seconds=0)
                    self._next_scan = start + seconds_between_scans(spent, self._scanners)
                    raise
            self._cost = result.cost
            self._next_scan = start + seconds_between_scans(result.cost, self._scanners)
            if (pending := writer.prepare(result, pages, interval)) is not None:
                self._pending = pending
                cleanup.pop_all()  # The pages must outlive a failed upload.
        if self._pending is not None:
            self._upload(self._pending)
        self._stored_stamp = stamp if is_settled else None
        return result.began

    def _upload(self, pending: PendingChangeSet) -> None:
        assert self._writer is not None
        assert self._destination is not None
        with translate_errors(f"the changed pages in {tempfile.gettempdir()}"):
            self._writer.append(self._destination.store, pending, self._stop)
        pending.pages.close()
        self._pending = None
        self._next_idle_record = time.monotonic() + IDLE_RECORD_SECONDS
        self._report_stored(pending.scan.began)
