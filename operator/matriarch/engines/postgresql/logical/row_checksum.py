"""A number for the rows of a table, from their lines in COPY's text: the same for any order of the same rows.

A dump's own stream is what is summed up, while it passes: no row is read twice for it. Every line is hashed to 64 bits
and the sum of all, in two mixtures, is the table's (docs/reference/backup-format.md has it to the bit). It tells of
faults, of lost, added or changed rows; that nobody altered a backup is what its HMAC says.

native.c does it where it was compiled, elsewhere numpy (rowvectors).
"""

from __future__ import annotations

import ctypes
import hashlib
from typing import Any

from matriarch.engines.postgresql.logical.native import LONG, NATIVE, Numbers

BLOCK = 1 << 19  # bytes that are looked at in one go; numpy takes 100 bytes a line, so 50 MiB at the very worst
SLACK = 8  # bytes behind the text that a word's reading may touch

_MASK = (1 << 64) - 1
_P, _Q, _R = 0x9E3779B97F4A7C15, 0xC2B2AE3D27D4EB4F, 0x165667B19E3779F9
_HEAD = b"COPY "


class RowChecksum:
    """Fed with text in pieces of any size. Holds at most a block, however long a line is."""

    def __init__(self, library: ctypes.CDLL | None = NATIVE) -> None:
        self.rows = 0
        self.heads = 0  # lines that begin as a COPY command does
        self._library = library
        self._low = self._high = 0
        self._buffer = bytearray()  # made when it is needed: the sums of a thousand tables are kept
        self._held = 0  # bytes of a line that has not ended yet
        self._long: Any = None  # of a line that is longer than LONG and has not ended yet

    def update(self, text: bytes | memoryview) -> None:
        view = memoryview(text)
        self._buffer = self._buffer or bytearray(BLOCK + SLACK)
        while view:
            if self._long is not None:
                view = self._go_on(view)
                continue
            part = view[: BLOCK - self._held]
            view = view[len(part) :]
            end = self._held + len(part)
            self._buffer[self._held : end] = part
            self._block(end)

    def include(self, other: RowChecksum) -> None:
        """Other rows of the same table, which came in a stream of their own."""
        self.rows += other.rows
        self.heads += other.heads
        self._low = (self._low + other._low) & _MASK
        self._high = (self._high + other._high) & _MASK

    @property
    def at_line_start(self) -> bool:
        return self._held == 0 and self._long is None

    def digest(self) -> str:
        """32 hex digits. What is held of an unfinished line does not count."""
        return f"{self._low:016x}{self._high:016x}"

    def _go_on(self, view: memoryview) -> memoryview:
        """With a long line; what follows it."""
        at = bytes(view).find(b"\n")
        if at < 0:
            self._long.update(view)
            return view[len(view) :]
        self._long.update(view[:at])
        self._add([_first(self._long)])
        self._long = None
        return view[at + 1 :]

    def _block(self, end: int) -> None:
        """All lines of the buffer up to `end`; the rest of it begins the next block, or is a long line's."""
        sums, longs, count = (ctypes.c_uint64 * 4)(), (ctypes.c_uint64 * (2 * BLOCK // LONG))(), ctypes.c_size_t()
        if self._library is None:
            from matriarch.engines.postgresql.logical import row_checksum_numpy

            done = row_checksum_numpy.rowsum(self._buffer, end, sums, longs, count)
        else:
            address = ctypes.addressof(ctypes.c_char.from_buffer(self._buffer))
            done = self._library.matriarch_rowsum(address, end, sums, longs, ctypes.byref(count))
        self.heads += sums[3]
        self.add(sums, self._buffer, longs, count.value)
        left = end - done
        if left > LONG:
            self.heads += self._buffer[done : done + 5] == _HEAD
            self._long = hashlib.sha256(self._buffer[done:end])
            left = 0
        elif done:
            self._buffer[:left] = self._buffer[done:end]
        self._held = left

    def add(self, sums: Numbers, text: bytearray | memoryview, longs: Numbers, count: int) -> None:
        """Lines that native.c looked at: its sums, and where in `text` each of `count` long ones begins and ends."""
        self._add_sums(sums)
        if count:
            self._add([_first(hashlib.sha256(text[longs[2 * n] : longs[2 * n + 1]])) for n in range(count)])

    def _add(self, hashes: list[int]) -> None:
        """Of lines."""
        sums, some = (ctypes.c_uint64 * 4)(), (ctypes.c_uint64 * len(hashes))(*hashes)
        if self._library is None:
            from matriarch.engines.postgresql.logical import row_checksum_numpy

            row_checksum_numpy.mixed(some, sums)
        else:
            self._library.matriarch_mixed(some, len(hashes), sums)
        self._add_sums(sums)

    def _add_sums(self, sums: Numbers) -> None:
        self.rows += sums[0]
        self._low = (self._low + sums[1]) & _MASK
        self._high = (self._high + sums[2]) & _MASK


def _first(sha: Any) -> int:
    return int.from_bytes(sha.digest()[:8], "little")


def plain(lines: list[bytes]) -> str:
    """The same by its definition, one line after the other: what the tests compare with, and readers may."""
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
