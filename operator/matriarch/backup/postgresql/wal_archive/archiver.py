"""Upload completed WAL files before PostgreSQL asks for them, and answer its archive_command.

The archiver keeps no essential state. `archive_status` shows what must be archived, and the store shows what has been.
After a kill at any point, the next process resumes from those two. A file that was uploaded but not acknowledged is
found in the store with the same content. `gap_filler.py` covers the segments that `archive_status` omits.

The primary uploads. A replica keeps its copy of each segment until the primary has uploaded it, and uploads whatever is
missing once it is promoted (PostgreSQL runs with archive_mode = always). Otherwise a failover would silently lose the
segments that the old primary had completed but not uploaded. A replica also uploads a file that is still missing after
REPLICA_UPLOAD_DELAY, because its primary may be a newer clone without that file, or unable to reach the store.

In that mode a replica marks two kinds of unneeded files as ready: tombstone history files, and the segment in which a
timeline ended. They are acknowledged without an upload, the latter once the next timeline's segment is stored.

PostgreSQL waits for its oldest file, so a file that can never be stored must be acknowledged too:

- If a timeline ends exactly at a segment boundary, its next file holds recycled bytes or an unfinished record. A later
  checkpoint marks it as ready. No recovery reads it, so it is skipped.
- A standby that follows another site's archive marks the open segment as ready whenever it gets new slices. It does so
  again for the whole segment, so that copy is skipped.
- A damaged file is quarantined. Any instance with a good copy uploads that, as described above. Otherwise the archive
  has a gap, which `continuity.py` reports, and the controller takes a new base backup.
"""

from __future__ import annotations

import asyncio
import gc
import logging
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from functools import partial
from typing import Literal, TypeVar

import msgspec

from matriarch.backup.postgresql.wal_archive import damage, open_archiver, plan
from matriarch.backup.postgresql.wal_archive.gap_filler import fill_gaps
from matriarch.backup.postgresql.wal_archive.names import WalName, following, parse
from matriarch.backup.postgresql.wal_archive.open_segment import OPEN_MARK
from matriarch.backup.postgresql.wal_archive.plan import ArchiverState, Backoff, next_files, wanted_histories
from matriarch.backup.postgresql.wal_archive.point_records import name_of
from matriarch.backup.postgresql.wal_archive.report import ArchiveReason, ArchiverReport
from matriarch.backup.postgresql.wal_archive.segment import ends_with_shutdown, zero_after_record
from matriarch.backup.postgresql.wal_archive.wal_directory import FileId, WalDirectory
from matriarch.backup.postgresql.wal_archive.wal_repository import WalRepository
from matriarch.common.errors import Corrupt, MatriarchError, Refused, Unavailable
from matriarch.common.heap import release_free_memory
from matriarch.common.reasons import Reason
from matriarch.decide.backup.recoverable import GAP_GRACE
from matriarch.jobs.locate_spec import PointRecord, unpack
from matriarch.postgres.lsn import format_lsn
from matriarch.postgres.timeline import WalPosition, history_file

log = logging.getLogger(__name__)

T = TypeVar("T")

REPLICA_UPLOAD_DELAY = 40.0  # Seconds that a replica waits for the primary before it uploads a file itself.
# Seconds. The segment that continues a timeline switch appears almost at once, unless it was removed.
NEXT_TIMELINE_TIMEOUT = 300.0
CLAIM_INTERVAL = 3600.0  # Seconds between checks of the folder's owner and of the store's conditional writes.
COMPARE_INTERVAL = 45.0  # Seconds between comparisons of pg_wal with the store; half of the time until a gap counts.
POLL_INTERVAL = 2.0  # Seconds between polls. A push triggers a poll immediately.
UNSETTLED_POLL_INTERVAL = 0.2  # The same while files are left alone. No push announces the files that follow them.
OPEN_POLL_INTERVAL = 1.0  # Seconds between checks whether a slice is due, which take no I/O.
RESCAN_AFTER = 0.5  # Seconds for which a listing is reused while working through a backlog.

_FILE_FAULTS = frozenset(
    {
        ArchiveReason.BAD_SEGMENT,
        ArchiveReason.SPLIT_BRAIN,
        ArchiveReason.FILE_GONE,
        ArchiveReason.OTHER_SYSTEM,
        "ObjectCorrupt",
        "ManifestCorrupt",
    }
)

