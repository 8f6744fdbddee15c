"""Read one archived segment, and find how much of it a recovery can use. All calls block."""

from __future__ import annotations

from collections.abc import Callable
from datetime import datetime

from matriarch.backup.postgresql.wal_archive import segment
from matriarch.backup.postgresql.wal_archive.names import WalName
from matriarch.backup.postgresql.wal_archive.unreplayable import cut_before, find_unreplayable, needs_previous_page
from matriarch.postgres.lsn import PAGE_SIZE, SEGMENT_SIZE, segment_name

ReadSegment = Callable[[WalName], bytes | None]


def previous_page(read: ReadSegment, name: WalName, data: bytes) -> bytes:
    """Return the last page before this segment, if `find_unreplayable` needs it and the archive has it."""
    if not needs_previous_page(data):
        return b""
    previous = read(WalName(segment_name(name.timeline, name.start - SEGMENT_SIZE), "segment"))
    return previous[-PAGE_SIZE:] if previous else b""


def last_replayable_commit(read: ReadSegment, name: WalName) -> datetime | None:
    """Return the time of the segment's last commit that a recovery can reach."""
    if (data := read(name)) is None:
        return None
    if (record := find_unreplayable(name.start, data, previous_page(read, name, data))) is not None:
        data = cut_before(record, name.start, data)
    return segment.last_commit(data)
