"""Find the WAL records that a recovery must not replay. Pure.

PostgreSQL replays CREATE TABLESPACE at its absolute path, where the live server may have its own files. And it cannot
replay anything after a start with `wal_level = minimal`. Both records have one format in all supported versions.

Rows can contain any bytes, even a copy of such a record. A match therefore only selects a page, whose records are then
followed from its header.
"""

from __future__ import annotations

import struct
from dataclasses import dataclass

import numpy as np

from matriarch.backup.postgresql.wal_archive.damage import has_valid_checksum
from matriarch.backup.postgresql.wal_archive.records import Record, main_data, records_on_pages
from matriarch.postgres.lsn import PAGE_SIZE, format_lsn

_PAGE_HEADER = struct.Struct("=8xQI")  # address, remaining length of the previous page's last record
_RECORD_HEADER_SIZE = 24
_KIND = slice(16, 20)  # of a record: info, resource manager and padding
_CREATE_TABLESPACE = bytes((0x00, 5, 0, 0))  # XLOG_TBLSPC_CREATE
_PARAMETER_CHANGE = bytes((0x60, 0, 0, 0))  # XLOG_PARAMETER_CHANGE
_KINDS = (_CREATE_TABLESPACE, _PARAMETER_CHANGE)
_MAX_RECORD_SIZE = 1100  # of these kinds; a path has at most 1024 bytes
_FIRST_ID_WITHOUT_BLOCK = 252  # XLR_BLOCK_ID_TOPLEVEL_XID
_OID_SIZE = 4
_WAL_LEVEL = struct.Struct("=20xi")  # in xl_parameter_change
_MINIMAL = 0


@dataclass(frozen=True, slots=True)
class Unreplayable:
    """A record that starts at `lsn`. `location` is a tablespace's directory, or None for `wal_level = minimal`."""

    lsn: int
    location: str | None

    def __str__(self) -> str:
        if self.location is None:
            cause = "the server was started with wal_level = minimal"
        else:
            cause = f"a tablespace was created in {self.location}, where a recovery would overwrite its files"
        return f"The WAL cannot be replayed beyond {format_lsn(self.lsn)}, because {cause}."


def find_unreplayable(start: int, data: bytes, previous_page: bytes = b"", *, since: int = 0) -> Unreplayable | None:
    """Return the first such record that ends in the segment at the LSN `start`, and starts at `since` or later.

    `previous_page` is the last page of the preceding segment, in which the record may start.
    """
    pages = [(start + offset, data[offset : offset + PAGE_SIZE]) for offset in _candidate_pages(data)]
    if len(previous_page) == PAGE_SIZE:
        pages.insert(0, (start - PAGE_SIZE, previous_page))
    in_use = [(lsn, page) for lsn, page in pages if _PAGE_HEADER.unpack_from(page)[0] == lsn]  # or else recycled
    for record in records_on_pages(in_use):
        if (found := as_unreplayable(record)) and record.lsn >= since and record.lsn + len(record.data) > start:
            return found
    return None


def as_unreplayable(record: Record) -> Unreplayable | None:
    kind = record.data[_KIND]
    if kind not in _KINDS or len(record.data) <= _RECORD_HEADER_SIZE or not has_valid_checksum(record.data):
        return None
    content = main_data(record.data)
    if kind == _PARAMETER_CHANGE:
        return Unreplayable(record.lsn, None) if _WAL_LEVEL.unpack_from(content) == (_MINIMAL,) else None
    location = content[_OID_SIZE:].rstrip(b"\0")  # An in-place tablespace has none, and stays in the data directory.
    return Unreplayable(record.lsn, location.decode(errors="replace")) if location else None


def needs_previous_page(data: bytes) -> bool:
    """Return whether a segment starts with the rest of a record that is short enough to be such a record."""
    _, remaining = _PAGE_HEADER.unpack_from(data)
    return 0 < int(remaining) < _MAX_RECORD_SIZE


def cut_before(record: Unreplayable, start: int, data: bytes) -> bytes:
    """Return the segment with zeros from the record onward, which PostgreSQL takes for the end of the WAL."""
    return data[: max(0, record.lsn - start)].ljust(len(data), b"\0")


def _candidate_pages(data: bytes) -> list[int]:
    """Return the offsets of the first page and of those that may have a part of such a record, in order."""
    words = np.frombuffer(data, np.uint32, len(data) // 4)[::2]  # Records are aligned to 8 bytes.
    tablespace, parameters = np.frombuffer(b"".join(_KINDS), np.uint32)
    offsets = np.flatnonzero((words == tablespace) | (words == parameters)) * 8
    # These are common numbers, so check the first byte after the record's header too, if it is on the same page.
    after_header = offsets + _RECORD_HEADER_SIZE - _KIND.start
    has_no_block = np.frombuffer(data, np.uint8).take(after_header, mode="clip") >= _FIRST_ID_WITHOUT_BLOCK
    matches = np.unique(offsets[has_no_block | (after_header % PAGE_SIZE == 0)] // PAGE_SIZE)
    numbers = {0, *(int(match) + distance for match in matches for distance in (-1, 0, 1))}
    return [number * PAGE_SIZE for number in sorted(numbers) if 0 <= number < len(data) // PAGE_SIZE]
