"""Compute the SHA-256 of eight streams of equal length at once, with the vector code of native.c."""

from __future__ import annotations

import ctypes
import hashlib
from functools import cache

from matriarch.backup.postgresql.logical.native import NATIVE

STREAMS = 8
_BLOCK = 64  # bytes
_INITIAL = (0x6A09E667, 0xBB67AE85, 0x3C6EF372, 0xA54FF53A, 0x510E527F, 0x9B05688C, 0x1F83D9AB, 0x5BE0CD19)


class VectorSha256:
    def __init__(self) -> None:
        # The states are interleaved: the first word of every stream, then the second, and so on.
        words = [word for word in _INITIAL for _ in range(STREAMS)]
        self._state = (ctypes.c_uint32 * len(words))(*words)
        self._size = 0

    def update(self, data: bytearray) -> None:
        """Add an eighth of `data` to each stream. That must be a whole number of blocks."""
        assert NATIVE is not None
        if len(data) % (STREAMS * _BLOCK):
            raise ValueError(f"{len(data)} bytes are not whole blocks for {STREAMS} streams")
        size = len(data) // STREAMS
        NATIVE.matriarch_sha256(self._state, (ctypes.c_char * len(data)).from_buffer(data), size)
        self._size += size

    def finish(self) -> list[str]:
        """End the streams, and return their digests in hex."""
        # SHA-256's last block is a one bit, zeros, and the length in bits.
        padding = b"\x80" + (self._size * 8).to_bytes(_BLOCK - 1, "big")
        self.update(bytearray(padding * STREAMS))
        return ["".join(f"{word:08x}" for word in self._state[stream::STREAMS]) for stream in range(STREAMS)]


@cache
def is_preferred() -> bool:
    """Return whether the vector code is faster than hashlib on this CPU, and agrees with it on a sample."""
    if NATIVE is None or not NATIVE.matriarch_sha256_is_faster():
        return False
    samples = [bytes(range(stream, stream + 3 * _BLOCK)) for stream in range(STREAMS)]
    digests = VectorSha256()
    digests.update(bytearray().join(samples))
    return digests.finish() == [hashlib.sha256(sample).hexdigest() for sample in samples]
