"""Find out what the flushed part of the open segment has added. Pure."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import datetime

from matriarch.backup.postgresql.wal_archive.damage import has_valid_checksum
from matriarch.backup.postgresql.wal_archive.records import (
    Record,
    begins_inside_record,
    pages_in_use,
    records_on_pages,
    transaction_time,
)
from matriarch.postgres.lsn import PAGE_SIZE, SEGMENT_SIZE, skip_page_header

_SWITCH = (0x40, 0)  # XLOG_SWITCH, as its info and resource manager
_MESSAGE = (0x00, 21)  # XLOG_LOGICAL_MESSAGE
_CANARY_MESSAGE = b"matriarch\0canary"  # its prefix and content; see agent/postgres/status.py
_HOUSEKEEPING = {
    (0x10, 0),  # XLOG_CHECKPOINT_ONLINE
    (0xA0, 0),  # XLOG_FPI_FOR_HINT, caused by reads
    (0xE0, 0),  # XLOG_CHECKPOINT_REDO
    (0x00, 3),  # CLOG_ZEROPAGE
    (0x10, 8),  # XLOG_RUNNING_XACTS
    (0x10, 9),  # XLOG_HEAP2_PRUNE_ON_ACCESS, caused by reads
    (0x00, 18),  # COMMIT_TS_ZEROPAGE
}


@dataclass(frozen=True, slots=True)
class NewWal:
    """The WAL from the LSN `start` to the end of its last whole and valid record."""

    start: int
    data: bytes
    last_commit: datetime | None
    has_writes: bool
    """Every record counts as a write unless it is the canary's, or is known to change no data."""

    @property
    def end(self) -> int:
        return self.start + len(self.data)


def page_floor(lsn: int) -> int:
    return lsn - lsn % PAGE_SIZE


def find_new_wal(since: int, flushed: bytes) -> NewWal:
    """`since` is the start of the segment or the end of a record, and `flushed` begins with the page that has it."""
    first_page = page_floor(since)
    pages = list(pages_in_use(first_page, flushed))
    is_continued = bool(pages) and since % SEGMENT_SIZE == 0 and begins_inside_record(flushed)
    has_writes = is_continued
    canaries = set[int]()
    commit: Record | None = None
    end = since
    for record in records_on_pages(pages):
        if record.lsn < since:
            continue
        if record.end > first_page + len(flushed) or record.kind == _SWITCH:
            break
        follows = record.lsn == skip_page_header(end) or (is_continued and end == since)
        if not follows or not has_valid_checksum(record.data):
            has_writes = True  # Only the whole segment can show whether this is damage, or the result of a crash.
            break
        end = record.end
        if record.is_commit:
            commit = record
            has_writes = has_writes or record.xid not in canaries
        elif record.kind == _MESSAGE and record.data.endswith(_CANARY_MESSAGE):
            canaries.add(record.xid)
        elif record.kind not in _HOUSEKEEPING:
            has_writes = True
    last_commit = transaction_time(commit.data) if commit else None
    return NewWal(since, flushed[since - first_page : end - first_page], last_commit, has_writes)
