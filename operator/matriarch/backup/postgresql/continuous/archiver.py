"""Keep one server's WAL archive in one store up to date, with the base backups that it needs.

Three tasks share a connection's lifetime. One watches the server and never waits for the store, so that a failing
store cannot make the slot retain WAL without a limit. The others upload segments and take base backups. The store has
all essential state, so the process can be killed at any time.
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections import deque
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from datetime import UTC, datetime

from matriarch.backup.continuous import ContinuousState, Failure, tablespace_refusal
from matriarch.backup.postgresql.continuous.base_backups import take_base_backup
from matriarch.backup.postgresql.continuous.copier import Segment, SegmentCopier, copy_open_commits
from matriarch.backup.postgresql.continuous.folder import ArchiveFolder
from matriarch.backup.postgresql.continuous.live_wal import LiveWal, open_live_wal
from matriarch.backup.postgresql.continuous.slicer import Slicer
from matriarch.backup.postgresql.wal_archive.fault_records import note_gap
from matriarch.backup.postgresql.wal_archive.report import ArchiveReason
from matriarch.common.backoff import backoff
from matriarch.common.cancellation import StopFlag, in_thread, together
from matriarch.common.errors import MatriarchError, Refused, Unavailable
from matriarch.common.progress import size
from matriarch.common.reasons import Reason
from matriarch.decide.backup.continuous_wal import (
    MAX_BASES_PER_HOUR,
    Coverage,
    is_base_due,
    retained_wal_limit,
    slot_position,
)
from matriarch.decide.restore.recovery_window import BaseBackup
from matriarch.postgres.lsn import SEGMENT_SIZE
from matriarch.repository import generations
from matriarch.repository.base_proof import unreadable
from matriarch.repository.crypto.keys import Kek
from matriarch.repository.spec import StoreSpec
from matriarch.repository.stores.factory import open_store
from matriarch.sql.server import Server

MIN_INTERVAL = 45.0  # seconds between idle records, and between switches, each of which costs the server a segment
SLICES_PER_INTERVAL = 3
MAX_OPEN_SECONDS = 1200.0  # A segment with slices is then closed, which bounds their number.
POLL_SECONDS = 1.0
INSPECTION_SECONDS = 60.0
RETENTION_SECONDS = 6 * 3600.0
_SLICE_PATIENCE = 10.0  # seconds by which a slice may be late
_MAX_RETRY_SECONDS = 10.0
_REFUSED_RETRY_SECONDS = 30.0
_MAX_BASE_RETRY_SECONDS = 3600.0
_BASES_MAX_AGE = 600.0  # Another process may take a base backup.
_WAL_GAP = "WalGap"
_AFTER_GAP = (
    "Times from then until the end of the next base backup cannot be restored; `matriarch verify --recovery` lists "
    "those that can."
)
_OPEN_GAP = Failure(_WAL_GAP, f"The archive has a gap. {_AFTER_GAP}")
_GAP_REASONS = (Reason.WAL_MISSING, ArchiveReason.BAD_SEGMENT, Reason.WAL_NOT_REPLAYABLE)


@dataclass(frozen=True, slots=True, kw_only=True)
class ArchiveRequest:
    server: Server
    store: StoreSpec
    keys: tuple[Kek, ...] = field(repr=False)  # empty for an unencrypted archive
    interval: float
    apply_retention: Callable[[ArchiveFolder, StopFlag], str]
    """Expires base backups and WAL, and returns a sentence if it deleted any. Blocks."""
    find_folder: Callable[[int], Awaitable[StoreSpec]]
    """Returns the store's generation for a system identifier."""
    on_event: Callable[[str, str], None]
    """Receives a reason and a message, as `on_warning` does."""
    on_warning: Callable[[str, str], None]


@dataclass(frozen=True, slots=True)
class _Claim:
    spec: StoreSpec
    system: int
    slot: str


