"""Convert the forms in which applications store dates and times in SQLite. Pure.

One column can mix numbers, ISO 8601, SQLite's own `2024-02-29 12:34:56` and Go's `... +0100 CET`. Text without an
offset is UTC unless the user names a zone. The results are UTC, as PostgreSQL prints them.
"""

from __future__ import annotations

import math
import re
from collections.abc import Callable, Iterable, Sequence
from datetime import UTC, datetime, timedelta
from fractions import Fraction
from functools import lru_cache
from typing import Any
from zoneinfo import ZoneInfo

from matriarch.decide.epoch_units import NUMBER, Unit
from matriarch.move import units
from matriarch.move.column_type import ColumnType
from matriarch.move.findings import Problem
from matriarch.move.units import USUAL_MILLISECONDS
from matriarch.move.values import ConversionError, Value, wrong_type

EPOCH = datetime(1970, 1, 1)  # noqa: DTZ001 - all times in this module are UTC

_TIME_ONLY_DAYS = ("1970-01-01", "2000-01-01")  # the dates that Prisma and Rails give to a time of day
_DATE_TIME = re.compile(
    r"""(\d{4}-\d\d-\d\d (?: [T\ ]\d\d:\d\d (?: :\d\d (?: \.\d{1,6} )? )? | $ ))  # up to microseconds
        ( (?<=\.\d{6}) \d+ )?                                                    # further digits
        \ ? (?: (Z | UTC) | ([-+]) ([01]\d|2[0-3]) (?: :? ([0-5]\d) )?           # the offset
                (?: \ (?: [A-Z][A-Za-z]{1,5} | [-+]\d{2,4} ) )?                  # Go adds the zone's name
                (?: \ m=[-+]\d+\.\d+ )? )?                                       # and its monotonic clock""",
    re.ASCII | re.VERBOSE,
)
_ADAPTER_FORM = "0000-00-00T00:00:00.000+00:00"
_DIGITS_TO_ZERO = str.maketrans("123456789", "000000000")
_MILLISECONDS = range(-62_135_596_800_000, 253_402_300_800_000)  # the years 1 to 9999
# Lookup tables convert milliseconds faster than `datetime` does.
_MINUTES = [f" {minute // 60:02}:{minute % 60:02}:" for minute in range(24 * 60)]
_SECONDS = [f"{second:02}" for second in range(60)]
_FRACTIONS = [f".{milliseconds:03}".rstrip(".0") for milliseconds in range(1000)]


def converter_for(target: ColumnType) -> Callable[[Value], str]:
    reader = _TimeReader(target)
    converters = {
        "timestamp": reader.to_timestamp,
        "timestamptz": reader.to_timestamptz,
        "date": reader.to_date,
        "time": reader.to_time,
    }
    return converters[target.name]


