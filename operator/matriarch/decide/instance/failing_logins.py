"""Decide whether logins keep failing on one instance, from samples of its counters of rejected connections. Pure.

The rate is the lower one of the alert MatriarchConnectionFailures: more than one failure in ten seconds. A burst does
not count, however large, because every client reconnects at once after a failover.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from itertools import pairwise

CAUSES = ("authentication", "too_many_connections", "unknown_database")
"""The counters that need a user's action. `not_ready` is left out: it counts the clients of a server that starts."""

HISTORY_SECONDS = 120.0
RATE_SECONDS = 60.0
START_ABOVE = 6  # failures in RATE_SECONDS
END_AT = 3  # half the rate, so that a rate near the limit does not turn the condition on and off
MIN_DURATION = 35.0  # seconds from the first to the last sample with new failures
MIN_FAILING_SAMPLES = 3  # a burst and one mistyped password a minute later are only two


@dataclass(frozen=True, slots=True)
class Sample:
    at: float  # seconds on a monotonic clock
    failures: Mapping[str, int]  # the running total for each cause


def failing_cause(samples: Sequence[Sample], reported: str) -> str:
    """Return why logins keep failing, or "" if they do not. `samples` are oldest first.

    The cause that is already `reported` is kept while it lasts, so that two causes do not alternate in the status.
    """
    if reported and _recent_failures(samples, reported) > END_AT:
        return reported
    for cause in CAUSES:
        if _recent_failures(samples, cause) > START_ABOVE and _is_sustained(samples, cause):
            return cause
    return ""


def _increases(samples: Sequence[Sample], cause: str) -> list[tuple[float, int]]:
    """Return the time and the number of new failures for each sample that has any."""
    increases = []
    for earlier, later in pairwise(samples):
        count = later.failures[cause] - earlier.failures[cause]
        if count > 0:
            increases.append((later.at, count))
    return increases


def _recent_failures(samples: Sequence[Sample], cause: str) -> int:
    return sum(count for at, count in _increases(samples, cause) if samples[-1].at - at < RATE_SECONDS)


def _is_sustained(samples: Sequence[Sample], cause: str) -> bool:
    times = [at for at, _ in _increases(samples, cause)]
    return len(times) >= MIN_FAILING_SAMPLES and times[-1] - times[0] >= MIN_DURATION
