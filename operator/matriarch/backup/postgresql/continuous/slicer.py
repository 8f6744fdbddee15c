"""Store the commits in a server's open segment as slices, so that the segment need not be closed for them."""

from __future__ import annotations

from datetime import datetime

from matriarch.backup.postgresql.continuous.folder import ArchiveFolder
from matriarch.backup.postgresql.continuous.live_wal import LiveWal
from matriarch.backup.postgresql.wal_archive.flushed_wal import find_new_wal, page_floor
from matriarch.backup.postgresql.wal_archive.open_segment import SliceWriter
from matriarch.backup.postgresql.wal_archive.unreplayable import find_unreplayable
from matriarch.common.cancellation import in_thread
from matriarch.decide.backup.continuous_wal import WalSample
from matriarch.postgres.lsn import PAGE_SIZE, skip_page_header


class Slicer:
    """Serves the segment at the LSN `start`. `previous_page` is the last page of the stored segment before it."""

    def __init__(self, live: LiveWal, folder: ArchiveFolder, start: int, previous_page: bytes) -> None:
        self._live = live
        self._folder = folder
        self._previous_page = previous_page
        self.writer = SliceWriter(live.name_at(start))
        self.snapshot: str | None = None  # of the last sample whose commits are all in slices
        # Only a whole segment starts a timeline in the archive, or ends it before a record that cannot be replayed.
        self.needs_switch = live.name_at(start - 1).timeline != self.writer.segment.timeline

    async def copy(self, sample: WalSample) -> datetime | None:
        """Store what the sample has flushed. Return the time up to which the archive has every commit, if it is new."""
        writer = self.writer
        await in_thread(lambda: writer.review(self._folder.wal))
        first_page = page_floor(writer.end)
        flushed = await self._live.read_part(writer.segment, first_page, sample.flushed) or b""
        new = await in_thread(lambda: find_new_wal(writer.end, flushed))
        self.needs_switch = await in_thread(lambda: self._has_unreplayable(first_page, flushed))
        if self.needs_switch:
            return None
        is_complete = sample.inserted <= skip_page_header(new.end)
        until = sample.time if is_complete else new.last_commit
        if until is None:
            return None
        with self._folder.uploading():
            await in_thread(lambda: writer.store(self._folder.wal, new, until))
        self.snapshot = sample.snapshot if is_complete else None
        return until

    def _has_unreplayable(self, first_page: int, flushed: bytes) -> bool:
        whole_pages = flushed + bytes(-len(flushed) % PAGE_SIZE)
        previous_page = self._previous_page if first_page == self.writer.segment.start else b""
        return find_unreplayable(first_page, whole_pages, previous_page) is not None
