"""Convert durations, and compute the length of an interval from its text. Pure."""

from __future__ import annotations

import re
from datetime import datetime, timedelta
from fractions import Fraction

from matriarch.decide.epoch_units import NUMBER, Unit
from matriarch.move import datetimes, units
from matriarch.move.column_type import ColumnType, ValueRules
from matriarch.move.findings import Problem
from matriarch.move.values import ConversionError, Value, to_decimal, to_text

_DAY = 86400
_MONTH = 30 * _DAY  # as in PostgreSQL's comparison of intervals
_YEAR = 12 * _MONTH
_UNIT_NAMES: dict[str, Fraction | int] = {
    "ns": Fraction(1, 10**9),
    "us µs usec usecond microsecond": Fraction(1, 10**6),
    "ms msec msecond millisecond": Fraction(1, 1000),
    "s sec second": 1,
    "m min minute": 60,
    "h hr hour": 3600,
    "d day": _DAY,
    "w week": 7 * _DAY,
    "mon month": _MONTH,
    "y yr year": _YEAR,
    "dec decade": 10 * _YEAR,
    "c century centuries": 100 * _YEAR,
    "mil millennium millennia": 1000 * _YEAR,
}
_SECONDS = {name: seconds for names, seconds in _UNIT_NAMES.items() for name in names.split()}
_AMOUNT = r"(?:\d{1,20}(?:\.\d{1,20})?|\.\d{1,20})"
_FIELD = re.compile(
    rf"""[\s,@]* (?P<sign>[-+]?) \s* (?:
        (?P<only_minutes>\d\d?) : (?P<fractional_seconds>\d\d?\.\d{{1,20}})
      | (?P<hours>\d{{1,20}}) : (?P<minutes>\d\d?) (?: : (?P<seconds>{_AMOUNT}) )?
      | (?P<years>\d{{1,20}}) - (?P<months>\d\d?)
      | (?P<amount>{_AMOUNT}) (?: \s* (?P<unit>[a-zµ]+) | (?=\s+[-+]?\d+:) ) )""",
    re.ASCII | re.VERBOSE,
)
_GO_DURATION = re.compile(rf"-?(?:{_AMOUNT}(?:h|ms|m|s|us|µs|ns))+", re.ASCII)


def to_interval(rules: ValueRules, value: Value) -> str:
    text = to_text(value).strip()
    if isinstance(value, float) or NUMBER.fullmatch(text):
        number = value if isinstance(value, float) else text
        if rules.unit is None and to_decimal(number):
            raise units.unknown_unit()
        return _format(units.to_seconds(number, rules.unit or Unit.SECONDS), rules)
    if re.match(r"\d{4}-\d\d-\d\d ", text):  # SQLAlchemy stores the epoch plus the duration.
        instant = datetime.fromisoformat(datetimes.converter_for(ColumnType("timestamp", rules=rules))(text))
        return _format(Fraction((instant - datetimes.EPOCH) // timedelta(microseconds=1), 10**6), rules)
    if _GO_DURATION.fullmatch(text):  # Go's sign covers all fields, but PostgreSQL would apply it to the first.
        seconds = length_in_seconds(text.removeprefix("-"))
        return _format(-seconds if text[0] == "-" else seconds, rules, with_days=False)
    return text


def _format(seconds: Fraction, rules: ValueRules, *, with_days: bool = True) -> str:
    microseconds = abs(seconds) * 10**6
    if microseconds.denominator != 1 and not rules.rounding:
        raise ConversionError(Problem.LOST_PRECISION, "the duration has more than 6 fractional digits")
    whole_seconds, fraction = divmod(int(microseconds + Fraction(1, 2)), 10**6)
    days, rest = divmod(whole_seconds, _DAY) if with_days else (0, whole_seconds)
    sign = "-" if seconds < 0 else ""
    hours, rest = divmod(rest, 3600)
    minutes, rest = divmod(rest, 60)
    return f"{sign}{days} days {sign}{hours}:{minutes:02}:{rest:02}.{fraction:06}"


def length_in_seconds(text: str) -> Fraction:
    """Read ISO 8601, SQL or PostgreSQL's own syntax without rounding. Raises ValueError for any other text."""
    text = text.strip().lower()
    if text.endswith(" ago"):
        return -length_in_seconds(text.removesuffix(" ago"))
    if text.startswith("p"):
        date, _, time = text[1:].partition("t")
        text = re.sub(r"^(\d+)-(\d+)-(\d+)$", r"\1y\2m\3d", date).replace("m", "mon") + time
    total = Fraction(0)
    position = 0
    while position < len(text):
        field = _FIELD.match(text, position)
        if field is None:
            raise ValueError("not an interval")
        total += _field_seconds(field) * (-1 if field["sign"] == "-" else 1)
        position = field.end()
    return total


def _field_seconds(field: re.Match[str]) -> Fraction:
    if field["only_minutes"]:
        return int(field["only_minutes"]) * 60 + Fraction(field["fractional_seconds"])
    if field["hours"]:
        return int(field["hours"]) * 3600 + int(field["minutes"]) * 60 + Fraction(field["seconds"] or 0)
    if field["years"]:
        return Fraction(int(field["years"]) * _YEAR + int(field["months"]) * _MONTH)
    name = field["unit"] or "day"
    seconds = _SECONDS.get(name) or _SECONDS.get(name.removesuffix("s"))
    if seconds is None:
        raise ValueError("not a unit")
    return Fraction(field["amount"]) * seconds
