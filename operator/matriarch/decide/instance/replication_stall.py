"""Detect a standby that receives no WAL although the primary is serving, because the network between them is blocked.

The two cannot communicate directly, but both may still reach the API server. There the primary renews the Lease, and
routes clients to itself and to the streaming replicas. A primary that is unavailable, restarting or being replaced is
therefore not mistaken for a stall.
"""

from __future__ import annotations

from dataclasses import dataclass

SECOND = 1_000_000_000

STALL_TIMEOUT = 60 * SECOND
"""Longer than a stream needs to start once there is a primary."""
MAX_RENEWAL_AGE = 30 * SECOND
"""Three renewal intervals of a healthy primary."""


@dataclass(frozen=True, slots=True)
class StallFacts:
    """One poll of a standby. Timestamps are boot-time nanoseconds."""

    now: int
    waits: bool  # the standby has no stream; False while it replays local WAL, which comes first
    renewed: int  # when a renewal of the Lease was last seen
    holder_serves: bool  # clients are routed to the primary
    has_readers: bool  # readers are routed to this instance


def stall_start(before: int, s: StallFacts) -> int:
    """Return when the stall began, or 0 if there is none. `before` is the result of the previous poll."""
    left_out = s.waits and s.holder_serves and not s.has_readers and s.now - s.renewed <= MAX_RENEWAL_AGE
    return (before or s.now) if left_out else 0


def is_stalled(left_out_since: int, now: int) -> bool:
    """Return whether the stall has lasted so long that it will not end by itself."""
    return left_out_since > 0 and now - left_out_since >= STALL_TIMEOUT
