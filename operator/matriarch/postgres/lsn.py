"""Convert log sequence numbers (LSNs), which are byte offsets into the write-ahead log.

Matriarch represents an LSN as an `int`, and uses the text form `0/3000148` only for users and PostgreSQL. Pure.
"""

from __future__ import annotations

import re

SEGMENT_SIZE = 16 * 1024 * 1024  # initdb's default, which the agent always uses
PAGE_SIZE = 8192  # XLOG_BLCKSZ in every distribution's build

_PAGE_HEADER_SIZE = 24  # XLogPageHeaderData
_SEGMENT_HEADER_SIZE = 40  # XLogLongPageHeaderData, on the first page of a segment

_TEXT = re.compile(r"([0-9A-Fa-f]{1,8})/([0-9A-Fa-f]{1,8})")


def parse_lsn(text: str) -> int:
    """Parse an LSN such as `0/3000148`. Raise ValueError for anything else."""
    match = _TEXT.fullmatch(text.strip())
    if match is None:
        msg = f"not an LSN: {text!r}"
        raise ValueError(msg)
    return int(match[1], 16) << 32 | int(match[2], 16)


def format_lsn(lsn: int) -> str:
    """Format an LSN as PostgreSQL does. Raise ValueError if it does not fit in 64 unsigned bits."""
    if not 0 <= lsn < 1 << 64:
        msg = f"not an LSN: {lsn}"
        raise ValueError(msg)
    return f"{lsn >> 32:X}/{lsn & 0xFFFFFFFF:X}"


def skip_page_header(lsn: int) -> int:
    """Return where the next record starts, if the previous one ends at `lsn`."""
    if lsn % SEGMENT_SIZE == 0:
        return lsn + _SEGMENT_HEADER_SIZE
    if lsn % PAGE_SIZE == 0:
        return lsn + _PAGE_HEADER_SIZE
    return lsn


def segment_name(timeline: int, lsn: int, segment_size: int = SEGMENT_SIZE) -> str:
    """Return the name of the WAL segment that contains `lsn` on `timeline`, like PostgreSQL's XLogFileName."""
    number = lsn // segment_size
    per_id = (1 << 32) // segment_size
    return f"{timeline:08X}{number // per_id:08X}{number % per_id:08X}"


def segment_start(name: str, segment_size: int = SEGMENT_SIZE) -> int:
    """Return the LSN of the first byte in the named WAL segment. Raise ValueError for an invalid name."""
    per_id = (1 << 32) // segment_size
    return (int(name[8:16], 16) * per_id + int(name[16:24], 16)) * segment_size
