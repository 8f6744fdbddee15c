"""Decide when a source cluster can report everything that was committed up to a recovery target time.

It can do so only after that time has passed on the clock that stamps its commits. Pure.
"""

from __future__ import annotations

from datetime import datetime, timedelta

from matriarch.decide.verdict import Verdict

COMMIT_MARGIN = timedelta(seconds=3)
"""The margin after the target time. A commit gets its timestamp before its record is written."""
SOURCE_TIMEOUT = timedelta(minutes=2)
"""How long after the target time to wait. A source that is silent for longer may be lost, so the restore proceeds."""
LATEST_TARGET_TIMEOUT = timedelta(seconds=15)
"""How long after its creation a Restore without a target time waits, which is about the duration of a switchover.

The requested WAL is usually archived already, and the source may be lost.
"""


def is_settled(moment: datetime, at: datetime) -> bool:
    """Return whether WAL that was observed at `at` contains every commit up to `moment`."""
    return at >= moment + COMMIT_MARGIN


def wait_for(moment: datetime, now: datetime, patience: timedelta = SOURCE_TIMEOUT) -> Verdict | None:
    """Return a waiting verdict while the source has not reported yet, or None if there is no reason to wait.

    A target time in the future does not wait here, because the backup check refuses it.
    """
    if moment > now or now - moment > patience:
        return None
    message = f"Waiting for the WAL up to {moment.isoformat()} to be archived."
    return Verdict.working("WaitingForWal", message)
