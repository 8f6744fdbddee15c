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


@dataclass(frozen=True, slots=True, kw_only=True)
class Attempt:
    """A Backup that the operator created for the current data."""

    number: int
    failed_at: datetime | None
    """None if it is running or complete. A complete one with bad pages is not repeated."""


def next_attempt(attempts: Sequence[Attempt], now: datetime) -> int | None:
    """Return the number of the attempt to start now, or None."""
    last = max(attempts, key=lambda attempt: attempt.number, default=None)
    if last is None:
        return 1
    if last.failed_at is None or not 0 < last.number < MAX_ATTEMPTS:
        return None
    return last.number + 1 if now - last.failed_at >= backoff(last.number, FIRST_DELAY, timedelta.max) else None
