"""Copy complete segments from a server to its archive, and record how far that is complete.

Uploads never replace a segment, so several processes may do this at the same time.
"""

from __future__ import annotations

from dataclasses import dataclass
from datetime import datetime

from matriarch.backup.postgresql.continuous.folder import ArchiveEnd, ArchiveFolder
from matriarch.backup.postgresql.continuous.live_wal import LiveWal, open_live_wal
from matriarch.backup.postgresql.continuous.window import CaughtUp
from matriarch.backup.postgresql.wal_archive import segment
from matriarch.backup.postgresql.wal_archive.names import WalName
from matriarch.backup.postgresql.wal_archive.report import ArchiveReason
from matriarch.common.cancellation import StopFlag, in_thread
from matriarch.common.errors import Corrupt, Refused, Unavailable
from matriarch.common.reasons import Reason
from matriarch.decide.backup.continuous_wal import Coverage
from matriarch.jobs.spec import WalPoint
from matriarch.postgres.lsn import SEGMENT_SIZE, format_lsn
from matriarch.repository.crypto.keys import Kek
from matriarch.repository.spec import StoreSpec
from matriarch.sql.server import Server

_LINK_BYTES = 1 << 20  # of a segment, which nearly always include the start of its first record


@dataclass(frozen=True, slots=True)
class Segment:
    name: WalName
    data: bytes


class SegmentCopier:
    """`archived` is the start of the first segment that is not in the store."""

    def __init__(self, live: LiveWal, folder: ArchiveFolder, coverage: Coverage, archived: int) -> None:
        self._live = live
        self._folder = folder
        self._coverage = coverage
        self.archived = archived
        self.unsent: Segment | None = None
        self._switched_at = 0  # the end of the last uploaded segment that was closed by a switch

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
        if self.unsent is None:
            name = self._live.name_at(self.archived)
            if (data := await self._live.read_segment(name)) is None:
                raise Refused(f"The server removed {name} before it was archived.", reason=Reason.WAL_MISSING)
            self.unsent = Segment(name, data)
        unsent = self.unsent
        await in_thread(lambda: self._folder.publish(unsent.name, unsent.data))
        self.unsent = None
        self.archived = unsent.name.end
        if segment.finished_length(unsent.name, unsent.data) != SEGMENT_SIZE:
            self._switched_at = self.archived

    async def record(self) -> datetime | None:
        """Return the time up to which the archive has every commit, and store it if a recovery can rely on that."""
        until = self._coverage.complete_until(self.archived)
        if until is not None and self.ends_between_records:
            await in_thread(lambda: self._folder.record_complete(self._live.name_at(self.archived), until))
        return until


async def require_same_history(live: LiveWal, folder: ArchiveFolder, end: ArchiveEnd) -> None:
    """Raise Refused (SplitBrain) if the server's WAL does not continue the archive, as on a reverted machine.

    If the server has neither the last archived segment nor the next one, that is unknown. The archive then gets a gap,
    which no recovery crosses.
    """
    last = end.last
    if last.timeline != live.facts.timeline:
        raise _diverged(folder, f"The server is on timeline {live.facts.timeline}, and not on {last.timeline}")
    flushed = (await live.sample()).flushed  # now, because another process may just have archived `last`
    if flushed < last.end:
        raise _diverged(folder, f"The server's WAL ends before {last}")
    try:
        stored = await in_thread(lambda: folder.wal.get(last))
        own = await live.read_segment(last)
    except (Refused, Corrupt):  # The key was replaced, or a copy is damaged. Neither shows another history.
        return
    if stored is None:
        return
    if own is not None:
        is_other = own != stored
    else:
        following = await live.read_beginning(live.name_at(last.end), min(flushed - last.end, _LINK_BYTES))
        is_other = following is not None and segment.is_other_history(last, stored, following)
    if is_other:
        raise _diverged(folder, f"The server's WAL does not continue {last}")


def _diverged(folder: ArchiveFolder, difference: str) -> Refused:
    return Refused(f"{difference}, with which {folder.store.address} ends.", reason=ArchiveReason.SPLIT_BRAIN)


async def catch_up(server: Server, spec: StoreSpec, keys: tuple[Kek, ...], stop: StopFlag) -> CaughtUp:
    """Archive every commit up to now, whether or not `serve` is running. Raises MatriarchError."""
    async with open_live_wal(server, stop) as live:
        folder = ArchiveFolder(spec, keys, live.facts.system, stop)
        if (end := await in_thread(folder.find_end)) is None:
            raise Refused(f"{folder.store.address} has no archived WAL.", reason=Reason.WAL_MISSING)
        await in_thread(folder.claim)
        first = await live.sample()
        await require_same_history(live, folder, end)
        await live.switch(first)
        coverage = Coverage(first)
        coverage.add(await live.sample())
        copier = SegmentCopier(live, folder, coverage, end.last.end)
        while copier.is_behind:
            await copier.copy_next()
        if copier.archived < first.needs:
            raise Unavailable("The server has not flushed its WAL yet; try again.", reason=Reason.SOURCE_CHANGED)
        await copier.record()
        position = WalPoint(timeline=live.facts.timeline, lsn=format_lsn(min(first.inserted, first.needs)))
        return CaughtUp(first.time, position)
