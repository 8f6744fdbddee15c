"""The cluster's heartbeat key, and the previous key for as long as some member may lack the new one.

The kubelet can take about two minutes to deliver a changed Secret to a Pod. After a rotation, both keys are therefore
accepted for ten minutes, and heartbeats and probes are signed with the old key for three. An answer always uses the key
of the packet that it answers.
"""

from __future__ import annotations

import binascii

from matriarch.agent.clock import SECOND

BYTES = 32
_OLD_KEY_SIGNS_FOR = 180 * SECOND
_OLD_KEY_ACCEPTED_FOR = 600 * SECOND


class HeartbeatKeys:
    """The keys from the hex file at `path`, read on demand. A Secret volume is in memory, so reads need no disk."""

    def __init__(self, path: str) -> None:
        self._path = path
        self._current: bytes | None = None
        self._former: bytes | None = None
        self._changed = 0

    def read(self, now: int) -> str:
        """Load the key file. Return an empty string, or the reason why the keys were left unchanged."""
        try:
            with open(self._path, "rb") as file:  # noqa: PTH123 - this process avoids importing pathlib
                key = binascii.unhexlify(file.read(1024).strip())
        except (OSError, ValueError) as error:
            return f"{self._path} cannot be read: {error}"
        if len(key) != BYTES:
            return f"{self._path} contains {len(key)} bytes instead of {BYTES}"
        if key != self._current:
            self._former = self._current
            self._current = key
            self._changed = now
        return ""

    def accepted(self, now: int) -> tuple[bytes, ...]:
        keys = (self._current, self._former if now < self._changed + _OLD_KEY_ACCEPTED_FOR else None)
        return tuple(key for key in keys if key is not None)

    def signing_key(self, now: int) -> bytes | None:
        """Return the key for heartbeats and probes, or None if no key has been read yet."""
        if self._former is not None and now < self._changed + _OLD_KEY_SIGNS_FOR:
            return self._former
        return self._current
