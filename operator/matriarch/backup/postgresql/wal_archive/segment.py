"""Check that a WAL file matches its name, before it is archived and after it is fetched. Pure.

Otherwise a segment that is truncated, empty, recycled or from another server would be noticed only during a restore,
when it is too late. The check reads PostgreSQL's XLogLongPageHeaderData.
"""

from __future__ import annotations

import struct
from collections.abc import Iterator
from datetime import datetime

from matriarch.backup.postgresql.wal_archive.names import SliceName, WalName
from matriarch.backup.postgresql.wal_archive.records import transaction_time
from matriarch.backup.postgresql.wal_archive.report import ArchiveReason
from matriarch.common.errors import Refused
from matriarch.postgres.lsn import PAGE_SIZE, SEGMENT_SIZE, format_lsn
from matriarch.postgres.timeline import parse_history
from matriarch.postgres.version import MAJOR_VERSIONS

_COMMAND_MAGICS = {0xD110, 0xD113, 0xD122}  # PostgreSQL 15, 16 and 19, which only the command supports
_MAGICS = frozenset(major.wal_magic for major in MAJOR_VERSIONS) | _COMMAND_MAGICS
TEXT_LIMIT = 1 << 20  # Maximum bytes of a history file or backup label.

# magic, info, timeline, address, remaining length, padding, system identifier, segment size, page size
_HEADER = struct.Struct("=HHIQI4xQII")
_LONG_HEADER_FLAG = 0x0002
_ABANDONS_RECORD_FLAG = 0x0008  # A crash cut off the previous page's last record.
_SHORT_HEADER = 24  # Bytes of XLogPageHeaderData.
_MIN_RECORD_BYTES = 24  # Bytes of XLogRecord.
_PAGE = struct.Struct("=4xIQ")  # timeline, address
_RECORD = struct.Struct("=I12xBB6x")  # length, info, resource manager
_PREVIOUS = struct.Struct("=8xQ")  # the LSN of the previous record
_SWITCH = (_MIN_RECORD_BYTES, 0x40, 0)  # XLOG_SWITCH
_SHUTDOWN = (0x00, 0)  # XLOG_CHECKPOINT_SHUTDOWN
_COMMITS = ((0x00, 1), (0x30, 1))  # XLOG_XACT_COMMIT and XLOG_XACT_COMMIT_PREPARED


def check(name: WalName, data: bytes | bytearray, system: int) -> None:
    """Raise Refused (BadSegment) for the first fault found. `system` is the cluster's system identifier."""
    if name.holds_wal:
        _check_wal(name, data, system)
    elif name.kind == "history":
        _check_history(name, data)
    elif isinstance(name, SliceName):
        if len(data) != name.part.end - name.part.start:
            raise _bad_segment_error(name, f"it has {len(data)} bytes")
    elif name.kind == "record":
        if len(data) > TEXT_LIMIT:
            raise _bad_segment_error(name, "it is too large")
    elif len(data) > TEXT_LIMIT or not data.startswith(b"START WAL LOCATION: "):
        raise _bad_segment_error(name, "it is not a backup history file")


def zero_after_record(name: WalName, data: bytes | bytearray, lsn: int) -> bytes:
    """Return the segment with everything after the record at `lsn` zeroed, because that part differs by member.

    Raises Refused (BadSegment) if no record begins at `lsn`.
    """
    at = lsn - name.start
    length = struct.unpack_from("=I", data, at)[0] if 0 < at <= SEGMENT_SIZE - 4 else 0
    end = at + length
    if end // PAGE_SIZE > at // PAGE_SIZE:
        end += _SHORT_HEADER
    if not _MIN_RECORD_BYTES <= length <= PAGE_SIZE or end > SEGMENT_SIZE:
        raise _bad_segment_error(name, f"no shutdown record begins at {format_lsn(lsn)}")
    return bytes(data[:end]).ljust(SEGMENT_SIZE, b"\0")


