"""The digest of a long text: SHA-256 over the CRC-32 of each MiB of it, four bytes each, the highest first.

What was stored has a SHA-256 of its own, and an envelope, against faults of the store and against people. This one is
for faults between the server and there, and for that a SHA-256 of every byte of text took a tenth of a backup's time.
"""

from __future__ import annotations

import hashlib

from isal import isal_zlib

CHUNK = 1 << 20  # bytes of text


class TextDigest:
    """However the text is cut when it comes."""

    def __init__(self) -> None:
        self._digest = hashlib.sha256()
        self._sum = self._filled = 0

    def update(self, text: bytes | memoryview) -> None:
        left = memoryview(text)
        while left:
            part = left[: CHUNK - self._filled]
            self._sum = isal_zlib.crc32(part, self._sum)
            self._filled += len(part)
            left = left[len(part) :]
            if self._filled == CHUNK:
                self._digest.update(self._sum.to_bytes(4, "big"))
                self._sum = self._filled = 0

    def hexdigest(self) -> str:
        """Of all so far."""
        digest = self._digest.copy()
        if self._filled:
            digest.update(self._sum.to_bytes(4, "big"))
        return digest.hexdigest()
