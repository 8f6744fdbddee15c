"""The clock that measures all leases and deadlines.

CLOCK_BOOTTIME keeps counting while the machine is suspended and is never set, so a machine that resumes finds its
leases expired. Its timestamps cannot be compared between machines.
"""

from __future__ import annotations

import time

MILLISECOND = 1_000_000
SECOND = 1_000_000_000


def boottime() -> int:
    """Return the nanoseconds since this machine booted, including time spent suspended."""
    return time.clock_gettime_ns(time.CLOCK_BOOTTIME)
