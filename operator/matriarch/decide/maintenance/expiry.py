"""Decide whether a stored value is a time before a clean-up's cutoff. Pure.

A value has expired only if it has in every reading that remains possible. `Expiry` has the bounds. PostgreSQL compares
with them in SQL, and SQLite, whose columns can mix formats, calls `classify` for each value.
"""

from __future__ import annotations

import enum
import re
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import date, datetime, timedelta, tzinfo
from typing import NamedTuple

from matriarch.common.time_columns import may_mean_duration
from matriarch.decide.epoch_units import LAST_SECOND, NEAR_EPOCH_SECONDS, NUMBER, PER_SECOND, Unit, unambiguous_range
from matriarch.decide.maintenance.cleanup import Cleanup, require_zone

_EXTREME_OFFSETS = (timedelta(hours=-12), timedelta(hours=14))
_MAX_CLOCK_CHANGE = timedelta(hours=2)
_HOUR, _DAY, _YEARS = 3600, 86_400, (31_536_000, 31_557_600)  # in seconds; a year has 365 or 365.25 days
_YEAR_2001 = 10**9  # As a duration, these seconds are 31 years.

# Applications write these dates for "not set". Each period excludes its end, and covers all time zones.
PLACEHOLDER_PERIODS = (
    (date.min, date(1000, 1, 3)),  # the zero times of Go and .NET, and MySQL's minimum
    (date(1752, 12, 31), date(1753, 1, 2)),  # SQL Server's minimum
    (date(1899, 12, 29), date(1900, 1, 2)),  # the zero times of OLE and SQL Server
    (date(1969, 12, 31), date(1970, 1, 2)),
)

# ISO 8601 and its usual variants. After the offset, Go's `time.Time.String` adds a zone name and a monotonic clock.
_TEXT = re.compile(
    r"""(?P<date>\d{4}-\d\d-\d\d)
    (?:[T\ ]+(?P<time>\d\d:\d\d(?::\d\d(?:\.\d+)?)?)\ *
       (?:(?P<utc>Z|UTC|GMT) | (?P<offset>[+-]\d\d(?::?\d\d)?)(?:\ [A-Z]{2,6}|\ [+-]\d+)?(?:\ m=[+-][\d.]+)?)?
    )?\ *""",
    re.VERBOSE | re.IGNORECASE | re.ASCII,
)


class RowState(enum.IntEnum):
    UNSET = enum.auto()  # NULL
    LIVE = enum.auto()
    EXPIRED = enum.auto()
    UNKNOWN_ZONE = enum.auto()  # expired in some of the possible time zones
    UNKNOWN_UNIT = enum.auto()  # a number
    DURATION = enum.auto()  # a number that would have expired, but may be a length of time
    UNREADABLE = enum.auto()
    PLACEHOLDER = enum.auto()


class Bounds(NamedTuple):
    start: float
    stop: float  # excluded


@dataclass(frozen=True, slots=True, kw_only=True)
class Expiry:
    cutoff: datetime
    earliest_local: datetime  # the cutoff on the clocks of the possible time zones
    latest_local: datetime
    expired_numbers: Bounds
    live_numbers: tuple[Bounds, ...]
    durations: tuple[range, ...]  # the exceptions from `expired_numbers`; each range starts at 0 and has a step


