"""Compute row checksums with numpy. This module is imported only if native.c was not compiled.

Each step processes all lines of a block at once, and numpy releases the GIL while it runs.
"""

from __future__ import annotations

import ctypes
from typing import Any

import numpy as np

from matriarch.backup.postgresql.logical.native import LONG, Numbers

_MASK = (1 << 64) - 1
_P = np.uint64(0x9E3779B97F4A7C15)
_Q = np.uint64(0xC2B2AE3D27D4EB4F)
_R = np.uint64(0x165667B19E3779F9)
_HALF = np.uint64(32)
# Masks for the last word of a line, indexed by the line's length modulo 8.
_TAIL = np.array([_MASK, *((1 << 8 * k) - 1 for k in range(1, 8))], dtype=np.uint64)
_NEWLINE = 10
_HEAD_WORD = np.uint64(int.from_bytes(b"COPY ", "little"))
_HEAD_MASK = np.uint64((1 << 40) - 1)

Words = np.ndarray[Any, np.dtype[np.uint64]]


def rowsum(text: bytearray, end: int, sums: Numbers, longs: Numbers, count: ctypes.c_size_t) -> int:
    """Do the same as `matriarch_rowsum` in native.c. `text` must extend SLACK bytes beyond `end`.

    `sums` accumulates the number of lines, the two halves of the hash, and the number of lines that begin with COPY.
    Lines longer than LONG are not hashed: `longs` receives their starts and ends, and `count` their number.
    """
    ends = np.flatnonzero(np.frombuffer(text, dtype=np.uint8, count=end) == _NEWLINE)
    if not len(ends):
        return 0
    starts = np.empty_like(ends)
    starts[0] = 0
    starts[1:] = ends[:-1] + 1
    sizes = ends - starts
    # An overlapping 8-byte word at every byte offset.
    words: Words = np.ndarray((end,), np.dtype("<u8"), text, 0, (1,))
    sums[3] += int(np.count_nonzero((words[starts] & _HEAD_MASK) == _HEAD_WORD))
    short = sizes <= LONG
    for n, edge in enumerate(np.column_stack((starts[~short], ends[~short])).ravel().tolist()):
        longs[n] = edge
    count.value = int(np.count_nonzero(~short))
    if short.any():
        _add(_hash(words, starts[short], sizes[short]), sums)
    return int(ends[-1]) + 1


def mixed(hashes: Numbers, sums: Numbers) -> None:
    """Do the same as `matriarch_mixed` in native.c."""
    _add(np.frombuffer(bytes(hashes), dtype=np.uint64), sums)


def _hash(words: Words, starts: Any, sizes: Any) -> Words:
    """Hash the lines. They are sorted longest first, so that the lines with words left always form a prefix."""
    counts = (sizes + 7) >> 3
    order = np.argsort(-counts.astype(np.int16), kind="stable")
    starts = starts[order]
    sizes = sizes[order]
    counts = counts[order]
    hashes: Words = (sizes + 1).astype(np.uint64) * _P
    max_count = int(counts[0])
    lines = np.searchsorted(-counts, -np.arange(1, max_count + 1), side="right").tolist()
    tail = _TAIL[sizes & 7]
    for number, count in enumerate(lines):
        word = words[starts[:count]]
        starts += 8
        continuing = lines[number + 1] if number + 1 < max_count else 0
        word[continuing:] &= tail[continuing:count]
        active = hashes[:count]
        active ^= word
        active *= _P
        np.right_shift(active, _HALF, out=word)
        active ^= word
        active *= _Q
    return hashes


def _add(hashes: Words, sums: Numbers) -> None:
    sums[0] += len(hashes)
    sums[1] += int(_mix(hashes).sum(dtype=np.uint64))
    sums[2] += int(_mix(hashes ^ _R).sum(dtype=np.uint64))


def _mix(hashes: Words) -> Words:
    """Apply MurmurHash3's finalizer with other constants, so that every output bit depends on every input bit."""
    hashes = (hashes ^ (hashes >> np.uint64(30))) * np.uint64(0xBF58476D1CE4E5B9)
    hashes = (hashes ^ (hashes >> np.uint64(27))) * np.uint64(0x94D049BB133111EB)
    return hashes ^ (hashes >> np.uint64(31))