@dataclass(slots=True)
class _Progress:
    """What outlives a connection."""

    recovery_point: datetime | None = None
    upload_failure: Failure | None = None
    base_failure: Failure | None = None
    read_failure: Failure | None = None  # of the last proof
    record_failure: Failure | None = None  # of the idle record
    unsent: Segment | None = None  # A restart of the server may remove its own copy.
    switched_at: float = float("-inf")  # when a segment was last closed, by the monotonic clock
    retention_at: float = float("-inf")
    base_failures: int = 0
    base_not_before: float = 0.0
    bases_taken_at: deque[float] = field(default_factory=lambda: deque(maxlen=MAX_BASES_PER_HOUR))
    has_gap: bool = False  # until a base backup follows it


class ServerArchiver:
    def __init__(self, request: ArchiveRequest) -> None:
        self._request = request
        self._progress = _Progress()
        self._claim: _Claim | None = None
        self._reported: set[str] = set()

    @property
    def state(self) -> ContinuousState:
        progress = self._progress
        failure = progress.upload_failure or progress.base_failure or progress.read_failure or progress.record_failure
        return ContinuousState(None if progress.read_failure else progress.recovery_point, failure)

    async def run(self) -> None:
        """Run until cancelled."""
        failures = 0
        while True:
            started = time.monotonic()
            try:
                await self._attempt()
            except MatriarchError as error:
                self._progress.upload_failure = Failure.of(error)
                failures = 1 if time.monotonic() - started > _MAX_RETRY_SECONDS else failures + 1
                longest = _REFUSED_RETRY_SECONDS if isinstance(error, Refused) else _MAX_RETRY_SECONDS
                await asyncio.sleep(backoff(failures, POLL_SECONDS, longest))

    async def finish(self, stop: StopFlag) -> None:
        """Archive every commit up to now. `run` keeps the slot meanwhile. Raises MatriarchError."""
        request = self._request
        async with open_live_wal(request.server, stop) as live:
            system = live.facts.system
            spec = self._claim.spec if self._claim is not None else await request.find_folder(system)
            folder = ArchiveFolder(spec, request.keys, system, stop)
            bases = await in_thread(lambda: folder.bases(live.facts))
            copier = await copy_open_commits(live, folder, await live.sample()) if bases else None
            if copier is None or not copier.continues(bases):
                raise Refused(
                    f"{folder.store.address} has no base backup that the newest WAL continues.",
                    reason=Reason.FULL_BACKUP_NEEDED,
                )

    async def _attempt(self) -> None:
        """A task group that fails while it is cancelled raises only the failure, which must not cause a retry."""
        attempt = asyncio.create_task(self._connect_and_archive())
        try:
            await asyncio.wait([attempt])
        finally:
            attempt.cancel()
            await asyncio.gather(attempt, return_exceptions=True)
        attempt.result()

    async def _connect_and_archive(self) -> None:
        """Return only after a new generation was started."""
        stop = StopFlag()
        request = self._request
        await self._send_unsent(stop)
        async with open_live_wal(request.server, stop) as live:
            claim = await self._claim_folder(live.facts.system, stop)
            await live.create_slot(claim.slot)
            for warning in set(live.facts.warnings) - self._reported:
                self._reported.add(warning)
                request.on_warning("MoreWalForOthers", warning)
            folder = ArchiveFolder(claim.spec, request.keys, claim.system, stop)
            connection = _Connection(request, self._progress, live, folder, Coverage(await live.sample()), stop)
            try:
                await connection.run()
            except Refused as error:
                if error.reason != ArchiveReason.SPLIT_BRAIN:
                    raise
                await self._start_generation(claim.system, error)

    async def _send_unsent(self, stop: StopFlag) -> None:
        """This needs no server, so that the last segment of a lost one still arrives."""
        unsent = self._progress.unsent
        if unsent is None or self._claim is None:
            return
        folder = ArchiveFolder(self._claim.spec, self._request.keys, self._claim.system, stop)
        with contextlib.suppress(MatriarchError):  # The server must get its slot even while the store fails.
            await in_thread(lambda: folder.publish(unsent.name, unsent.data))
            self._progress.unsent = None

    async def _claim_folder(self, system: int, stop: StopFlag) -> _Claim:
        """While the store is unavailable, the folder of the previous connection still applies."""
        previous = self._claim
        try:
            spec = await self._request.find_folder(system)
            slot = await in_thread(ArchiveFolder(spec, self._request.keys, system, stop).claim)
        except Unavailable:
            if previous is None or previous.system != system:
                raise
            return previous
        self._claim = _Claim(spec, system, slot)
        if previous is not None and previous != self._claim:
            self._progress = _Progress(switched_at=self._progress.switched_at)
        return self._claim

    async def _start_generation(self, system: int, cause: Refused) -> None:
        request = self._request
        self._progress = _Progress()
        self._claim = None

        def start() -> str:
            spec = generations.add_generation(request.store, open_store(request.store))
            folder = ArchiveFolder(spec, request.keys, system, StopFlag())
            folder.claim()
            return folder.store.address

        address = await in_thread(start)
        message = (
            f"{cause} The server was reverted, or it is a copy. Its backups continue in {address}, and the older ones "
            "stay until you delete them. If the original is still in use, give the copy its own store."
        )
        request.on_warning("WalDiverged", message)


