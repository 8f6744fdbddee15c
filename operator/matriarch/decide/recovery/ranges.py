"""Choose what a restore of `latest` reads, and state the time that it reaches. Pure.

Both come from `choose_latest`, so the stated time is never a prediction that a restore does not read.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from datetime import datetime
from enum import StrEnum


class Method(StrEnum):
    LOGICAL = "logical"  # also a backup of a SQLite file
    PHYSICAL = "physical"  # with only the WAL that the backup itself holds
    STREAM = "stream"  # a backup, and the archived WAL or the change sets after it


@dataclass(frozen=True, slots=True, kw_only=True)
class Range:
    """What one method can restore from one store."""

    method: Method
    store: str
    last: datetime
    """A restore has every commit before this time. For a backup alone, that is its start."""
    defect: str = ""
    """Why it cannot be restored at all."""
    gap: str = ""
    """Why a stream ends before the writes that were stored later."""


@dataclass(frozen=True, slots=True)
class Rollback:
    """A restore to an earlier state. The database has left all states between the two times."""

    to: datetime
    at: datetime


def choose_latest(ranges: Iterable[Range]) -> Range | None:
    """Return the usable range that reaches furthest. A stream wins a tie, because it may have grown meanwhile."""
    usable = (each for each in ranges if not each.defect)
    return max(usable, key=lambda each: (each.last, each.method is Method.STREAM), default=None)


def passed_over(ranges: Iterable[Range], chosen: Range) -> list[Range]:
    """Return the ranges that may have later writes than the chosen one, but cannot be restored."""
    return [each for each in ranges if each.defect and each.last > chosen.last]


def stated_time(
    ranges: Iterable[Range], *, written_until: datetime | None = None, rollback: Rollback | None = None
) -> datetime | None:
    """Return the time up to which every commit can be restored, or None if nothing protects the database.

    `written_until` is how far a running writer believes that it has stored the stream. It is more recent than a
    listing, but knows nothing of objects that were lost since.
    """
    ranges = list(ranges)
    if (chosen := choose_latest(ranges)) is None:
        return None
    until = chosen.last
    if written_until is not None and not any(each.gap for each in ranges):
        until = max(until, written_until)
    return None if rollback is not None and rollback.to < until < rollback.at else until
