"""Convert the forms in which Prisma and SQLite store a DateTime. Pure.

One column can mix epoch milliseconds (Prisma's native client), ISO 8601 (its driver adapters) and SQLite's own
`2024-02-29 12:34:56` (column defaults). Text without an offset is UTC. The results are UTC, as PostgreSQL prints them.
"""

from __future__ import annotations

import enum
import re
from collections.abc import Callable, Iterable, Sequence
from datetime import date, datetime, timedelta
from functools import lru_cache
from typing import Any

from matriarch.move.findings import Problem
from matriarch.move.values import ConversionError, Value, wrong_type

TYPES = ("timestamp", "timestamptz", "date", "time")

_EPOCH = date(1970, 1, 1)
_DATE_TIME = re.compile(
    r"""(\d{4}-\d\d-\d\d (?: [T\ ]\d\d:\d\d (?: :\d\d (?: \.\d{1,6} )? )? | $ ))  # up to microseconds
        ( (?<=\.\d{6}) \d+ )?                                                    # further digits
        \ ? (?: Z | UTC | ([-+]) ([01]\d|2[0-3]) (?: :? ([0-5]\d) )? )?          # the offset""",
    re.ASCII | re.VERBOSE,
)
_ADAPTER_FORM = "0000-00-00T00:00:00.000+00:00"
_DIGITS_TO_ZERO = str.maketrans("123456789", "000000000")
_MILLISECONDS = range(-62_135_596_800_000, 253_402_300_800_000)  # the years 1 to 9999
# Lookup tables convert milliseconds faster than `datetime` does.
_MINUTES = [f" {minute // 60:02}:{minute % 60:02}:" for minute in range(24 * 60)]
_SECONDS = [f"{second:02}" for second in range(60)]
_FRACTIONS = [f".{milliseconds:03}".rstrip(".0") for milliseconds in range(1000)]


class Form(enum.StrEnum):
    MILLISECONDS = "epoch milliseconds"
    ISO_8601 = "ISO 8601"
    SQL = "SQL text"


def converter_for(type_name: str, *, digits: int) -> Callable[[Value], str]:
    """Return the converter for one of `TYPES` that keeps `digits` fractional digits."""
    longest = len("1970-01-01 00:00:00.") + digits

    def to_timestamp(value: Value) -> str:
        text = _from_milliseconds(value) if type(value) is int else _from_text(value)
        if len(text) > longest:
            raise ConversionError(Problem.LOST_PRECISION, f"the time has more than {digits} fractional digits")
        return text

    def to_date(value: Value) -> str:
        day, _, time = to_timestamp(value).partition(" ")
        if time != "00:00:00":
            raise ConversionError(Problem.LOST_PRECISION, "a date column would lose the time of day")
        return day

    def to_time(value: Value) -> str:
        if isinstance(value, str) and value[2:3] == ":":
            value = f"{_EPOCH} {value}"
        day, _, time = to_timestamp(value).partition(" ")
        if day != _EPOCH.isoformat():
            raise ConversionError(Problem.LOST_PRECISION, "a time column would lose the date")
        return time

    converters: dict[str, Callable[[Value], str]] = {
        "timestamp": to_timestamp,
        "timestamptz": lambda value: to_timestamp(value) + "+00",
        "date": to_date,
        "time": to_time,
    }
    return converters[type_name]


def convert_uniform(stored_as: type, values: Sequence[Any]) -> Iterable[str] | None:
    """Convert lazily for a `timestamp(3)`, or return None unless all values are valid and in one of Prisma's forms."""
    if stored_as is int:
        in_range = min(values) in _MILLISECONDS and max(values) in _MILLISECONDS
        return map(_from_milliseconds, values) if in_range else None
    if stored_as is not str:
        return None
    joined, count = "\n".join([*values, ""]), len(values)
    if joined.translate(_DIGITS_TO_ZERO) != f"{_ADAPTER_FORM}\n" * count or joined.count("+00:00") != count:
        return None
    try:
        list(map(datetime.fromisoformat, values))
    except ValueError:  # such as 30 February
        return None
    return (f"{value[:10]} {value[11:19]}{value[19:23].rstrip('.0')}" for value in values)


def forms_of(values: Sequence[Value | None]) -> set[Form]:
    """Return the storage forms among `values`. SQLite does not compare different forms by time."""
    types = set(map(type, values))
    forms = {Form.MILLISECONDS} if int in types else set()
    if str in types:
        separators = {value[10:11] for value in values if type(value) is str}
        forms |= {form for separator, form in (("T", Form.ISO_8601), (" ", Form.SQL)) if separator in separators}
    return forms


def resemble_epoch_seconds(values: Sequence[Value | None]) -> bool:
    """Whether a value is a time in early 1970 as milliseconds, but one between 2001 and 2096 as seconds."""
    return any(1_000_000_000 <= value < 4_000_000_000 for value in values if type(value) is int)


def _from_milliseconds(value: int) -> str:
    seconds = value // 1000
    minute = _MINUTES[seconds // 60 % 1440]
    return f"{_day(seconds // 86400)}{minute}{_SECONDS[seconds % 60]}{_FRACTIONS[value % 1000]}"


@lru_cache(maxsize=1 << 14)
def _day(days_since_epoch: int) -> str:
    try:
        return (_EPOCH + timedelta(days_since_epoch)).isoformat()
    except OverflowError:
        raise _out_of_range() from None


def _from_text(value: Value) -> str:
    if not isinstance(value, str):
        raise wrong_type(value, "whole milliseconds or an ISO 8601 date")
    match = _DATE_TIME.fullmatch(value)
    if match is None:
        raise ConversionError(Problem.INVALID_VALUE, "the text is not an ISO 8601 date")
    local, nanoseconds, sign, hours, minutes = match.groups()
    if nanoseconds and nanoseconds.strip("0"):
        raise ConversionError(Problem.LOST_PRECISION, "the time has more than 6 fractional digits")
    try:
        instant = datetime.fromisoformat(local)
        if sign and (offset := int(hours) * 60 + int(minutes or 0)):
            instant -= timedelta(minutes=offset if sign == "+" else -offset)
    except ValueError:
        raise ConversionError(Problem.INVALID_VALUE, "the date or time does not exist") from None
    except OverflowError:
        raise _out_of_range() from None
    text = instant.isoformat(" ")
    return text.rstrip("0") if instant.microsecond else text


def _out_of_range() -> ConversionError:
    return ConversionError(Problem.OUT_OF_RANGE, "the date is outside the years 1 to 9999")
