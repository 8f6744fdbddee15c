"""When a source can say what was committed up to a time: after it, by the clock that the commits have. Pure."""

from __future__ import annotations

from datetime import datetime, timedelta

from matriarch.decide.verdict import Readiness, Verdict

SETTLED = timedelta(seconds=3)
"""A commit gets its time before its record is written."""
PATIENCE = timedelta(minutes=2)
"""After the time. A source that says nothing for so long is lost perhaps, and its restore waits for nobody."""
BRIEFLY = timedelta(seconds=15)
"""After the Restore was made, for who names no time: as long as a switchover takes. What is asked for is in the archive
already, as a rule, and a source may be lost."""


def is_settled(moment: datetime, at: datetime) -> bool:
    """Whether WAL that was looked at then has all that was committed up to `moment`."""
    return at >= moment + SETTLED


def wait_for(moment: datetime, now: datetime, patience: timedelta = PATIENCE) -> Verdict | None:
    """For who has not heard it yet; None when nothing is waited for. A moment that is still to come is refused by the
    check."""
    if moment > now or now - moment > patience:
        return None
    message = f"Waits until what was written up to {moment.isoformat()} is archived."
    return Verdict(Readiness.WORKING, "WaitingForWal", message)
