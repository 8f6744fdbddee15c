"""Keep the archive of a cluster's primary complete between two segments: by slices, or else by the idle record.

If neither can be stored, the agent closes the segment (`agent/volume/segment_switches.py`). Otherwise `archive_timeout`
does, after 20 minutes.
"""

from __future__ import annotations

from datetime import datetime

from matriarch.backup.postgresql.wal_archive.flushed_wal import find_new_wal, page_floor
from matriarch.backup.postgresql.wal_archive.idle_record import write_idle_record
from matriarch.backup.postgresql.wal_archive.names import WalName, following
from matriarch.backup.postgresql.wal_archive.open_segment import SliceWriter
from matriarch.backup.postgresql.wal_archive.wal_directory import WalDirectory
from matriarch.backup.postgresql.wal_archive.wal_repository import WalRepository
from matriarch.decide.restore.recovery_window import IdleRecord

SLICE_AFTER = 15.0  # Seconds between slices while there are writes.
IDLE_AFTER = 36.0  # Seconds between uploads without any. The agent closes the segment if none is stored within 45 s.


def next_check(complete_until: float, checked_at: float) -> float:
    """Return when to read the open segment again. All are Unix times."""
    due = max(complete_until, checked_at) + SLICE_AFTER
    idle_due = complete_until + IDLE_AFTER
    return min(due, idle_due) if checked_at < idle_due else due


class OpenArchiver:
    def __init__(self, folder: WalDirectory) -> None:
        self._folder = folder
        self._writer: SliceWriter | None = None

    def end_after(self, last: WalName) -> int:
        """Return the LSN at which the archive ends, given its last whole segment."""
        writer = self._writer
        return writer.end if writer is not None and writer.segment in following(last, 1) else last.end

    def store(self, repository: WalRepository, segment: WalName, end: int, *, even_idle: bool) -> datetime | None:
        """Archive the segment up to the LSN `end`, and return the time up to which that has every commit. This blocks.

        Returns None if nothing was stored. Raises MatriarchError or OSError.
        """
        if self._writer is None or self._writer.segment != segment:
            self._writer = SliceWriter(segment)
        writer = self._writer
        writer.review(repository)
        new = find_new_wal(writer.end, self._folder.read_part(segment, page_floor(writer.end), end))
        if new.last_commit is None or not (new.has_writes or even_idle):
            return None
        self._folder.own_system()  # Check after the read, in case the data directory was replaced meanwhile.
        if new.has_writes or writer.began_at is not None:
            writer.store(repository, new, new.last_commit)
        else:
            write_idle_record(repository, IdleRecord(segment.text, new.last_commit))
        return new.last_commit
