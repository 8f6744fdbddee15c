"""The datagram with which the heartbeat process extends the supervisor's fencing deadline.

It travels over a socketpair that the supervisor creates for each heartbeat process, so no other process can send one.
"""

from __future__ import annotations

import struct

ENVIRONMENT = "MATRIARCH_DEADLINE_FD"
"""The environment variable that holds the descriptor of the heartbeat process's end of the pair."""

BYTES = 16
_LAYOUT = struct.Struct("!QQ")


def pack(epoch: int, deadline: int | None) -> bytes:
    """Encode a deadline in boot-time ns. None means no deadline, and the message is then only a keep-alive."""
    return _LAYOUT.pack(epoch, deadline or 0)


def unpack(raw: bytes) -> tuple[int, int | None]:
    """Return the epoch and the deadline. Raises struct.error if `raw` is malformed."""
    epoch, deadline = _LAYOUT.unpack(raw)
    return epoch, deadline or None