class _Connection:
    """The work during one session with a slot. It ends with the error of that session, or with diverged WAL."""

    def __init__(
        self,
        request: ArchiveRequest,
        progress: _Progress,
        live: LiveWal,
        folder: ArchiveFolder,
        coverage: Coverage,
        stop: StopFlag,
    ) -> None:
        self._request = request
        self._progress = progress
        self._live = live
        self._folder = folder
        self._coverage = coverage
        self._stop = stop
        self._first_closed = coverage.latest.closed
        self._copier: SegmentCopier | None = None  # until the archive's end is known
        self._slicer: Slicer | None = None
        self._sliced_at = float("-inf")
        self._sampled = asyncio.Event()
        self._tablespace_before: int | None = None  # an LSN before which a tablespace that still exists was created
        self._bases: list[BaseBackup] = []
        self._bases_read_at = float("-inf")
        self._recorded: tuple[int, float] | None = None  # the position and the monotonic time of the last record

    async def run(self) -> None:
        try:
            await together(self._watch_server(), self._upload(), self._keep_base_backups())
        finally:
            if self._copier is not None:
                self._progress.unsent = self._copier.unsent

    @property
    def _archived(self) -> int:
        return self._copier.archived if self._copier is not None else self._first_closed

    @property
    def _is_far_behind(self) -> bool:
        return self._coverage.latest.flushed - self._archived > self._wal_limit

    @property
    def _wal_limit(self) -> int:
        return retained_wal_limit(self._live.facts.max_wal_size, self._folder.free_when_full)

    @property
    def _has_base(self) -> bool:
        return self._copier is not None and self._copier.continues(self._bases)

    @property
    def _is_paused(self) -> bool:
        """WAL is of no use without a base backup, and a tablespace prevents one."""
        return not self._has_base and bool(self._coverage.latest.tablespaces)

    @property
    def _is_skipping_open_segment(self) -> bool:
        """A base backup that ended in this segment could not be continued, so it must be closed first."""
        return self._archived > self._coverage.latest.closed and not self._has_base

    async def _watch_server(self) -> None:
        held_from = 0
        try:
            while True:
                await self._sample()
                if self._is_skipping_open_segment and not self._is_paused:
                    await self._live.force_switch()
                    await self._sample()
                elif self._is_switch_due():
                    await self._live.switch(self._coverage.latest)
                    self._progress.switched_at = time.monotonic()
                    await self._sample()
                position = slot_position(self._archived, self._coverage.latest.flushed, self._wal_limit)
                # Until the archive's end is known, it may need the earlier WAL that a new slot retains.
                if position > held_from and (self._copier is not None or self._is_far_behind):
                    await self._live.advance_slot(position)
                    held_from = position
                await asyncio.sleep(POLL_SECONDS)
        finally:
            self._stop.set()  # The other tasks may be waiting for the store in threads.

    async def _sample(self) -> None:
        sample = await self._live.sample()
        if sample.closed > self._coverage.latest.closed:
            self._progress.switched_at = time.monotonic()
        self._coverage.add(sample)
        self._tablespace_before = (self._tablespace_before or sample.needs) if sample.has_outside_tablespace else None
        self._sampled.set()

    def _is_switch_due(self) -> bool:
        copier = self._copier
        # While uploads fail, the open segment is the safest place for commits: even a restart keeps it.
        if copier is None or copier.is_behind or self._progress.upload_failure is not None or self._is_paused:
            return False
        if time.monotonic() - self._progress.switched_at < self._request.interval:
            return False
        return self._has_open_commits(copier) and not self._do_slices_suffice(copier)

    def _has_open_commits(self, copier: SegmentCopier) -> bool:
        return self._coverage.has_open_commits(copier.archived) or not copier.ends_between_records

    def _do_slices_suffice(self, copier: SegmentCopier) -> bool:
        """Whatever keeps them from advancing the recovery point, a switch is the remedy."""
        slicer = self._slicer_of(copier)
        point = self._progress.recovery_point
        if slicer.needs_switch or point is None:
            return False
        began_at = slicer.writer.began_at
        if began_at is not None and time.monotonic() - began_at >= MAX_OPEN_SECONDS:
            return False
        return (self._coverage.latest.time - point).total_seconds() < self._request.interval + _SLICE_PATIENCE

    def _slicer_of(self, copier: SegmentCopier) -> Slicer:
        if self._slicer is None or self._slicer.writer.segment.start != copier.archived:
            self._slicer = Slicer(self._live, self._folder, copier.archived, copier.last_page)
        return self._slicer

    async def _upload(self) -> None:
        failures = 0
        while True:
            try:
                await self._upload_once()
            except MatriarchError as error:
                if isinstance(error, Refused) and error.reason == ArchiveReason.SPLIT_BRAIN:
                    raise
                failures += 1
                self._progress.upload_failure = self._upload_failure(error)
                await asyncio.sleep(backoff(failures, POLL_SECONDS, _MAX_RETRY_SECONDS))
            else:
                failures = 0
                self._progress.upload_failure = None
                if self._copier is None or not self._copier.is_behind:
                    self._sampled.clear()
                    await self._sampled.wait()  # A restart removes a closed segment, so read it without delay.

    def _upload_failure(self, error: MatriarchError) -> Failure:
        if not self._is_far_behind:
            return Failure.of(error)
        return Failure(
            "ArchiveBehind",
            f"More than {size(self._wal_limit)} of WAL (at most max_wal_size) is not archived, so the server no "
            f"longer keeps it, and the archive may get a gap. {error}",
        )

    async def _upload_once(self) -> None:
        copier = self._copier or await self._resume()
        try:
            if copier.is_behind and not self._is_paused:
                await copier.copy_next()
            copier.require_replayable()
            self._require_no_earlier_tablespace(copier)
        except Refused as error:
            if error.reason not in _GAP_REASONS:
                raise
            self._skip_gap(copier, error)
        self._follow_tablespaces(copier)
        if self._is_record_due(copier):
            await self._record(copier)
        if self._is_slice_due(copier):
            started = time.monotonic()
            self._advance_to(await self._slicer_of(copier).copy(self._coverage.latest))
            self._sliced_at = started

    async def _record(self, copier: SegmentCopier) -> None:
        """A store may refuse only further versions of that one object, which must not keep commits out of it."""
        try:
            self._advance_to(await copier.record())
        except Refused as error:
            self._progress.record_failure = Failure.of(error)
        else:
            self._progress.record_failure = None
        self._recorded = (copier.archived, time.monotonic())

    def _advance_to(self, until: datetime | None) -> None:
        if until is not None and self._has_base:  # An inspection may have found a loss meanwhile.
            self._progress.recovery_point = max(until, self._progress.recovery_point or until)

    def _is_slice_due(self, copier: SegmentCopier) -> bool:
        is_open = copier.archived == self._coverage.latest.closed
        if not self._has_base or not is_open or not self._has_open_commits(copier):
            return False
        slicer = self._slicer_of(copier)
        interval = self._request.interval
        if slicer.snapshot != self._coverage.latest.snapshot:
            interval /= SLICES_PER_INTERVAL
        waited = time.monotonic() - max(self._sliced_at, self._progress.switched_at)
        return not slicer.needs_switch and waited >= interval

    def _require_no_earlier_tablespace(self, copier: SegmentCopier) -> None:
        """Release 0.7 archived past CREATE TABLESPACE. No base backup can have followed while the tablespace exists."""
        if self._has_base and self._tablespace_before is not None and copier.archived >= self._tablespace_before:
            raise Refused("The WAL cannot be replayed beyond CREATE TABLESPACE.", reason=Reason.WAL_NOT_REPLAYABLE)

    def _follow_tablespaces(self, copier: SegmentCopier) -> None:
        """Store nothing while paused, so that the archive ends with the last commits that can be restored."""
        progress = self._progress
        if self._is_paused:
            copier.skip_to(self._coverage.latest.closed)
            progress.base_failure = Failure.of(tablespace_refusal(self._coverage.latest.tablespaces))
        elif progress.base_failure is not None and progress.base_failure.reason == Reason.TABLESPACE_EXISTS:
            progress.base_failure = _OPEN_GAP if self._bases else None

    def _is_record_due(self, copier: SegmentCopier) -> bool:
        if not self._has_base:
            return False
        if self._recorded is None:
            return True
        position, recorded_at = self._recorded
        if position != copier.archived:
            return True
        has_slices = self._slicer_of(copier).writer.began_at is not None
        return not has_slices and time.monotonic() - recorded_at >= self._request.interval

    async def _resume(self) -> SegmentCopier:
        """Find where the archive ends, and continue there. Raises Refused (SplitBrain)."""
        live = self._live
        folder = self._folder
        if (unsent := self._progress.unsent) is not None:
            await in_thread(lambda: folder.publish(unsent.name, unsent.data))
            self._progress.unsent = None
        end = await in_thread(folder.find_end)
        copier = SegmentCopier(live, folder, self._coverage)
        if end is not None:
            await copier.continue_archive(end)
        await self._read_bases()
        self._copier = copier
        if self._bases and end is not None and not self._has_base:
            self._progress.recovery_point = None
            self._report_gap("The archive has a gap.")
        return copier

    def _skip_gap(self, copier: SegmentCopier, cause: Refused) -> None:
        """Leave out the next segment. Those after it are of no use, so continue with the open one."""
        copier.skip_to(max(copier.archived + SEGMENT_SIZE, self._coverage.latest.closed))
        self._report_gap(str(cause))

    def _report_gap(self, cause: str) -> None:
        message = f"{cause} {_AFTER_GAP}"
        self._progress.has_gap = True
        self._progress.base_failure = Failure(_WAL_GAP, message)
        self._request.on_warning(_WAL_GAP, message)

    async def _keep_base_backups(self) -> None:
        inspected_at = time.monotonic()
        while True:
            await asyncio.sleep(POLL_SECONDS)
            if self._copier is None:
                continue
            if time.monotonic() - inspected_at > INSPECTION_SECONDS:
                inspected_at = time.monotonic()
                await self._inspect(self._copier)
                if self._progress.has_gap:
                    await self._require_same_folder()
            if self._progress.has_gap and self._has_base:  # whichever process took it
                await self._close_gap()
            if self._is_base_due(self._copier):
                await self._take_base_backup()
            elif time.monotonic() - self._progress.retention_at > RETENTION_SECONDS:
                await self._apply_retention()

    async def _inspect(self, copier: SegmentCopier) -> None:
        """Notice what the store has lost, and what others have found damaged. Raises Refused (SplitBrain)."""
        try:
            if self._has_base and (cause := await self._find_loss(copier)):
                copier.disconnect_before(max(copier.archived, self._bases[0].stop + 1))
                self._progress.recovery_point = None  # It lies beyond the loss.
                self._report_gap(cause)
            if not self._has_base or time.monotonic() - self._bases_read_at > _BASES_MAX_AGE:
                await self._read_bases()
        except MatriarchError as error:  # The uploads report a failing store.
            if isinstance(error, Refused) and error.reason == ArchiveReason.SPLIT_BRAIN:
                raise

    async def _require_same_folder(self) -> None:
        """An emptied store no longer lists its generations, so no restore would find a repair in one of them."""
        try:
            spec = await self._request.find_folder(self._live.facts.system)
        except MatriarchError:  # The uploads and the next backup report it.
            return
        if spec != self._folder.spec:
            raise Unavailable(f"{self._folder.store.address} is no longer this server's folder in the store.")

    async def _find_loss(self, copier: SegmentCopier) -> str:
        """Return why the newest base backup no longer reaches the archive's end, or an empty string."""
        folder = self._folder
        base = self._bases[0]
        if not await self._may_be_intact(base):
            return f"The base backup {base.id} in {folder.store.address} is missing or damaged."
        last = self._live.name_at(copier.archived - 1)  # first, so that the listing has it
        listing = await in_thread(lambda: folder.list_after(base))
        if (newest := max(listing.segments.timelines, default=0)) > self._live.facts.timeline:
            message = f"Another server continues {folder.store.address} on timeline {newest}."
            raise Refused(message, reason=ArchiveReason.SPLIT_BRAIN)
        connected_from = await in_thread(lambda: folder.connected_from(listing, last))
        if connected_from <= base.stop:
            return ""
        name = self._live.name_at(connected_from - 1)
        return f"{name} in {folder.store.address} is missing, is damaged or cannot be replayed."

    async def _may_be_intact(self, base: BaseBackup) -> bool:
        """A base backup that cannot be read is not lost, so archiving continues for when it can."""
        try:
            is_proved = await in_thread(lambda: self._folder.prove(base))
        except Refused as refusal:
            self._progress.read_failure = Failure.of(unreadable(self._folder.store, refusal))
            return True
        self._progress.read_failure = None
        return is_proved

    async def _read_bases(self) -> None:
        bases = await in_thread(lambda: self._folder.bases(self._live.facts))
        if bases or self._progress.read_failure is None:  # Manifests that cannot be read look like a loss.
            self._bases = bases
        self._bases_read_at = time.monotonic()

    async def _close_gap(self) -> None:
        progress = self._progress
        if progress.base_failure is not None and progress.base_failure.reason == _WAL_GAP:
            progress.base_failure = None
        with contextlib.suppress(MatriarchError):  # The next poll tries again.
            await in_thread(lambda: note_gap(self._folder.store))
            progress.has_gap = False

    def _is_base_due(self, copier: SegmentCopier) -> bool:
        progress = self._progress
        if progress.upload_failure is not None or self._is_far_behind or time.monotonic() < progress.base_not_before:
            return False
        if self._is_paused or self._is_skipping_open_segment:
            return False
        return is_base_due(self._bases, copier.connected_from, copier.archived, datetime.now(UTC))

    async def _take_base_backup(self) -> None:
        progress = self._progress
        folder = self._folder

        def check() -> None:
            if self._is_far_behind:  # The backup's own slot would retain the WAL that the archiver has given up.
                raise Unavailable("The base backup was abandoned, because the store is too slow for the server's WAL.")

        try:
            if progress.has_gap:  # Health checks look for it when the new backup appears.
                await in_thread(lambda: note_gap(folder.store))
            body = await take_base_backup(self._request.server, folder, check)
            await self._read_bases()
        except MatriarchError as error:
            progress.base_failures += 1
            progress.base_failure = Failure.of(error)
            delay = backoff(progress.base_failures, _MAX_RETRY_SECONDS, _MAX_BASE_RETRY_SECONDS)
            progress.base_not_before = time.monotonic() + delay
            return
        progress.base_failures = 0
        # The store does not show the backups that it has lost, so they are counted here too.
        progress.bases_taken_at.append(time.monotonic())
        if len(progress.bases_taken_at) == MAX_BASES_PER_HOUR:
            progress.base_not_before = progress.bases_taken_at[0] + 3600
        if self._has_base:
            progress.base_failure = None
        message = f"Stored {body.file} ({size(body.stored_size)}) in {folder.store.address}."
        self._request.on_event("BaseBackupComplete", message)

    async def _apply_retention(self) -> None:
        request = self._request
        self._progress.retention_at = time.monotonic()
        try:
            deleted = await in_thread(lambda: request.apply_retention(self._folder, self._stop))
        except MatriarchError as error:
            request.on_warning("RetentionFailed", str(error))
            return
        if deleted:
            request.on_event("BackupsExpired", deleted)
