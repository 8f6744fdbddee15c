"""Copy complete segments from a server to its archive, and record how far that is complete.

Uploads never replace a segment, so several processes may do this at the same time.

A segment with a record that cannot be replayed is stored, for the commits before that record. The next one never is.
Every reader thus finds a gap there, and states no later time until a new base backup exists.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime

from matriarch.backup.postgresql.continuous.folder import ArchiveEnd, ArchiveFolder
from matriarch.backup.postgresql.continuous.live_wal import LiveWal, open_live_wal
from matriarch.backup.postgresql.continuous.window import CaughtUp
from matriarch.backup.postgresql.wal_archive import segment
from matriarch.backup.postgresql.wal_archive.fault_records import record_fault, shows_damage
from matriarch.backup.postgresql.wal_archive.listing import SegmentFault
from matriarch.backup.postgresql.wal_archive.names import WalName, following, history_name
from matriarch.backup.postgresql.wal_archive.open_segment import find_open_segment, read_open_segment
from matriarch.backup.postgresql.wal_archive.report import ArchiveReason
from matriarch.backup.postgresql.wal_archive.stored_segment import previous_page
from matriarch.backup.postgresql.wal_archive.unreplayable import Unreplayable, find_unreplayable
from matriarch.common.cancellation import StopFlag, in_thread
from matriarch.common.errors import Corrupt, Refused, Unavailable
from matriarch.common.reasons import Reason
from matriarch.decide.backup.continuous_wal import Coverage, WalSample
from matriarch.decide.restore.recovery_window import BaseBackup
from matriarch.jobs.spec import WalPoint
from matriarch.postgres.lsn import PAGE_SIZE, SEGMENT_SIZE, format_lsn
from matriarch.repository.crypto.keys import Kek
from matriarch.repository.spec import StoreSpec
from matriarch.sql.server import Server

_LINK_BYTES = 1 << 20  # of a segment, which nearly always include the start of its first record


@dataclass(frozen=True, slots=True)
class Segment:
    name: WalName
    data: bytes


class SegmentCopier:
    """`archived` is the start of the next segment to store. Base backups that end before `connected_from` lack WAL."""

    def __init__(self, live: LiveWal, folder: ArchiveFolder, coverage: Coverage) -> None:
        self._live = live
        self._folder = folder
        self._coverage = coverage
        self.archived = self.connected_from = coverage.latest.closed
        self.unsent: Segment | None = None
        self.blocked_by: Unreplayable | None = None  # in the last stored segment
        self.last_page = b""  # of that segment
        self._has_history_of = 1  # The archive has this timeline's history file. The first timeline has none.
        self._switched_at = 0  # the end of the last uploaded segment that was closed by a switch

    async def continue_archive(self, end: ArchiveEnd) -> None:
        """Start at the archive's end. Raises Refused (SplitBrain) if the server's WAL does not continue it."""
        self.archived = end.last.end
        self.connected_from = end.connected_from
        stored = await in_thread(lambda: self._read_stored(end.last))
        await _require_same_history(self._live, self._folder, end.last, stored)
        await _require_same_slices(self._live, self._folder, following(end.last, 1)[0])
        if stored is not None:
            self.last_page = await in_thread(lambda: previous_page(self._read_stored, end.last, stored))
            await self._scan(Segment(end.last, stored))

    def _read_stored(self, name: WalName) -> bytes | None:
        try:
            return self._folder.wal.get(name)
        except (Refused, Corrupt) as error:  # A replaced key or a damaged copy does not show another history.
            if shows_damage(error.reason) and name.kind == "segment":
                record_fault(self._folder.store, name, SegmentFault.DAMAGED)
                self.disconnect_before(name.end)
            return None

    def disconnect_before(self, lsn: int) -> None:
        """Note that no recovery gets from earlier WAL to `lsn`. The history file may have been lost too."""
        self.connected_from = max(self.connected_from, lsn)
        self._has_history_of = 1

    def skip_to(self, lsn: int) -> None:
        """Leave out the segments before `lsn`."""
        if lsn > self.archived:
            self.archived = self.connected_from = lsn
            self.unsent = self.blocked_by = None
            self.last_page = b""

    def continues(self, bases: Sequence[BaseBackup]) -> bool:
        """Return whether the archive's end can be reached from the first of these, which is the newest."""
        return bool(bases) and bases[0].stop >= self.connected_from

    @property
    def is_behind(self) -> bool:
        return self.archived < self._coverage.latest.closed

    @property
    def ends_between_records(self) -> bool:
        """A recovery takes an archive that ends inside a record for damaged, if that was recorded as complete."""
        latest = self._coverage.latest
        if latest.is_at_boundary and latest.needs == self.archived:
            self._switched_at = self.archived
        return self._switched_at == self.archived

    async def copy_next(self) -> None:
        """Raises Refused (WalMissing, BadSegment) if the segment is lost, or (SplitBrain) if the store has another."""
        self.require_replayable()
        if self.unsent is None:
            name = self._live.name_at(self.archived)
            if (data := await self._live.read_segment(name)) is None:
                raise Refused(f"The server removed {name} before it was archived.", reason=Reason.WAL_MISSING)
            self.unsent = Segment(name, data)
        unsent = self.unsent
        await self._store_history(unsent.name.timeline)
        await in_thread(lambda: self._folder.publish(unsent.name, unsent.data))
        await self._scan(unsent)
        self.unsent = None
        self.archived = unsent.name.end
        if segment.finished_length(unsent.name, unsent.data) != SEGMENT_SIZE:
            self._switched_at = self.archived

    async def _store_history(self, timeline: int) -> None:
        """It directly precedes the timeline's first segment, because readers take either one alone for a gap."""
        if timeline == self._has_history_of:
            return
        name = history_name(timeline)
        if content := await self._live.read_history(timeline):
            if not await in_thread(lambda: self._folder.wal.has(name)):
                await in_thread(lambda: self._folder.publish(name, content))
            elif await in_thread(lambda: self._read_stored(name)) not in (None, content):
                message = f"{self._folder.store.address} has the {name} of another server."
                raise Refused(message, reason=ArchiveReason.SPLIT_BRAIN)
        self._has_history_of = timeline

    async def _scan(self, stored: Segment) -> None:
        """Look for a record that ends the recovery from the newest base backup."""
        start = stored.name.start
        record = await in_thread(lambda: find_unreplayable(start, stored.data, self.last_page))
        if record is not None:
            bases = await in_thread(lambda: self._folder.bases(self._live.facts))
            if self.continues(bases):
                self.blocked_by = find_unreplayable(start, stored.data, self.last_page, since=bases[0].stop)
            else:  # A base backup that is being completed may have ended before the record.
                self.connected_from = max(self.connected_from, record.lsn)
        self.last_page = stored.data[-PAGE_SIZE:]

    def require_replayable(self) -> None:
        """Raise Refused (WalNotReplayable) if later WAL would be of no use."""
        if self.blocked_by is not None:
            raise Refused(str(self.blocked_by), reason=Reason.WAL_NOT_REPLAYABLE)

    async def record(self) -> datetime | None:
        """Return the time up to which the archive has every commit, and store it if a recovery can rely on that."""
        self.require_replayable()
        until = self._coverage.complete_until(self.archived)
        if until is not None and self.ends_between_records:
            next_segment = self._live.name_at(self.archived)
            await in_thread(lambda: self._folder.record_complete(next_segment, until, self.connected_from))
        return until


