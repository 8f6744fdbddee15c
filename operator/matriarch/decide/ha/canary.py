"""Detect a primary that is running but no longer commits.

The agent starts a commit on a new connection every half second, regardless of earlier attempts. One slow attempt proves
little. If none has succeeded for DEADLINE, and two have failed or waited for most of that time, then PostgreSQL or its
disk hangs. On a machine that is starved of CPU everything is slow, including the agent's own ticks. A failover would
not help there, so observations from such a period are ignored.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Literal

EVERY = 500_000_000
"""Nanoseconds between the starts of two attempts."""
DEADLINE = 2_000_000_000
"""Nanoseconds after which an attempt is aborted."""
STARVED = 400_000_000
"""An agent tick that is late by this many nanoseconds indicates CPU starvation."""
MOST_WAITING = 8
"""The maximum number of concurrent attempts. Each holds a connection."""


CLOSED_GATE_DELAY = 2_000_000_000
"""Nanoseconds after a start or promotion before the canary probes a primary that does not admit clients yet.

The connection gate usually opens much earlier, and until then the probes would only compete with that work.
"""


def is_watched(*, clients: bool, stopping: bool, primary_for: int) -> bool:
    """Return whether the canary should probe the primary now.

    `clients` means that the primary admits clients. It is also probed before that, because a hang at that stage would
    keep clients out forever. `stopping` means that a shutdown was requested.
    """
    return clients or (not stopping and primary_for >= CLOSED_GATE_DELAY)


@dataclass(frozen=True, slots=True)
class CanaryFacts:
    """The state of the canary's attempts. Timestamps are boot-time nanoseconds.

    `waiting` holds the start times of the running attempts, oldest first. `succeeded` is when the latest successful
    attempt ended, and initially when probing began. `starved` is when the agent's own tick was last late, or 0 if it
    never was.
    """

    now: int
    succeeded: int
    waiting: Sequence[int]
    failed: int = 0  # attempts that failed since the last successful one
    starved: int = 0


Verdict = Literal["good", "late", "hung"]


def verdict(seen: CanaryFacts) -> Verdict:
    """Return `hung` if nothing committed for DEADLINE and at least two attempts failed or waited most of that time."""
    since = max(seen.succeeded, seen.starved)
    old = sum(began >= seen.succeeded and seen.now - began >= DEADLINE - EVERY for began in seen.waiting)
    if seen.now - since < DEADLINE:
        return "late" if seen.now - seen.succeeded >= DEADLINE else "good"
    return "hung" if old + seen.failed >= 2 else "late"