_CREDENTIALS = frozenset({"CredentialsRefused", "CredentialsMissing", "KeyMissing", "WrongKey", "BadKey"})


@dataclass(frozen=True, slots=True)
class ArchiveResponse:
    """The reply to an archive request: `ok` if the file is stored, or `no` with an error message."""

    word: Literal["ok", "no"]
    why: str = ""


@dataclass(slots=True)
class _State:
    ready: dict[WalName, float] = field(default_factory=dict)
    looked_at: float = -1e9
    stored: dict[str, FileId] = field(default_factory=dict)
    skipped: set[str] = field(default_factory=set)  # Those of `stored` that do not advance the recoverable time.
    histories: set[int] = field(default_factory=set)
    extra: dict[WalName, float] = field(default_factory=dict)  # History files that PostgreSQL does not ask to archive.
    pauses: dict[str, Backoff] = field(default_factory=dict)
    errors: dict[str, str] = field(default_factory=dict)
    store: Backoff = field(default_factory=Backoff)
    running: dict[str, asyncio.Task[None]] = field(default_factory=dict)


class Archiver:
    """The WAL uploader. `open_repository` is called in a thread, once the system identifier is known."""

    def __init__(
        self,
        folder: WalDirectory,
        open_repository: Callable[[int], WalRepository],
        *,
        parallel: int = 4,
        leads: bool | None = None,
        patience: float = 45.0,
    ) -> None:
        self._folder = folder
        self._open_repository = open_repository
        self._parallel = parallel
        self._patience = patience
        self.leads = leads
        self.flushed: WalPosition | None = None  # None while PostgreSQL is not running.
        self._replicated: int | None = None
        self._open_archiver = open_archiver.OpenArchiver(folder)
        self._unfinished: WalName | None = None  # the segment that this standby last got from slices
        self._followed_until = time.time()
        self._has_followed = leads is False
        self._complete_until: float | None = None
        self._repository: WalRepository | None = None
        self._next_claim = 0.0
        self._state = _State()
        self._wake = asyncio.Event()
        self._changed = asyncio.Condition()
        self._threads = ThreadPoolExecutor(parallel + 1, thread_name_prefix="archive")
        self._system = 0
        self._count = self._bytes = 0
        self._last: WalName | None = None
        self._last_at: float | None = None
        self._error = ""
        self._reason = ""
        self._failing_since: float | None = None
        self._damaged: tuple[str, ...] = ()

    async def run(self) -> None:
        """Archive WAL until cancelled."""
        await asyncio.gather(self._archive_ready_files(), self._fill_gaps(), self._archive_open_segment())

    async def _archive_open_segment(self) -> None:
        """Advance `complete_until` between two segments. See `open_archiver.py`."""
        checked_at = 0.0
        while True:
            await asyncio.sleep(OPEN_POLL_INTERVAL)
            since = self._complete_until
            now = time.time()
            if not self.leads or since is None or now < open_archiver.next_check(since, checked_at):
                continue
            checked_at = now
            is_idle_due = now - since >= open_archiver.IDLE_AFTER
            try:
                until = await self._in_thread(partial(self._store_open_segment, even_idle=is_idle_due))
            except (MatriarchError, OSError) as error:
                log.warning("cannot archive the open segment, so it will be closed instead: %s", error)
                continue
            if until is not None and until > since and self._complete_until == since:
                self._complete_until = until
                self._last_at = time.time()
                checked_at = until  # The agent's deadline also counts from this time, which can be seconds ago.

    def _store_open_segment(self, *, even_idle: bool) -> float | None:
        """Return the time up to which the archive now has every commit, or None if that has not advanced."""
        repository = self._repository
        last = self._last
        flushed = self.flushed
        if repository is None or last is None or flushed is None:
            return None
        (current,) = following(last, 1)
        if flushed.timeline != current.timeline or not current.start < flushed.lsn < current.end:
            return None
        if self._folder.ready().keys() - {current}:  # A standby marks a segment from slices as ready each time.
            return None
        end = min(flushed.lsn, self._replicated or flushed.lsn)
        until = self._open_archiver.store(repository, current, end, even_idle=even_idle)
        return until.timestamp() if until is not None else None

    async def _fill_gaps(self) -> None:
        """Compare pg_wal with the store regularly, and at once on a new timeline."""
        due = 0.0
        timeline = 0
        while True:
            await asyncio.sleep(POLL_INTERVAL)
            flushed = self.flushed
            repository = self._repository
            if flushed is None or repository is None or (time.monotonic() < due and flushed.timeline == timeline):
                continue
            due = time.monotonic() + COMPARE_INTERVAL
            timeline = flushed.timeline
            try:
                self._damaged = await asyncio.to_thread(self._review_quarantine, repository)
                await asyncio.to_thread(fill_gaps, self._folder, repository, flushed)
            except (MatriarchError, OSError, ValueError) as error:
                log.warning("cannot check the archive for missing segments: %s", error)

    def _review_quarantine(self, repository: WalRepository) -> tuple[str, ...]:
        """Delete the files that another instance has archived, and return the paths of those that are overdue."""
        quarantine = self._folder.quarantine
        overdue = []
        for name, kept_at in quarantine.files().items():
            # If a timeline ended inside the segment, the next timeline's has all that a recovery reads from it.
            successor = self._folder.superseding_segment(name) if name.kind == "segment" else None
            if repository.has(name) or (successor is not None and repository.has(successor[0])):
                quarantine.remove(name)
                log.info("a good copy of %s was archived, so the damaged one was deleted", name)
            elif time.time() - kept_at > GAP_GRACE:
                overdue.append(str(quarantine.path / name.text))
        return tuple(overdue)

    async def _archive_ready_files(self) -> None:
        while True:
            self._wake.clear()
            try:
                await self._schedule_work()
            except MatriarchError as error:
                self._fail(error)
                self._state.store = self._state.store.longer(time.monotonic())
            except OSError as error:
                self._fail(Unavailable(f"pg_wal cannot be read: {error}"))
            is_waiting = bool(self._unsettled_files())
            try:
                async with asyncio.timeout(UNSETTLED_POLL_INTERVAL if is_waiting else POLL_INTERVAL):
                    await self._wake.wait()
            except TimeoutError:
                if not is_waiting:
                    await self._release_memory()

    async def _release_memory(self) -> None:
        if self._state.running:
            return
        if self._folder.drop_buffers():
            gc.collect()  # Reference cycles of finished requests hold their bodies.
        await release_free_memory()

    async def push(self, text: str, device: int, inode: int) -> ArchiveResponse:
        """Wait for a file to be stored, and answer archive_command. `device` and `inode` identify the file."""
        name = parse(text)
        if name is None:
            return ArchiveResponse("no", f"{text} is not a valid WAL archive file name")
        state = self._state
        until = time.monotonic() + self._patience
        file_id = await self._in_thread(lambda: self._folder.identify(name))
        if file_id is None or (file_id.device, file_id.inode) != (device, inode):
            return ArchiveResponse("no", f"{text} is not in the pg_wal directory that this archiver serves")
        if state.stored.get(text, file_id) != file_id:
            del state.stored[text]  # The file was replaced after it was stored, so read it again.
        if name not in state.ready:
            state.looked_at = -1e9
        self._wake.set()
        while state.stored.get(text) != file_id:
            if time.monotonic() >= until or text in state.errors:
                return ArchiveResponse(
                    "no", state.errors.get(text) or self._error or f"{text} is not archived yet; archiving continues"
                )
            try:
                async with asyncio.timeout(1.0):
                    async with self._changed:
                        await self._changed.wait()
            except TimeoutError:
                pass
        if text in state.skipped:
            return ArchiveResponse("ok")
        # PostgreSQL asks in order, and a primary writes to a segment for the last time before it flushes the next one.
        if name.kind == "segment" and self.leads and (written := file_id.changed_ns / 1e9) > self._followed_until:
            self._complete_until = max(written, self._complete_until or 0.0)
        return ArchiveResponse("ok")

    def set_role(self, *, leads: bool, flushed: WalPosition | None, replicated: int | None = None) -> None:
        """Slices end by the LSN `replicated`. A failover may abandon later WAL, which no other site must replay."""
        self._replicated = replicated
        if not self.leads:
            self._followed_until = time.time()
            self._complete_until = None
        self._has_followed = self._has_followed or not leads
        self.leads = leads
        self.flushed = flushed

    async def store_last(self, text: str, lsn: int) -> ArchiveResponse:
        """Store the final segment of a demoted cluster as a partial segment, up to the shutdown record at `lsn`.

        That segment will never be full, and a cluster that follows the archive needs the record in order to take over.
        """
        segment = parse(text)
        repository = self._repository
        if segment is None or segment.kind != "segment" or repository is None:
            return ArchiveResponse("no", f"{text} cannot be archived now")
        last = WalName(f"{text}.partial", "partial")

        def store() -> None:
            if not repository.has(last):
                repository.claim()
                repository.put(last, zero_after_record(segment, self._folder.read(segment), lsn))

        try:
            await self._in_thread(store)
        except MatriarchError as error:
            return ArchiveResponse("no", str(error))
        return ArchiveResponse("ok")

    async def store_record(self, packed: str) -> ArchiveResponse:
        """Store the record of a restore point. See `point_records.py`."""
        if (repository := self._repository) is None:
            return ArchiveResponse("no", self._error or "the archiver is starting")

        def store() -> None:
            text = unpack(packed)
            if not repository.has(name := name_of(msgspec.json.decode(text, type=PointRecord))):
                repository.put(name, text.encode())

        try:
            await self._in_thread(store)
        except (MatriarchError, ValueError) as error:
            return ArchiveResponse("no", str(error))
        return ArchiveResponse("ok")

    def report(self) -> ArchiverReport:
        state = self._state
        open_files = {n: since for n, since in state.ready.items() if n.text not in state.stored}
        now = time.time()
        last = self._last
        return ArchiverReport(
            leads=bool(self.leads),
            system=str(self._system) if self._system else "",
            store=self._repository.address if self._repository is not None else "",
            stored=self._count,
            stored_bytes=self._bytes,
            last_name=last.text if last is not None else "",
            last_lsn=format_lsn(self._open_archiver.end_after(last)) if last is not None else "",
            last_at=self._last_at,
            complete_until=self._complete_until,
            pending=len(open_files),
            oldest_pending=max(0.0, now - min(open_files.values(), default=now)),
            error=self._error,
            reason=self._reason,
            failing_since=self._failing_since,
            damaged=self._damaged,
        )

    async def _schedule_work(self) -> None:
        state = self._state
        await self._rescan()  # Poll even during a store outage. The backlog shows what losing the volume would cost.
        if time.monotonic() < state.store.until:
            return
        if self._repository is None:
            self._system = await self._in_thread(self._folder.own_system)
            self._repository = await self._in_thread(lambda: self._open_repository(self._system))
        if not state.ready:
            return
        await self._adopt_histories()
        for name in next_files(self._snapshot(), parallel=self._parallel, now=time.monotonic()):
            state.running[name.text] = asyncio.create_task(self._work(name))

    def _snapshot(self) -> ArchiverState:
        state = self._state
        ready = (*state.ready, *(n for n in state.extra if n not in state.ready))
        unsettled = self._unsettled_files()
        return ArchiverState(ready, state.stored, state.running, state.histories, state.pauses, state.store, unsettled)

    def _unsettled_files(self) -> set[str]:
        if not self._has_followed:
            return set()
        return plan.unsettled_files(self._state.ready, followed_until=self._followed_until, now=time.time())

    async def _rescan(self) -> None:
        """List the ready files again, unless the last listing is recent and still has enough work."""
        state = self._state
        waiting = sum(n.text not in state.stored and n.text not in state.running for n in state.ready)
        if time.monotonic() - state.looked_at < RESCAN_AFTER and waiting >= self._parallel:
            return
        state.ready = await self._in_thread(self._folder.ready)
        state.looked_at = time.monotonic()
        if (unfinished := self._unfinished) in state.ready and unfinished is not None:
            await self._in_thread(partial(self._folder.forget_archived, unfinished))  # It may be whole by now.
        names = {n.text for n in state.ready}
        for archived in state.stored.keys() - names:  # PostgreSQL has marked the file as archived.
            del state.stored[archived]
        state.skipped &= names
        for name in tuple(state.extra):
            if await self._in_thread(lambda n=name: self._folder.identify(n)) is None:  # type: ignore[misc] # bound
                del state.extra[name]  # The data directory was replaced, so check the archive for it again.
        names |= {n.text for n in state.extra}
        state.pauses = {n: p for n, p in state.pauses.items() if n in names}
        state.errors = {n: e for n, e in state.errors.items() if n in names}

    async def _adopt_histories(self) -> None:
        repository = self._repository
        state = self._state
        assert repository is not None
        for timeline in wanted_histories(self._snapshot()):
            name = parse(history_file(timeline))
            assert name is not None
            if await self._in_thread(lambda n=timeline: self._folder.has_history(n)):  # type: ignore[misc]  # bound
                state.extra.setdefault(name, time.time())
            elif await self._in_thread(lambda n=name: repository.has(n)):  # type: ignore[misc]  # bound
                state.histories.add(timeline)
            else:
                log.error("the history file of timeline %d is in neither pg_wal nor the archive", timeline)
                state.histories.add(timeline)

    async def _work(self, name: WalName) -> None:
        """Archive one file and record the outcome in the state. Never raises."""
        state = self._state
        try:
            before = await self._in_thread(lambda: self._folder.identify(name))
            size = await self._in_thread(lambda: self._store(name))
            after = await self._in_thread(lambda: self._folder.identify(name))
            if before is None or before != after:
                raise Unavailable(f"{name} changed while it was being read", reason=ArchiveReason.FILE_GONE)
        except MatriarchError as error:
            self._failed(name, error)
        except Exception as error:
            log.exception("%s", name)
            self._failed(name, Refused(f"{name}: {error!r}", reason="InternalError"))
        else:
            self._succeeded(name, after, size)
        finally:
            state.running.pop(name.text, None)
            self._wake.set()
            async with self._changed:
                self._changed.notify_all()

    def _store(self, name: WalName) -> int | None:
        """Return the number of bytes uploaded, or None for a mismatching file that may be acknowledged."""
        repository = self._repository
        assert repository is not None
        data = self._folder.read(name)
        self._folder.own_system()  # Check after the read, in case the data directory was replaced meanwhile.
        if self._folder.is_tombstone(name):
            return 0
        if name.kind == "segment" and data.endswith(OPEN_MARK) and damage.first_invalid_record(name, data):
            self._unfinished = name
            return None
        if name.kind == "partial" and repository.has(name):
            return 0  # The copy that a demotion stored has different padding, and one copy is enough.
        waited = time.time() - self._state.ready.get(name, self._state.extra.get(name, time.time()))
        if name.kind == "segment" and (successor := self._folder.superseding_segment(name)) is not None:
            after, lsn = successor
            if repository.has(after):
                return 0
            may_come = waited < NEXT_TIMELINE_TIMEOUT or self._folder.identify(after) is not None
            if may_come and after not in self._folder.quarantine.files():
                raise Unavailable(
                    f"the timeline ends within {name}, and {after} is not archived yet", reason=ArchiveReason.NOT_YET
                )
            # The next timeline's segment is damaged, or was removed before archiving was enabled. Store this one as
            # partial, or all later WAL would wait for it until the volume is full.
            name, data = _partial_segment(name, data, lsn)
            if repository.has(name):
                return 0
        try:
            damage.check_finished(name, data, self._system)
            return self._upload_or_confirm(repository, name, data, waited)
        except Refused as error:
            if error.reason not in (ArchiveReason.BAD_SEGMENT, ArchiveReason.SPLIT_BRAIN):
                raise
            self._resolve_mismatch(repository, name, data, error)
            return None

    def _resolve_mismatch(
        self, repository: WalRepository, name: WalName, data: bytes | bytearray, error: Refused
    ) -> None:
        """Deal with a file that is invalid or differs from the stored one. Raises if it must not be acknowledged."""
        if self._folder.is_past_timeline_end(name):
            log.info("skipped %s, which starts after the end of its timeline", name)
        elif error.reason == ArchiveReason.SPLIT_BRAIN:
            if not _keep_valid_copy(repository, name, data):
                raise error
        elif self._is_last_of_demoted_source(name, data):
            # It is not damaged. The next timeline's first segment will supersede it.
            raise Unavailable(f"{name} ends where the source was demoted", reason=ArchiveReason.NOT_YET)
        elif repository.has(name):
            log.warning("%s The archive has a good copy. Check this instance's volume.", error)
        else:
            quarantine = self._folder.quarantine
            quarantine.keep(name, data)
            log.error("%s It is kept in %s, and archiving continues.", error, quarantine.path)

    def _is_last_of_demoted_source(self, name: WalName, data: bytes | bytearray) -> bool:
        """The follower delivers that partial segment under a whole one's name, and PostgreSQL marks it as ready."""
        flushed = self.flushed
        has_later_wal = flushed is not None and flushed.lsn > name.end  # A segment that was passed was once whole.
        return name.kind == "segment" and not has_later_wal and ends_with_shutdown(bytes(data))

    def _upload_or_confirm(
        self, repository: WalRepository, name: WalName, data: bytes | bytearray, waited: float
    ) -> int:
        if self.leads or waited > REPLICA_UPLOAD_DELAY:
            if time.monotonic() >= self._next_claim:
                repository.claim()
                self._next_claim = time.monotonic() + CLAIM_INTERVAL
            return repository.put(name, data)
        if not repository.confirm(name, data):
            raise Unavailable(f"the primary has not archived {name} yet", reason=ArchiveReason.NOT_YET)
        return 0

    def _succeeded(self, name: WalName, identity: FileId, size: int | None) -> None:
        state = self._state
        state.stored[name.text] = identity
        state.pauses.pop(name.text, None)
        state.errors.pop(name.text, None)
        state.extra.pop(name, None)
        state.store = Backoff()
        if name.kind == "history":
            state.histories.add(name.timeline)
        if not state.errors:
            self._clear_error()
        if size is None:
            state.skipped.add(name.text)
            return
        state.skipped.discard(name.text)
        self._count += 1
        self._bytes += size
        self._last_at = time.time()
        if name.kind == "segment" and (self._last is None or name.text > self._last.text):
            self._last = name

    def _failed(self, name: WalName, error: MatriarchError) -> None:
        state = self._state
        now = time.monotonic()
        reason = getattr(error, "reason", "")
        pause = state.pauses.get(name.text, Backoff())
        if reason == ArchiveReason.NOT_YET:
            state.pauses[name.text] = pause.longer(now, first=plan.WAIT_FOR_PRIMARY, longest=plan.MAX_WAIT_FOR_PRIMARY)
            return
        self._fail(error)
        if reason in _FILE_FAULTS or reason == "InternalError" or isinstance(error, Corrupt):
            state.pauses[name.text] = pause.longer(now, first=5.0)
            state.errors[name.text] = str(error)
            return
        state.store = state.store.longer(now)
        if reason == Reason.STORE_OVERWRITES:
            self._next_claim = 0.0  # The store has lost its conditional writes since the claim. They may be optional.
        if reason in _CREDENTIALS:
            self._repository = None  # Credentials and keys are files that a rotation replaces, so read them again.

    def _clear_error(self) -> None:
        self._error = ""
        self._reason = ""
        self._failing_since = None

    def _fail(self, error: MatriarchError) -> None:
        text = str(error)
        if text != self._error:
            log.warning("%s", text)
        self._error = text
        self._reason = str(getattr(error, "reason", ""))
        self._failing_since = self._failing_since or time.time()

    async def _in_thread(self, call: Callable[[], T]) -> T:
        return await asyncio.get_running_loop().run_in_executor(self._threads, call)


def _keep_valid_copy(repository: WalRepository, name: WalName, local: bytes | bytearray) -> bool:
    """Leave the valid one of two different copies in the store. Return False if damage does not explain them."""
    stored = repository.get(name) if name.kind == "segment" else None
    if stored is None:
        return False
    if damage.is_damaged_copy(name, local, of=stored):
        log.warning("%s is damaged here, but the archive has a good copy. Check this instance's volume.", name)
        return True
    if damage.is_damaged_copy(name, stored, of=local):
        repository.put(name, local, overwrite=True)
        log.warning("replaced %s in the archive, because another instance had uploaded a damaged copy", name)
        return True
    return False


def _partial_segment(name: WalName, data: bytes | bytearray, lsn: int) -> tuple[WalName, bytes]:
    """Return the `.partial` name and content of a segment whose timeline ended at `lsn`. The rest is zeroed."""
    return WalName(f"{name}.partial", "partial"), bytes(data[: lsn - name.start]).ljust(len(data), b"\0")
