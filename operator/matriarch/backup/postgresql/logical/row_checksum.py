"""Compute an order-independent checksum of a table's rows from their lines in COPY text format.

The checksum is computed from the dump stream as it passes, so no row is read twice. Each line is hashed to 64 bits, and
the table's checksum is the sum of these hashes under two different mixes. docs/reference/backup-format.md gives the
exact definition. The checksum detects faults that lose, add or change rows. The backup's HMAC detects tampering.

native.c does the hashing if it was compiled. Otherwise row_checksum_numpy.py does.
"""

from __future__ import annotations

import ctypes
import hashlib
from typing import Any

from matriarch.backup.postgresql.logical.native import LONG, NATIVE, Numbers

BLOCK = 1 << 19  # Bytes processed at a time. numpy needs 100 bytes per line, so 50 MiB in the worst case.
SLACK = 8  # Bytes past the end of the text that reading a word may touch.

_MASK = (1 << 64) - 1
_P = 0x9E3779B97F4A7C15
_Q = 0xC2B2AE3D27D4EB4F
_R = 0x165667B19E3779F9
_HEAD = b"COPY "


class RowChecksum:
    """An incremental checksum of text in chunks of any size. It buffers at most one block, however long a line is."""

    def __init__(self, library: ctypes.CDLL | None = NATIVE) -> None:
        self.rows = 0
        self.heads = 0  # Number of lines that start like a COPY command.
        self._library = library
        self._low = self._high = 0
        self._buffer = bytearray()  # Allocated on first use, because checksums of a thousand tables may be kept.
        self._buffered = 0  # Buffered bytes of an incomplete line.
        self._long: Any = None  # SHA-256 state of an incomplete line that is longer than LONG.

    def update(self, text: bytes | memoryview) -> None:
        view = memoryview(text)
        self._buffer = self._buffer or bytearray(BLOCK + SLACK)
        while view:
            if self._long is not None:
                view = self._continue_long_line(view)
                continue
            part = view[: BLOCK - self._buffered]
            view = view[len(part) :]
            end = self._buffered + len(part)
            self._buffer[self._buffered : end] = part
            self._block(end)

    def include(self, other: RowChecksum) -> None:
        """Add the checksum of other rows of the same table, which were read in a separate stream."""
        self.rows += other.rows
        self.heads += other.heads
        self._low = (self._low + other._low) & _MASK
        self._high = (self._high + other._high) & _MASK

    @property
    def at_line_start(self) -> bool:
        return self._buffered == 0 and self._long is None

    def digest(self) -> str:
        """Return the checksum as 32 hex digits. An incomplete last line is not included."""
        return f"{self._low:016x}{self._high:016x}"

    def _continue_long_line(self, view: memoryview) -> memoryview:
        """Continue hashing a long line, and return the data that follows it."""
        at = bytes(view).find(b"\n")
        if at < 0:
            self._long.update(view)
            return view[len(view) :]
        self._long.update(view[:at])
        self._add([_first(self._long)])
        self._long = None
        return view[at + 1 :]

    def _block(self, end: int) -> None:
        """Hash the complete lines in the buffer up to `end`. The remainder starts the next block or a long line."""
        sums = (ctypes.c_uint64 * 4)()
        longs = (ctypes.c_uint64 * (2 * BLOCK // LONG))()
        count = ctypes.c_size_t()
        if self._library is None:
            from matriarch.backup.postgresql.logical import row_checksum_numpy

            consumed = row_checksum_numpy.rowsum(self._buffer, end, sums, longs, count)
        else:
            address = ctypes.addressof(ctypes.c_char.from_buffer(self._buffer))
            consumed = self._library.matriarch_rowsum(address, end, sums, longs, ctypes.byref(count))
        self.heads += sums[3]
        self.add(sums, self._buffer, longs, count.value)
        remaining = end - consumed
        if remaining > LONG:
            self.heads += self._buffer[consumed : consumed + 5] == _HEAD
            self._long = hashlib.sha256(self._buffer[consumed:end])
            remaining = 0
        elif consumed:
            self._buffer[:remaining] = self._buffer[consumed:end]
        self._buffered = remaining

    def add(self, sums: Numbers, text: bytearray | memoryview, longs: Numbers, count: int) -> None:
        """Add the sums that native.c computed, and hash the `count` long lines that it skipped.

        `longs` holds the start and end offset in `text` of each long line.
        """
        self._add_sums(sums)
        if count:
            self._add([_first(hashlib.sha256(text[longs[2 * n] : longs[2 * n + 1]])) for n in range(count)])

    def _add(self, hashes: list[int]) -> None:
        """Mix line hashes and add them to the sums."""
        sums = (ctypes.c_uint64 * 4)()
        hash_array = (ctypes.c_uint64 * len(hashes))(*hashes)
        if self._library is None:
            from matriarch.backup.postgresql.logical import row_checksum_numpy

            row_checksum_numpy.mixed(hash_array, sums)
        else:
            self._library.matriarch_mixed(hash_array, len(hashes), sums)
        self._add_sums(sums)

    def _add_sums(self, sums: Numbers) -> None:
        self.rows += sums[0]
        self._low = (self._low + sums[1]) & _MASK
        self._high = (self._high + sums[2]) & _MASK


def _first(sha: Any) -> int:
    return int.from_bytes(sha.digest()[:8], "little")


def plain(lines: list[bytes]) -> str:
    """Compute the checksum line by line. This is the reference implementation for tests and for other readers."""
    low = high = 0
    for line in lines:
        if len(line) > LONG:
            h = _first(hashlib.sha256(line))
        else:
            h = (len(line) + 1) * _P & _MASK
            for at in range(0, len(line), 8):
                h = (h ^ int.from_bytes(line[at : at + 8], "little")) * _P & _MASK
                h = (h ^ h >> 32) * _Q & _MASK
        low += _mix_one(h)
        high += _mix_one(h ^ _R)
    return f"{low & _MASK:016x}{high & _MASK:016x}"


def _mix_one(h: int) -> int:
    h = (h ^ h >> 30) * 0xBF58476D1CE4E5B9 & _MASK
    h = (h ^ h >> 27) * 0x94D049BB133111EB & _MASK
    return h ^ h >> 31
