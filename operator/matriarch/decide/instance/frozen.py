"""Detect a frozen standby, whose postmaster accepts no connections.

Such a standby serves no new readers and could not be promoted. Existing sessions, including the agent's, and the WAL
receiver keep working without the postmaster. The agent therefore opens a connection periodically, which requires the
postmaster to run.

Only a postmaster that does not run at all counts as frozen. One that is slow, has too many clients or is short of CPU
still runs, or is runnable. A session that blocks during login, for example on a lock held by replay, is not the
postmaster's fault.
"""

from __future__ import annotations

from dataclasses import dataclass, replace

SECOND = 1_000_000_000

PROBE_INTERVAL = 5 * SECOND
FROZEN_AFTER = 5 * SECOND
"""After this long, new readers are routed elsewhere. Existing sessions are not affected."""
MAX_GAP = 2 * SECOND
"""The most time that counts between two polls, because the whole machine may have been paused."""
REPORT_TTL = 30 * SECOND
"""How long the primary trusts a replica's report about itself, unless the replica retracts it.

A replica reports every three seconds, and less often while it waits for PostgreSQL to respond.
"""


@dataclass(frozen=True, slots=True)
class ProbeAttempt:
    """A probe connection that is waiting for the postmaster. Timestamps are boot-time nanoseconds.

    `context_switches` identifies the postmaster process and how often it had been scheduled before. It has not run
    since `since`.
    """

    context_switches: tuple[int, int]
    since: int
    seen: int


def update_probe(attempt: ProbeAttempt, context_switches: tuple[int, int] | None, now: int) -> ProbeAttempt | None:
    """Return the probe's state after another poll, or None if the postmaster has run.

    `context_switches` is also None while the postmaster is only waiting for a CPU.
    """
    if context_switches != attempt.context_switches:
        return None
    return replace(attempt, seen=now, since=attempt.since + max(0, now - attempt.seen - MAX_GAP))


def frozen_since(attempt: ProbeAttempt | None) -> int:
    """Return when the postmaster froze, or 0 if it is not frozen."""
    return attempt.since if attempt is not None and attempt.seen - attempt.since >= FROZEN_AFTER else 0
