"""Distinguish a slow primary, which is reported, from a stalled one, which is fenced. Pure.

The canary commits twice a second, and logs in again every ten seconds. An attempt is never aborted. While one is
unanswered, time counts towards the stall timeout unless the server is seen to work on it. Durations are in nanoseconds.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Literal

from matriarch.decide.ha.election import SECOND
from matriarch.decide.ha.lease import Stall

LOGIN_INTERVAL = 10 * SECOND
MAX_GAP = 3 * SECOND
"""The most time that counts between two polls, because the whole machine may have been paused."""
SLOW_POLLS, RECENT_POLLS = 6, 60
"""A primary is slow if this many of the recent polls found an attempt unanswered: three seconds in thirty."""
QUIET_SECONDS = 15 * 60
"""After this long without a stall, the timeout returns to its configured value."""
MAX_DOUBLINGS = 4
LONG_RUN_QUEUE = 8
"""With this many runnable processes, a lock is assumed to be held by one that waits for a CPU."""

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


Wait = Literal["cpu", "disk", "other"]
"""What an unanswered attempt is waiting for."""


def waiting_for(*, postmaster: str, own: str, others: str) -> Wait:
    """Classify an unanswered attempt by process states, one letter each as in /proc/PID/stat.

    `own` has the states of the processes that serve the attempt. These may be asleep on a lock whose holder, one of
    the `others`, waits for the disk or a CPU. The disk takes precedence, because reads continue on a hung volume.
    """
    if "R" in own:
        return "cpu"
    if postmaster not in ("R", "S") or "t" in others.lower():
        return "other"
    if "D" in others:
        return "disk"
    return "cpu" if own and others.count("R") >= LONG_RUN_QUEUE else "other"


@dataclass(frozen=True, slots=True, kw_only=True)
class CanaryPoll:
    """What happened since the previous poll. `commit` and `login` are None unless that attempt is unanswered."""

    elapsed: int
    commit: Wait | None = None
    login: Wait | None = None
    wal_flushed: bool = False
    disk_wrote: bool = False  # the volume's device completed a write


@dataclass(frozen=True, slots=True)
class StallTimers:
    """For how long commits and logins have made no progress."""

    commit: int = 0
    login: int = 0

    @property
    def longest(self) -> int:
        return max(self.commit, self.login)


def advance(timers: StallTimers, poll: CanaryPoll) -> StallTimers:
    """Return the timers after a poll. Success resets a timer, and waiting for a working CPU or disk pauses it."""

    def after(stalled: int, wait: Wait | None) -> int:
        if wait is None:
            return 0
        is_working = wait == "cpu" or (wait == "disk" and (poll.disk_wrote or poll.wal_flushed))
        return stalled if is_working else stalled + min(poll.elapsed, MAX_GAP)

    return StallTimers(0 if poll.wal_flushed else after(timers.commit, poll.commit), after(timers.login, poll.login))


def stall_cause(poll: CanaryPoll) -> str:
    """Return a key of `failover_cause.DESCRIPTIONS`."""
    return "connections" if poll.commit is None else "disk" if poll.commit == "disk" else "commits"


def slow_cause(recent: Sequence[Wait | None]) -> Wait | None:
    """Return the likely cause if the primary is slow. `recent` has one entry for each poll."""
    waits = Counter(wait for wait in recent if wait is not None)
    return waits.most_common(1)[0][0] if waits.total() >= SLOW_POLLS else None


def recent_stalls(last: Stall | None, began: float) -> int:
    """Return how many stalls preceded the one that `began` at this Unix time, since the last quiet period."""
    return last.count if last is not None and abs(began - last.at) < QUIET_SECONDS else 0


def stall_limit(stall_timeout: int, stalls: int) -> int:
    """Return the timeout after that many recent stalls. They show that a failover does not remove the cause."""
    return stall_timeout << min(stalls, MAX_DOUBLINGS)