class _TimeReader:
    def __init__(self, target: ColumnType) -> None:
        self._type_name = target.name
        self._digits = 6 if target.modifier < 0 else target.modifier
        self._step: int = 10 ** (6 - self._digits)  # in microseconds
        self._unit = target.rules.unit
        self._rounding = target.rules.rounding
        self._zone = target.rules.zone if target.name == "timestamptz" else None
        self._calendar_zone = target.rules.zone

    def to_timestamp(self, value: Value) -> str:
        if type(value) is str and (match := _DATE_TIME.fullmatch(value)):
            instant, remainder = self._read_text(match)
        elif type(value) is int and self._is_milliseconds(value) and not value * 1000 % self._step:
            return _from_milliseconds(value)
        else:
            instant, remainder = self._read_number(value)
        if excess := instant.microsecond % self._step + remainder:
            self._require_rounding(value, f"the time has more than {self._digits} fractional digits")
            instant = self._round(instant, up=excess * 2 >= self._step)
        text = instant.isoformat(" ")
        return text.rstrip("0") if instant.microsecond else text

    def to_timestamptz(self, value: Value) -> str:
        return self.to_timestamp(value) + "+00"

    def to_date(self, value: Value) -> str:
        day, _, time = self.to_timestamp(value).partition(" ")
        if time != "00:00:00" and isinstance(value, str) and (match := _DATE_TIME.fullmatch(value)):
            day, _, time = self.to_timestamp(match[1]).partition(" ")  # Go writes a date as local midnight.
        elif time != "00:00:00" and self._calendar_zone:  # JDBC does so too, as a number.
            try:
                local = datetime.fromisoformat(f"{day} {time}").replace(tzinfo=UTC).astimezone(self._calendar_zone)
            except OverflowError:
                raise _out_of_range() from None
            day = local.date().isoformat()
            time = local.time().isoformat()
        if time != "00:00:00":
            self._require_rounding(value, "a date column would lose the time of day")
        return day

    def to_time(self, value: Value) -> str:
        if isinstance(value, str) and value[2:3] == ":":
            value = f"{EPOCH.date()} {value}"
        day, _, time = self.to_timestamp(value).partition(" ")
        if day not in _TIME_ONLY_DAYS:
            self._require_rounding(value, "a time column would lose the date")
        return time

    def _is_milliseconds(self, number: int) -> bool:
        if self._unit is None:  # `DateSurvey` also requires evidence from the column as a whole.
            return number in USUAL_MILLISECONDS or not units.suggests_other_unit(number)
        return self._unit is Unit.MILLISECONDS

    def _read_number(self, value: Value) -> tuple[datetime, Fraction | int]:
        """Return the time, and the fraction of a microsecond that follows it."""
        if isinstance(value, bytes):
            raise wrong_type(value, "a number or an ISO 8601 date")
        if isinstance(value, str) and not NUMBER.fullmatch(value):
            raise ConversionError(Problem.INVALID_VALUE, "the text is not an ISO 8601 date")
        if self._unit is None:
            number = float(value)
            usual = USUAL_MILLISECONDS.start <= number < USUAL_MILLISECONDS.stop
            if not (self._is_milliseconds(value) if isinstance(value, int) else usual):
                raise units.unknown_unit(number)
        microseconds = units.to_seconds(value, self._unit or Unit.MILLISECONDS) * 10**6
        try:
            return EPOCH + timedelta(microseconds=math.floor(microseconds)), microseconds % 1
        except OverflowError:
            raise _out_of_range() from None

    def _read_text(self, match: re.Match[str]) -> tuple[datetime, Fraction | int]:
        local, further_digits, utc, sign, hours, minutes = match.groups()
        try:
            instant = datetime.fromisoformat(local)
            if sign and (offset := int(hours) * 60 + int(minutes or 0)):
                instant -= timedelta(minutes=offset if sign == "+" else -offset)
            elif self._zone and not sign and not utc:
                instant -= self._local_offset(instant, self._zone)
            return instant, Fraction(int(further_digits), 10 ** len(further_digits)) if further_digits else 0
        except ValueError:
            raise ConversionError(Problem.INVALID_VALUE, "the date or time does not exist") from None
        except OverflowError:
            raise _out_of_range() from None

    def _local_offset(self, local: datetime, zone: ZoneInfo) -> timedelta:
        offset = zone.utcoffset(local)
        if offset != zone.utcoffset(local.replace(fold=1)) and not self._rounding:
            raise ConversionError(Problem.LOST_PRECISION, f"the clocks of {zone.key} repeat or skip this time")
        return offset or timedelta()

    def _require_rounding(self, value: Value, message: str) -> None:
        if self._rounding:
            return
        if self._unit is None and type(value) is int and not units.shows_milliseconds(value, self._type_name):
            raise units.unknown_unit(value)  # The wrong unit is the likelier cause.
        raise ConversionError(Problem.LOST_PRECISION, message)

    def _round(self, instant: datetime, *, up: bool) -> datetime:
        lower = instant - timedelta(microseconds=instant.microsecond % self._step)
        try:
            upper = lower + timedelta(microseconds=self._step)
        except OverflowError:  # the last instant of the year 9999, which stands for "never"
            return lower
        changes_day = self._type_name in ("date", "time") and upper.day != lower.day
        return upper if up and not changes_day else lower


def convert_uniform(target: ColumnType, stored_as: type, values: Sequence[Any]) -> Iterable[str] | None:
    """Convert for a `timestamp(3)`, or return None unless all values are valid and in one of Prisma's forms."""
    if stored_as is int and target.rules.unit in (None, Unit.MILLISECONDS):
        valid = _MILLISECONDS if target.rules.unit else USUAL_MILLISECONDS
        return map(_from_milliseconds, values) if min(values) in valid and max(values) in valid else None
    if stored_as is not str:
        return None
    joined = "\n".join([*values, ""])
    count = len(values)
    if joined.translate(_DIGITS_TO_ZERO) != f"{_ADAPTER_FORM}\n" * count or joined.count("+00:00") != count:
        return None
    try:
        list(map(datetime.fromisoformat, values))
    except ValueError:  # such as 30 February
        return None
    for ending in (".000+00:00", "00+00:00", "0+00:00", "+00:00"):  # PostgreSQL prints no trailing zeros.
        joined = joined.replace(ending, "")
    return joined.replace("T", " ").splitlines()


def _from_milliseconds(value: int) -> str:
    seconds = value // 1000
    minute = _MINUTES[seconds // 60 % 1440]
    return f"{_day(seconds // 86400)}{minute}{_SECONDS[seconds % 60]}{_FRACTIONS[value % 1000]}"


@lru_cache(maxsize=1 << 14)
def _day(days_since_epoch: int) -> str:
    try:
        return (EPOCH + timedelta(days_since_epoch)).date().isoformat()
    except OverflowError:
        raise _out_of_range() from None


def _out_of_range() -> ConversionError:
    return ConversionError(Problem.OUT_OF_RANGE, "the date is outside the years 1 to 9999")
