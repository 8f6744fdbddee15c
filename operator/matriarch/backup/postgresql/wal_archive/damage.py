"""Find damage inside a finished WAL segment. Pure.

PostgreSQL takes an invalid record for the end of the WAL, so a damaged segment is a gap that no listing shows.
Verifying the checksum of every record would take several times as long as the rest of archiving. It is therefore done
only if a page is out of place, if two instances have different copies, or if the store has no conditional writes.
"""

from __future__ import annotations

import struct

import google_crc32c

from matriarch.backup.postgresql.wal_archive import segment
from matriarch.backup.postgresql.wal_archive.names import WalName
from matriarch.backup.postgresql.wal_archive.report import ArchiveReason
from matriarch.common.errors import Refused
from matriarch.postgres.lsn import PAGE_SIZE, SEGMENT_SIZE, format_lsn

_PAGE_HEADER = struct.Struct("=2xH4xQI4x")  # flags, address, remaining length of the previous page's last record
_FIRST_PAGE_HEADER_SIZE = 40
_ABANDONS_RECORD = 0x0008  # XLP_FIRST_IS_OVERWRITE_CONTRECORD: a crash cut off the previous page's last record
_LENGTH = struct.Struct("=I")
_RECORD_HEADER = struct.Struct("=16xBB2xI")  # info, resource manager, checksum
_CHECKSUM_OFFSET = 20
_SWITCH = (0x40, 0)  # XLOG_SWITCH


def check_finished(name: WalName, data: bytes | bytearray, system: int) -> None:
    """Raise Refused (BadSegment) if the file does not match its name, or is a segment that lacks pages."""
    segment.check(name, data, system)
    if name.kind == "segment" and not _has_all_pages(name, data):
        check_records(name, data)


def check_records(name: WalName, data: bytes | bytearray) -> None:
    """Raise Refused (BadSegment) if a recovery would stop inside this finished segment."""
    if (offset := first_invalid_record(name, data)) is not None:
        message = f"{name} has no valid record at {format_lsn(name.start + offset)}."
        raise Refused(message, reason=ArchiveReason.BAD_SEGMENT)


def is_damaged_copy(name: WalName, copy: bytes | bytearray, *, of: bytes | bytearray) -> bool:
    """Return whether `copy` equals the valid segment `of` up to an invalid record, so that it adds nothing to it."""
    offset = first_invalid_record(name, copy)
    return offset is not None and copy[:offset] == of[:offset] and first_invalid_record(name, of) is None


def first_invalid_record(name: WalName, data: bytes | bytearray) -> int | None:
    """Return the offset at which a recovery would stop, or None if it would continue in the next segment.

    The parts of a record that begins or ends in another segment cannot be verified.
    """
    if _ends_previous_switch(data):
        return None
    _, _, remaining = _PAGE_HEADER.unpack_from(data)
    record = bytearray()
    record_start = 0  # stays 0 for a record that began in the previous segment

    for page in range(0, SEGMENT_SIZE, PAGE_SIZE):
        flags, address, continued = _PAGE_HEADER.unpack_from(data, page)
        if flags & _ABANDONS_RECORD:
            remaining = 0
        if address != name.start + page or continued != remaining:
            return record_start

        position = page + (_PAGE_HEADER.size if page else _FIRST_PAGE_HEADER_SIZE)
        while position < page + PAGE_SIZE:
            if not remaining:
                record.clear()
                record_start = position
                (remaining,) = _LENGTH.unpack_from(data, position)
                if remaining < _RECORD_HEADER.size:
                    return record_start

            size = min(remaining, page + PAGE_SIZE - position)
            record += data[position : position + size]
            remaining -= size
            position += size + -size % 8  # Records are aligned to 8 bytes.
            if remaining or not record_start:
                continue

            if not has_valid_checksum(record):
                return record_start
            info, manager, _ = _RECORD_HEADER.unpack_from(record)
            if (info, manager) == _SWITCH:
                return None
    return None


def _has_all_pages(name: WalName, data: bytes | bytearray) -> bool:
    length = segment.finished_length(name, data)
    if length is None:
        return False
    return all(_PAGE_HEADER.unpack_from(data, page)[1] == name.start + page for page in range(0, length, PAGE_SIZE))


def _ends_previous_switch(data: bytes | bytearray) -> bool:
    """Return whether the segment holds only the end of a switch record that did not fit into the previous one."""
    _, _, continued = _PAGE_HEADER.unpack_from(data)
    return 0 < continued < _RECORD_HEADER.size and not any(data[_FIRST_PAGE_HEADER_SIZE + continued : PAGE_SIZE])


def has_valid_checksum(record: bytes | bytearray) -> bool:
    _, _, checksum = _RECORD_HEADER.unpack_from(record)
    covered = b"".join((record[_RECORD_HEADER.size :], record[:_CHECKSUM_OFFSET]))
    return bool(google_crc32c.value(covered) == checksum)
