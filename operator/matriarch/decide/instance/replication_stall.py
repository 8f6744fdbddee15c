"""A standby that gets no WAL although the primary serves: something between the two lets nothing through.

They cannot tell each other. What both may still reach is the API server: there the primary renews the Lease, and leads
clients to itself and to the replicas that stream. So one that is away, starts again or is replaced starves nobody.
"""

from __future__ import annotations

from dataclasses import dataclass

SECOND = 1_000_000_000

STARVED_FOR = 60 * SECOND
"""Longer than a stream needs to begin once there is a primary."""
RENEWED_WITHIN = 30 * SECOND
"""Three renewals of a calm primary."""


@dataclass(frozen=True, slots=True)
class StallFacts:
    """One look of a standby. Instants are boot-time ns."""

    now: int
    waits: bool  # it has no stream; not while it replays what is here, which comes first
    renewed: int  # when the Lease was last seen to be renewed
    holder_serves: bool  # clients are led to the holder
    has_readers: bool  # and readers to this instance


def since(before: int, s: StallFacts) -> int:
    """Since when this standby is left out, 0 where it is not. `before`: the same at the last look."""
    left_out = s.waits and s.holder_serves and not s.has_readers and s.now - s.renewed <= RENEWED_WITHIN
    return (before or s.now) if left_out else 0


def starves(left_out_since: int, now: int) -> bool:
    """Whether that has lasted for so long that it will not end by itself."""
    return left_out_since > 0 and now - left_out_since >= STARVED_FOR
