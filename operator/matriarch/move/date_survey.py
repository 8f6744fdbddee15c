"""Track the forms in which one column stores its dates, for findings that concern the whole column. Pure."""

from __future__ import annotations

import math
import re
from collections.abc import Iterator, Sequence

from matriarch.decide.epoch_units import NEAR_EPOCH_SECONDS, Unit
from matriarch.move import units
from matriarch.move.column_type import ColumnType
from matriarch.move.findings import Notice, Problem
from matriarch.move.values import Value

_OFFSET = re.compile(r":\d\d(\.\d+)? ?(Z|UTC|[-+]\d\d)")


def has_offset(text: str) -> bool:
    return _OFFSET.search(text) is not None


def _is_local_time(value: Value) -> bool:
    return type(value) is str and not has_offset(value)


class DateSurvey:
    def __init__(self, kind: ColumnType, *, has_local_default: bool = False) -> None:
        self._kind = kind
        self._has_local_default = has_local_default
        self._forms: set[str] = set()
        self._resembles_seconds = False
        self._shows_milliseconds = kind.rules.expect_milliseconds
        self._number = 0  # any number other than 0, which is the same time in every unit
        self._has_day_numbers = False
        # Other programs and column defaults also write to a framework's database, so its unit is checked.
        self._checks_unit = kind.rules.unit is Unit.MILLISECONDS and not kind.rules.unit_is_stated
        self._contradiction = 0  # a number that does not fit that unit
        self._has_old_dates = False  # Among these, a date in January 1970 is plausible.
        self._is_local: set[bool] = set()  # of the values of a `timestamp`, if the user names a zone
        self.assumes_utc = False  # Without a local default, only the first text of each batch is read.

    def add(self, values: Sequence[Value | None]) -> None:
        types = set(map(type, values))
        zone = self._kind.rules.zone
        if self._kind.name == "timestamp" and zone and zone.key != "UTC":
            self._is_local |= {_is_local_time(value) for value in values if value}
        if str in types:
            self._add_texts([value for value in values if type(value) is str])
        if int in types:
            self._forms.add(f"epoch {self._kind.rules.unit or Unit.MILLISECONDS}")
            self._add_numbers([value for value in values if type(value) is int])
        if self._checks_unit and types & {int, float}:
            self._check_unit([value for value in values if isinstance(value, int | float)])

    def _add_texts(self, texts: list[str]) -> None:
        separators = {text[10:11] for text in texts}  # the character after YYYY-MM-DD
        if "T" in separators:
            self._forms.add("ISO 8601")
        if " " in separators:
            self._forms.add("SQL text")
        if self._kind.name == "timestamptz" and self._kind.rules.zone is None:
            self.assumes_utc |= not all(map(has_offset, texts if self._has_local_default else texts[:1]))

    def _check_unit(self, values: list[float]) -> None:
        if not self._has_old_dates and min(values) < 10**12:
            numbers = [int(value) for value in values if math.isfinite(value)]
            self._has_old_dates = any(map(units.is_old_date, numbers))
            self._contradiction = next(filter(units.contradicts_milliseconds, numbers), self._contradiction)

    def _add_numbers(self, numbers: list[int]) -> None:
        if min(numbers) in units.USUAL_MILLISECONDS:
            self._shows_milliseconds = True
            return
        if self._kind.rules.unit is None and self._kind.name != "time" and not self._kind.rules.expect_milliseconds:
            small = (number for number in numbers if number < NEAR_EPOCH_SECONDS)
            self._has_day_numbers |= any(map(units.resembles_calendar_date, small))
        if self._kind.rules.unit is Unit.MILLISECONDS:
            self._resembles_seconds |= any(1_000_000_000 <= number < 4_000_000_000 for number in numbers)
        elif self._kind.rules.unit is None and not self._shows_milliseconds:
            self._number = self._number or max(numbers, key=abs)
            self._shows_milliseconds = any(units.shows_milliseconds(number, self._kind.name) for number in numbers)

    def findings(self) -> Iterator[tuple[Problem | Notice, str]]:
        if self.assumes_utc and self._has_local_default:
            yield Problem.UNKNOWN_TIME_ZONE, "the column's default is a local time; name its zone with --time-zone"
        if self._number and not self._shows_milliseconds:
            yield Problem.AMBIGUOUS_UNIT, str(units.unknown_unit(self._number))
        elif self._contradiction and not self._has_old_dates:
            cause = (
                f"as Prisma's milliseconds, a value would move as 1970, so {units.unknown_unit(self._contradiction)}"
            )
            yield Problem.AMBIGUOUS_UNIT, cause
            return
        elif self._has_day_numbers:
            yield Problem.AMBIGUOUS_UNIT, "the unit is unclear: milliseconds are mixed with YYYYMMDD or Julian days"
        elif len(self._is_local) > 1:
            yield Problem.WRONG_TYPE, "a timestamp would mix local times with UTC; make the column a timestamptz"
        elif len(self._forms) > 1:  # SQLite does not compare different forms by time.
            forms = ", ".join(sorted(self._forms))
            yield Notice.MIXED_DATE_FORMATS, f"dates are stored in several forms ({forms}); all are converted to UTC"
        if self._resembles_seconds:
            yield Notice.EPOCH_SECONDS, "some numbers look like epoch seconds; as milliseconds, they move as 1970"