async def _require_same_history(live: LiveWal, folder: ArchiveFolder, last: WalName, stored: bytes | None) -> None:
    """Raise Refused (SplitBrain) if the server's WAL does not continue the archive, as on a reverted machine.

    A promoted standby continues it, if it had received all archived WAL.
    If the server has neither the last archived segment nor the next one, that is unknown. The archive then gets a gap,
    which no recovery crosses.
    """
    descends = any(switch.parent == last.timeline and switch.lsn >= last.end for switch in live.facts.history)
    if last.timeline != live.facts.timeline and not descends:
        raise _diverged(folder, f"The server's timeline {live.facts.timeline} does not continue {last}")
    flushed = (await live.sample()).flushed  # now, because another process may just have archived `last`
    if flushed < last.end:
        raise _diverged(folder, f"The server's WAL ends before {last}")
    if stored is None:
        return
    try:
        own = await live.read_segment(last)
    except Refused:  # A damaged copy does not show another history.
        return
    if own is not None:
        is_other = own != stored
    else:
        beginning = await live.read_beginning(live.name_at(last.end), min(flushed - last.end, _LINK_BYTES))
        is_other = beginning is not None and segment.is_other_history(last, stored, beginning)
    if is_other:
        raise _diverged(folder, f"The server's WAL does not continue {last}")


async def _require_same_slices(live: LiveWal, folder: ArchiveFolder, name: WalName) -> None:
    """Raise Refused (SplitBrain) if the server lacks WAL that is stored in slices, which its own would supersede."""
    if name.timeline != live.facts.timeline:  # The slices of an earlier timeline stay.
        return
    found = await in_thread(lambda: find_open_segment(folder.store, name, live.facts.history))
    if not found.slices:
        return
    try:
        stored = await in_thread(lambda: read_open_segment(folder.wal, found))
    except (Refused, Corrupt):  # A replaced key or a damaged slice does not show another history.
        return
    is_shorter = (await live.sample()).flushed < found.end
    if is_shorter or await live.read_beginning(name, len(stored)) not in (None, stored):
        raise _diverged(folder, f"The server's WAL does not have the slices of {name}")


def _diverged(folder: ArchiveFolder, difference: str) -> Refused:
    return Refused(f"{difference}, with which {folder.store.address} ends.", reason=ArchiveReason.SPLIT_BRAIN)


async def catch_up(server: Server, spec: StoreSpec, keys: tuple[Kek, ...], stop: StopFlag) -> CaughtUp:
    """Archive every commit up to now, whether or not `serve` is running. Raises MatriarchError."""
    async with open_live_wal(server, stop) as live:
        now = await live.sample()
        await copy_open_commits(live, ArchiveFolder(spec, keys, live.facts.system, stop), now)
        position = WalPoint(timeline=live.facts.timeline, lsn=format_lsn(min(now.inserted, now.needs)))
        return CaughtUp(now.time, position)


async def copy_open_commits(live: LiveWal, folder: ArchiveFolder, until: WalSample) -> SegmentCopier:
    """Close the open segment, and continue an existing archive with every commit up to the sample."""
    if (end := await in_thread(folder.find_end)) is None:
        raise Refused(f"{folder.store.address} has no archived WAL.", reason=Reason.WAL_MISSING)
    await in_thread(folder.claim)
    coverage = Coverage(until)
    copier = SegmentCopier(live, folder, coverage)
    await copier.continue_archive(end)
    copier.require_replayable()
    await live.switch(until)
    coverage.add(await live.sample())
    while copier.is_behind:
        await copier.copy_next()
    if copier.archived < until.needs:
        raise Unavailable("The server has not flushed its WAL yet; try again.", reason=Reason.SOURCE_CHANGED)
    await copier.record()
    return copier
