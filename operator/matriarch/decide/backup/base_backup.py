"""Decide when the operator backs up data that a restore or an upgrade has left without a backup. Pure.

A physical restore or a major upgrade starts a new folder, whose WAL is useless without a base backup. After a logical
in-place restore, the newest backup is the safety backup, which holds the data that the restore discarded.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta

from matriarch.common.backoff import backoff

MAX_ATTEMPTS = 10
FIRST_DELAY = timedelta(minutes=1)
"""The delay after a failure doubles with each attempt, so the last one starts after about eight hours."""
FIRST_REPLACEMENT_DELAY = timedelta(minutes=1)
MAX_REPLACEMENT_DELAY = timedelta(hours=6)
"""The delay after a backup that was lost again doubles with each such loss in a day, because a backup can be costly."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Attempt:
    """A Backup that the operator created for the current data."""

    number: int
    failed_at: datetime | None
    """None if it is running or complete. A complete one with bad pages is not repeated."""
    lost_since: datetime | None = None
    """When it finished, if it was good and yet the need for a backup is back."""


def next_attempt(attempts: Sequence[Attempt], now: datetime) -> int | None:
    """Return the number of the attempt to start now, or None."""
    newest_first = sorted(attempts, key=lambda attempt: attempt.number, reverse=True)
    if not newest_first:
        return 1
    last = newest_first[0]
    if last.lost_since is not None:
        losses = sum(a.lost_since is not None and now - a.lost_since < timedelta(days=1) for a in attempts)
        delay = backoff(max(losses, 1), FIRST_REPLACEMENT_DELAY, MAX_REPLACEMENT_DELAY)
        return last.number + 1 if now - last.lost_since >= delay else None
    # The numbers count, because the resources of earlier failures may have been pruned.
    failures = last.number - next((a.number for a in newest_first if a.lost_since is not None), 0)
    if last.failed_at is None or not 0 < failures < MAX_ATTEMPTS:
        return None
    return last.number + 1 if now - last.failed_at >= backoff(failures, FIRST_DELAY, timedelta.max) else None