def plan_expiry(
    cleanup: Cleanup, now: datetime, *, known_zones: Sequence[tzinfo] = (), known_unit: Unit | None = None
) -> Expiry:
    """Compute the bounds. What the rule states overrides what is known from the schema. Raises Refused."""
    cutoff = cleanup.cutoff(now)
    unit = cleanup.unit or known_unit
    zones = known_zones if cleanup.time_zone is None else (require_zone(cleanup.time_zone),)
    # When daylight saving time ends, a local time occurs twice.
    nearby = (cutoff - _MAX_CLOCK_CHANGE, cutoff + _MAX_CLOCK_CHANGE)
    offsets = [time.astimezone(zone).utcoffset() or timedelta() for zone in zones for time in nearby]
    local = [cutoff.replace(tzinfo=None) + offset for offset in offsets or _EXTREME_OFFSETS]

    def first_live(each: Unit) -> float:
        return each.number_at(cutoff.timestamp())

    if unit is None:
        # Only milliseconds are recognized. What looks like past seconds or nanoseconds can be a future time with
        # another epoch, as in Apple's Core Data or .NET's ticks.
        expired = Bounds(unambiguous_range(Unit.MILLISECONDS).start, first_live(Unit.MILLISECONDS))
        live = [Bounds(first_live(u), unambiguous_range(u).stop) for u in PER_SECOND if u is not Unit.SECONDS]
    else:
        # A number that is implausible in this unit is kept: the unit may be wrong, and 0 often means "never".
        lowest = unit.number_at(NEAR_EPOCH_SECONDS) if cleanup.unit else unambiguous_range(unit).start
        expired = Bounds(lowest, first_live(unit))
        live = [Bounds(first_live(unit), unit.number_at(LAST_SECOND))]
    return Expiry(
        cutoff=cutoff,
        earliest_local=min(local),
        latest_local=max(local),
        expired_numbers=expired,
        live_numbers=(*live, Bounds(first_live(Unit.NANOSECONDS), 2**63)),
        durations=() if known_unit or unit is Unit.JULIAN_DAYS else _likely_durations(cleanup),
    )


def _likely_durations(cleanup: Cleanup) -> tuple[range, ...]:
    """Return the numbers that are round as a duration. A time that was taken from a clock almost never is."""
    length = (cleanup.unit or Unit.MILLISECONDS).seconds
    if not may_mean_duration(cleanup.column):
        steps = [] if cleanup.older_than_days else [(year, _YEAR_2001) for year in _YEARS]
    elif cleanup.unit:  # The rule states that this is a Unix time, so a recent midnight is one.
        steps = [(_DAY, _YEAR_2001), *((year, LAST_SECOND) for year in _YEARS)]
    else:  # Round microseconds and nanoseconds end in many zeros.
        steps = [(_HOUR, LAST_SECOND), (10**5, LAST_SECOND)]
    return tuple(range(0, stop // length, step // length) for step, stop in steps)


def classify(expiry: Expiry, value: object) -> RowState:
    if value is None:
        return RowState.UNSET
    if isinstance(value, str) and NUMBER.fullmatch(value):
        value = int(value) if value.isdecimal() and len(value) < 20 else float(value)
    if isinstance(value, int | float):
        if expiry.expired_numbers.start <= value < expiry.expired_numbers.stop:
            is_duration = any(value < span.stop and value % span.step == 0 for span in expiry.durations)
            return RowState.DURATION if is_duration else RowState.EXPIRED
        is_live = any(live.start <= value < live.stop for live in expiry.live_numbers)
        return RowState.LIVE if is_live else RowState.UNKNOWN_UNIT
    if not isinstance(value, str) or (match := _TEXT.fullmatch(value)) is None:
        return RowState.UNREADABLE
    offset = "Z" if match["utc"] else match["offset"] or ""
    try:
        time = datetime.fromisoformat(f"{match['date']}T{match['time'] or '00:00'}{offset}")
    except ValueError:
        return RowState.UNREADABLE
    day = time.date()
    if day < PLACEHOLDER_PERIODS[-1][1] and any(start <= day < end for start, end in PLACEHOLDER_PERIODS):
        return RowState.PLACEHOLDER
    if offset:
        return RowState.EXPIRED if time < expiry.cutoff else RowState.LIVE
    if match["time"] is None:  # A date lasts until its end.
        return _classify_local(time.date(), expiry.earliest_local.date(), expiry.latest_local.date())
    return _classify_local(time, expiry.earliest_local, expiry.latest_local)


def _classify_local(value: date, earliest: date, latest: date) -> RowState:
    if value < earliest:
        return RowState.EXPIRED
    return RowState.UNKNOWN_ZONE if value < latest else RowState.LIVE
