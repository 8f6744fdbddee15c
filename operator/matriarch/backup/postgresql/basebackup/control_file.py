"""Validate and edit the raw bytes of pg_control. Pure.

The server rewrites the file in place, so a concurrent read can be torn. Its CRC-32C covers all bytes before the CRC
field. The field's offset differs between major versions, so every possible offset is tried. A torn file passes with a
probability of 1 in 2^25.
"""

from __future__ import annotations

import struct

import google_crc32c

SIZE = 8192
_MIN_SIZE, _MAX_SIZE = 200, 508  # Bounds on the size of ControlFileData, which fits in one 512-byte sector.


def is_valid(data: bytes) -> bool:
    """Return whether `data` is a complete pg_control with a valid CRC."""
    return _crc_offset(data) is not None


def with_identifier(data: bytes, identifier: int) -> bytes:
    """Return `data` with another system identifier and an updated CRC. Raises ValueError if `data` is damaged."""
    offset = _crc_offset(data)
    if offset is None:
        raise ValueError("pg_control is damaged")
    body = struct.pack("<Q", identifier) + data[8:offset]
    return body + struct.pack("<I", google_crc32c.value(body)) + data[offset + 4 :]


def _crc_offset(data: bytes) -> int | None:
    if len(data) != SIZE:
        return None
    for position in range(_MIN_SIZE, _MAX_SIZE, 4):
        if google_crc32c.value(data[:position]) == _word(data, position):
            return position
    return None


def _word(data: bytes, position: int) -> int:
    (value,) = struct.unpack_from("<I", data, position)
    return int(value)


def system_identifier(data: bytes) -> str:
    """Return the system identifier, which is stored in the first eight bytes."""
    return str(int.from_bytes(data[:8], "little"))
