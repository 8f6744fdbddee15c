"""Decide in which units a number is a plausible Unix time. Pure.

SQLite has no time type, so applications store seconds, milliseconds, microseconds or nanoseconds since 1970. A unit is
plausible if it gives a time in the years 1 to 9999 that is not within about three years of 1970, because every number
lands there when it is read in too small a unit. Neighbouring units overlap: 253402300799 is the end of the year 9999
in seconds, and January 1978 in milliseconds.
"""

from __future__ import annotations

import enum
import math
import re
from fractions import Fraction

NEAR_EPOCH_SECONDS = 10**8  # October 1966 to March 1973
FIRST_SECOND = -62_135_596_800  # 0001-01-01
LAST_SECOND = 253_402_387_200  # one day after the year 9999, so that "never" counts in every time zone
JULIAN_EPOCH = Fraction("2440587.5")
NUMBER = re.compile(r"[-+]?([0-9]+(\.[0-9]*)?|\.[0-9]+)([eE][-+]?[0-9]{1,3})?")
"""A number that is stored as text."""


class Unit(enum.StrEnum):
    DAYS = "days"
    HOURS = "hours"
    MINUTES = "minutes"
    SECONDS = "seconds"
    MILLISECONDS = "milliseconds"
    MICROSECONDS = "microseconds"
    NANOSECONDS = "nanoseconds"
    JULIAN_DAYS = "julian-days"

    @property
    def seconds(self) -> Fraction:
        return _LENGTHS[self]

    def number_at(self, unix_time: float) -> float:
        """Return the stored form of a time. Units other than Julian days are rounded down to an integer."""
        count = Fraction(unix_time) / self.seconds
        return float(count + JULIAN_EPOCH) if self is Unit.JULIAN_DAYS else math.floor(count)


PER_SECOND = {Unit.SECONDS: 1, Unit.MILLISECONDS: 10**3, Unit.MICROSECONDS: 10**6, Unit.NANOSECONDS: 10**9}
"""The units that a number's size can suggest."""
_LONGER = {Unit.MINUTES: 60, Unit.HOURS: 3600, Unit.DAYS: 86_400, Unit.JULIAN_DAYS: 86_400}
_LENGTHS = {unit: Fraction(_LONGER.get(unit, 1), PER_SECOND.get(unit, 1)) for unit in Unit}


def plausible_units(number: float) -> tuple[Unit, ...]:
    """Return the plausible units, the longest first. A small number, such as 0 or a Julian day, has none."""
    return tuple(
        unit
        for unit, scale in PER_SECOND.items()
        if abs(number) >= NEAR_EPOCH_SECONDS * scale and FIRST_SECOND * scale <= number < LAST_SECOND * scale
    )


def unambiguous_range(unit: Unit) -> range:
    """Return the positive integers for which `unit` is the only plausible unit, for use as bounds in SQL."""
    scale = PER_SECOND[unit]
    start = NEAR_EPOCH_SECONDS if unit is Unit.SECONDS else LAST_SECOND * scale // 1000
    stop = 2**63 - 1 if unit is Unit.NANOSECONDS else NEAR_EPOCH_SECONDS * scale * 1000
    return range(start, stop)
