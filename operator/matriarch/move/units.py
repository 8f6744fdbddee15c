"""Decide what a number means when it becomes a time or an interval. Pure.

Without a stated unit, the move reads a column only as epoch milliseconds, and only on evidence: one of its numbers
shows that unit, and none suggests another. Other units are proposed but never assumed, because other epochs look the
same. For example, .NET's ticks are plausible as nanoseconds, and Core Data counts seconds from 2001.
"""

from __future__ import annotations

import re
from fractions import Fraction

from matriarch.decide.epoch_units import (
    JULIAN_EPOCH,
    LAST_SECOND,
    NEAR_EPOCH_SECONDS,
    Unit,
    plausible_units,
    unambiguous_range,
)
from matriarch.move.findings import Problem
from matriarch.move.values import ConversionError, Value, to_decimal

_YEAR_2100 = 4_102_444_800
_YEAR_9999 = range(253_370_764_800, LAST_SECOND)  # in seconds; applications use it for "never"
_PACKED_DIGITS = range(19 * 10**12, 21 * 10**12)  # such as 20240229123456
_PACKED_DATE = re.compile(r"(19|20)\d\d(0[1-9]|1[0-2])(0[1-9]|[12]\d|3[01])(([01]\d|2[0-3])[0-5]\d)?")
_JULIAN_DAYS = range(2_415_020, 2_488_070)  # the years 1900 to 2099
_QUARTER_HOUR = 900_000  # Midnight in every time zone is a multiple of this, in milliseconds.

USUAL_MILLISECONDS = range(unambiguous_range(Unit.MILLISECONDS).start, _PACKED_DIGITS.start)


def to_seconds(value: Value, unit: Unit) -> Fraction:
    number = to_decimal(value)
    if not number.is_finite():
        raise ConversionError(Problem.OUT_OF_RANGE, "the number is infinite")
    if unit is Unit.JULIAN_DAYS:  # SQLite reads these to the millisecond. The further digits are noise.
        return round((Fraction(number) - JULIAN_EPOCH) * 86400, 3)
    return Fraction(number) * unit.seconds


def suggests_other_unit(number: int) -> bool:
    """Whether the number is doubtful even in a column that also holds epoch milliseconds."""
    if number in _YEAR_9999 or number in _PACKED_DIGITS:
        return number % _QUARTER_HOUR != 0
    units = plausible_units(number)
    if units == (Unit.SECONDS,):
        return abs(number) < _YEAR_2100 and number % _QUARTER_HOUR != 0
    return bool(units) and Unit.MILLISECONDS not in units


def resembles_calendar_date(number: int) -> bool:
    """Whether the number looks like a Julian day, 20240229 or 202402291234."""
    return number % _QUARTER_HOUR != 0 and (number in _JULIAN_DAYS or _PACKED_DATE.fullmatch(str(number)) is not None)


def contradicts_milliseconds(number: int) -> bool:
    """Whether a number that should be milliseconds looks like seconds or a calendar date, and would move as 1970."""
    if abs(number) < NEAR_EPOCH_SECONDS:  # Prisma stores a time of day like this, in whole seconds.
        return number % 1000 != 0 and resembles_calendar_date(number)
    return abs(number) < _YEAR_2100 and suggests_other_unit(number)


def is_old_date(number: int) -> bool:
    """Whether the number is milliseconds from before September 2001, such as a birthday, and unlikely as seconds."""
    return abs(number) >= _YEAR_2100 and number < 10**12 and number not in _YEAR_9999


def shows_milliseconds(number: int, type_name: str) -> bool:
    """Whether the number is evidence that its column holds milliseconds."""
    if type_name == "time":  # since midnight; a smaller number could be seconds or HHMMSS
        return 240_000 <= number < 86_400_000
    if resembles_calendar_date(number):
        return False
    units = plausible_units(number)
    if Unit.MILLISECONDS not in units or number in _YEAR_9999 or number in _PACKED_DIGITS:
        return False
    return Unit.MICROSECONDS not in units or number // 1000 in _YEAR_9999


def unknown_unit(time: float = 0) -> ConversionError:
    """Return the error for a number without a unit. If it is a point in time, propose the plausible units."""
    plausible = " or ".join(plausible_units(time)) or (Unit.JULIAN_DAYS if 2_300_000 < time < 2_600_000 else "")
    hint = f"it looks like {plausible}" if plausible else "such as seconds, milliseconds or microseconds"
    return ConversionError(Problem.AMBIGUOUS_UNIT, f"the number needs a unit ({hint})")
