"""Read the records of consecutive WAL segments, including those that span pages and segments. Pure."""

from __future__ import annotations

import struct
from collections.abc import Iterable, Iterator
from datetime import UTC, datetime, timedelta
from typing import NamedTuple

from matriarch.postgres.lsn import PAGE_SIZE, SEGMENT_SIZE

_PAGE_HEADER = struct.Struct("=2xH4xQI")  # flags, address, and the remaining length of a record from the previous page
_LONG_HEADER_FLAG = 0x0002
_SHORT_PAGE_HEADER_BYTES = 24
_LONG_PAGE_HEADER_BYTES = 40  # on a segment's first page
_LENGTH = struct.Struct("=I")
_XID = struct.Struct("=4xI")
_RECORD_HEADER_BYTES = 24
_INFO_OFFSET = 16
_MANAGER_OFFSET = 17

_TRANSACTION_MANAGER = 1
_TRANSACTION_ENDS = (0x00, 0x20, 0x30, 0x40)  # COMMIT, ABORT, COMMIT_PREPARED and ABORT_PREPARED
_COMMITS = (0x00, 0x30)
_FIELD_SIZES = {252: 5, 253: 3, 254: 5, 255: 2}  # top-level XID, origin, and the long and short length of the data
_EPOCH = datetime(2000, 1, 1, tzinfo=UTC)


class Record(NamedTuple):
    lsn: int
    data: bytes

    @property
    def end(self) -> int:
        """The LSN after the record and its alignment, if it ends in the segment in which it begins."""
        overflow = max(0, self.lsn % PAGE_SIZE + len(self.data) - PAGE_SIZE)
        further_pages = -(-overflow // (PAGE_SIZE - _SHORT_PAGE_HEADER_BYTES))
        return _aligned(self.lsn + len(self.data) + further_pages * _SHORT_PAGE_HEADER_BYTES)

    @property
    def xid(self) -> int:
        return int(_XID.unpack_from(self.data)[0])

    @property
    def kind(self) -> tuple[int, int]:
        """The info that belongs to the resource manager, and that manager."""
        return self.data[_INFO_OFFSET] & 0xF0, self.manager

    @property
    def manager(self) -> int:
        return self.data[_MANAGER_OFFSET]

    @property
    def operation(self) -> int:
        """The kind of record within its resource manager, without the flag that heap and transaction records have."""
        return self.data[_INFO_OFFSET] & 0x70

    @property
    def ends_transaction(self) -> bool:
        return self.manager == _TRANSACTION_MANAGER and self.operation in _TRANSACTION_ENDS

    @property
    def is_commit(self) -> bool:
        return self.manager == _TRANSACTION_MANAGER and self.operation in _COMMITS


def main_data(record: bytes) -> bytes:
    """Return what follows the headers of a record that refers to no block."""
    at = _RECORD_HEADER_BYTES
    while record[at] < 254:
        at += _FIELD_SIZES[record[at]]
    return record[at + _FIELD_SIZES[record[at]] :]


def transaction_time(record: bytes) -> datetime:
    """Return the time in a commit or abort record."""
    (microseconds,) = struct.unpack_from("=q", main_data(record))
    return _EPOCH + timedelta(microseconds=microseconds)


def read_records(start: int, segments: Iterable[bytes]) -> Iterator[Record]:
    """Yield the whole records of the segments, of which the first begins at the LSN `start`."""
    return records_on_pages(_pages(start, segments))


def records_on_pages(pages: Iterable[tuple[int, bytes]]) -> Iterator[Record]:
    """Yield the records that lie wholly on these pages, which come in order, each with its LSN."""
    next_page_lsn = 0
    begun_lsn = 0
    begun = bytearray()  # the part of a record on the previous pages
    for page_lsn, page in pages:
        if page_lsn != next_page_lsn:
            begun.clear()
        next_page_lsn = page_lsn + PAGE_SIZE
        flags, _, remaining = _PAGE_HEADER.unpack_from(page)
        at = _LONG_PAGE_HEADER_BYTES if flags & _LONG_HEADER_FLAG else _SHORT_PAGE_HEADER_BYTES
        if remaining and begun:
            begun += page[at : at + remaining]
        if at + remaining > PAGE_SIZE:
            continue
        if remaining and begun:  # After a crash, a page may also leave the previous record unfinished.
            yield Record(begun_lsn, bytes(begun))
        begun.clear()
        at += _aligned(remaining)
        while at < PAGE_SIZE:
            (length,) = _LENGTH.unpack_from(page, at)
            if length < _RECORD_HEADER_BYTES:  # zeros after a segment switch
                break
            if at + length > PAGE_SIZE:
                begun_lsn = page_lsn + at
                begun += page[at:]
                break
            yield Record(page_lsn + at, page[at : at + length])
            at += _aligned(length)


def _pages(start: int, segments: Iterable[bytes]) -> Iterator[tuple[int, bytes]]:
    for index, segment in enumerate(segments):
        yield from pages_in_use(start + index * SEGMENT_SIZE, segment)


def pages_in_use(start: int, data: bytes) -> Iterator[tuple[int, bytes]]:
    """Yield the pages from the LSN `start` up to the first unused one, each with its LSN. The last may be padded."""
    for offset in range(0, len(data), PAGE_SIZE):
        page = data[offset : offset + PAGE_SIZE].ljust(PAGE_SIZE, b"\0")
        _, address, _ = _PAGE_HEADER.unpack_from(page)
        if address != start + offset:
            return
        yield address, page


def begins_inside_record(page: bytes) -> bool:
    _, _, remaining = _PAGE_HEADER.unpack_from(page)
    return bool(remaining)


def _aligned(size: int) -> int:
    return (size + 7) & ~7