def finished_length(name: WalName, data: bytes | bytearray) -> int | None:
    """Return the size of the pages in use, or None unless the segment is full or ends with a switch record."""
    first_timeline, _ = _PAGE.unpack_from(data)
    for last in range(SEGMENT_SIZE - PAGE_SIZE, -1, -PAGE_SIZE):
        timeline, address = _PAGE.unpack_from(data, last)
        if address == name.start + last and timeline >= first_timeline:
            break
    else:
        return None
    if (length := last + PAGE_SIZE) == SEGMENT_SIZE:
        return length
    # The last record may begin on the previous page. Records are aligned to 8 bytes.
    records = bytes(data[max(0, last - _MIN_RECORD_BYTES) : last]) + data[last + _SHORT_HEADER : length]
    start = -(-len(records.rstrip(b"\0")) // 8) * 8 - _MIN_RECORD_BYTES
    return length if start >= 0 and _RECORD.unpack_from(records, start) == _SWITCH else None


def ends_with_shutdown(data: bytes) -> bool:
    """Return whether the last record of a segment is a shutdown checkpoint."""
    last = None
    if len(data) == SEGMENT_SIZE:
        for info, manager, _ in _records(data):
            last = (info & 0xF0, manager)
    return last == _SHUTDOWN


def last_commit(data: bytes) -> datetime | None:
    """Return the time of the last commit record that lies wholly in a finished segment."""
    commit = None
    for info, manager, record in _records(data):
        if (info & 0x70, manager) in _COMMITS:
            commit = record
    return None if commit is None else transaction_time(commit)


def is_other_history(name: WalName, data: bytes, following: bytes) -> bool:
    """Return whether the flushed beginning of the next segment shows that it does not continue this finished one.

    Each record points to the one before it. The result is False if that lies in an even earlier segment.
    """
    if len(following) < _HEADER.size:
        return False
    _, info, _, _, continued, *_ = _HEADER.unpack_from(following)
    first = _without_page_headers(following)[_aligned(continued) :]
    if info & _ABANDONS_RECORD_FLAG or len(first) < _MIN_RECORD_BYTES:
        return False
    offset = _PREVIOUS.unpack_from(first)[0] - name.start
    if not 0 < offset < SEGMENT_SIZE:
        return False
    start = offset - _HEADER.size - offset // PAGE_SIZE * _SHORT_HEADER
    last = _without_page_headers(data)[start:]
    header = _RECORD.unpack_from(last.ljust(_MIN_RECORD_BYTES, b"\0"))
    if header == _SWITCH:
        return bool(continued)
    return _aligned(header[0]) != _aligned(len(last) + continued)


def _aligned(size: int) -> int:
    return -(-size // 8) * 8


def _without_page_headers(data: bytes) -> bytes:
    pages = (
        data[at + (_SHORT_HEADER if at else _HEADER.size) : at + PAGE_SIZE] for at in range(0, len(data), PAGE_SIZE)
    )
    return b"".join(pages)


def _records(data: bytes) -> Iterator[tuple[int, int, bytes]]:
    """Yield the info byte, the resource manager and the bytes of each record that lies wholly in `data`."""
    records = _without_page_headers(data)
    end = _HEADER.unpack_from(data)[4]
    while (start := -(-end // 8) * 8) + _MIN_RECORD_BYTES <= len(records):
        length, info, manager = header = _RECORD.unpack_from(records, start)
        if header == _SWITCH or length < _MIN_RECORD_BYTES or (end := start + length) > len(records):
            return
        yield info, manager, records[start:end]


def _check_wal(name: WalName, data: bytes | bytearray, system: int) -> None:
    if len(data) != SEGMENT_SIZE:
        raise _bad_segment_error(name, f"it has {len(data)} bytes instead of {SEGMENT_SIZE}")
    magic, info, timeline, address, _, found, segment_size, page_size = _HEADER.unpack_from(data)
    if magic not in _MAGICS or not info & _LONG_HEADER_FLAG:
        raise _bad_segment_error(
            name, f"it does not begin with a known WAL header (magic {magic:#06x}, info {info:#06x})"
        )
    if found != system:
        raise _bad_segment_error(name, f"it was written by database system {found}, but this is system {system}")
    if address != name.start:
        raise _bad_segment_error(name, f"it begins at {format_lsn(address)}, so it is a different or recycled segment")
    # The first segment of a timeline starts as a copy of the parent's, so its header has the parent's timeline.
    if not 1 <= timeline <= name.timeline:
        raise _bad_segment_error(name, f"its first page belongs to timeline {timeline}")
    if (segment_size, page_size) != (SEGMENT_SIZE, PAGE_SIZE):
        raise _bad_segment_error(name, f"its segment size is {segment_size} bytes and its page size is {page_size}")


def _check_history(name: WalName, data: bytes | bytearray) -> None:
    try:
        if len(data) > TEXT_LIMIT or not parse_history(name.timeline, data.decode()):
            raise _bad_segment_error(name, "it names no parent timeline")
    except ValueError as error:
        raise _bad_segment_error(name, f"it cannot be read ({error})") from None


def _bad_segment_error(name: WalName, cause: str) -> Refused:
    return Refused(f"The content of {name} does not match its name: {cause}.", reason=ArchiveReason.BAD_SEGMENT)
