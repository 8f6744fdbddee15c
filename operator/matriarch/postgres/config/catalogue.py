"""The catalogue of PostgreSQL's parameters, and parsers for their values. Pure.

Parsing follows parse_int, parse_real and parse_bool in PostgreSQL's src/backend/utils/misc/guc.c. A test compares the
results with a real server for every parameter.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass
from decimal import ROUND_HALF_EVEN, Decimal
from functools import cache
from types import MappingProxyType
from typing import Literal

from matriarch.postgres.config import catalogue_17
from matriarch.postgres.version import major_version

_MEMORY = {"B": 1, "kB": 1 << 10, "MB": 1 << 20, "GB": 1 << 30, "TB": 1 << 40}
_TIME = {
    "us": Decimal("0.001"),
    "ms": Decimal(1),
    "s": Decimal(1000),
    "min": Decimal(60_000),
    "h": Decimal(3_600_000),
    "d": Decimal(86_400_000),
}
_NUMBER = re.compile(
    r"\s*(?P<number>[-+]?(?:0[xX][0-9a-fA-F]+|(?:\d+\.?\d*|\.\d+)(?:[eE][-+]?\d+)?))\s*(?P<unit>[a-zA-Z]*)\s*"
)


@dataclass(frozen=True, slots=True)
class Parameter:
    """A parameter as described by `pg_settings`. The bounds `minimum` and `maximum` are in `unit`."""

    name: str
    type: Literal["bool", "integer", "real", "enum", "string"]
    unit: str
    context: Literal["internal", "postmaster", "sighup", "superuser-backend", "backend", "superuser", "user"]
    minimum: Decimal | None
    maximum: Decimal | None
    enum_values: tuple[str, ...]

    @property
    def needs_restart(self) -> bool:
        """Whether a new value takes effect only after PostgreSQL restarts."""
        return self.context == "postmaster"

    @property
    def units(self) -> tuple[str, ...]:
        """The unit suffixes that a value may have. Empty if the parameter has no unit."""
        if not self.unit:
            return ()
        return tuple(_MEMORY if self.unit.endswith("B") else _TIME)

    def number(self, value: str) -> Decimal:
        """Convert `value` to `unit` without rounding. Raise ValueError with the reason if it is not a valid number."""
        match = _NUMBER.fullmatch(value)
        if match is None:
            raise ValueError(f"{value!r} is not a number{self._with_unit()}")
        number = _decimal(match["number"], whole=self.type == "integer")
        unit = match["unit"]
        if not unit:
            return number
        if unit not in self.units:
            allowed = f"use {', '.join(self.units)}" if self.units else "it has no unit"
            raise ValueError(f"{value!r} has an invalid unit: {allowed} (units are case-sensitive)")
        return number * _size(unit) / _size(self.unit)

    def _with_unit(self) -> str:
        return f" with one of the units {', '.join(self.units)}" if self.units else ""

    def problem(self, value: str) -> str | None:
        """Return why PostgreSQL would reject `value`, as the end of a sentence, or None if it is valid."""
        if re.search(r"[\r\n\0]", value):
            return "its value must be on one line"
        match self.type:
            case "bool":
                return None if parse_bool(value) is not None else f"{value!r} is neither on nor off"
            case "enum":
                return None if self._is_word(value) else f"{value!r} is not one of {', '.join(self.enum_values)}"
            case "integer" | "real":
                return self._number_problem(value)
            case _:
                return None

    def _is_word(self, value: str) -> bool:
        words = {word.lower() for word in self.enum_values}
        word = value.lower()
        hidden = {"debug"} if "debug2" in words else set()  # an alias of debug2 that pg_settings does not list
        if {"on", "off"} <= words:  # these were once booleans, and still accept the other boolean spellings
            hidden |= {"true", "false", "yes", "no", "1", "0"}
        return word in words or word in hidden

    def _number_problem(self, value: str) -> str | None:
        try:
            number = self.number(value)
        except ValueError as error:
            return str(error)
        if self.type == "integer":
            number = number.to_integral_value(ROUND_HALF_EVEN)
        if (self.minimum is not None and number < self.minimum) or (self.maximum is not None and number > self.maximum):
            return f"{value} is outside its range of {self.minimum}{self._suffix} to {self.maximum}{self._suffix}"
        return None

    @property
    def _suffix(self) -> str:
        return f" x {self.unit}" if self.unit[:1].isdigit() else self.unit


def catalogue(version: str) -> Mapping[str, Parameter]:
    """Return all parameters of a major version, keyed by lowercase name. Raise Refused for an unknown version."""
    return _read(major_version(version).catalogue)


@cache
def time_zones() -> Mapping[str, str]:
    """Return a mapping from lowercase time zone names to their canonical spelling."""
    return MappingProxyType({name.lower(): name for name in catalogue_17.TIME_ZONES.split()})


@cache
def _read(text: str) -> Mapping[str, Parameter]:
    parameters = map(_parse_row, text.splitlines())
    return MappingProxyType({parameter.name: parameter for parameter in parameters})


def _parse_row(line: str) -> Parameter:
    name, kind, unit, context, minimum, maximum, words = line.split("|")
    return Parameter(
        name=name,
        type=kind,  # type: ignore[arg-type] # a test checks every row against the literals
        unit=unit,
        context=context,  # type: ignore[arg-type] # as above
        minimum=Decimal(minimum) if minimum else None,
        maximum=Decimal(maximum) if maximum else None,
        enum_values=tuple(words.split(",")) if words else (),
    )


def parse_bool(value: str) -> bool | None:
    """Parse a boolean as PostgreSQL does, or return None if it is invalid.

    Valid values are any prefix of `true`, `false`, `yes` or `no`, and `on`, `of`, `off`, `1` and `0`.
    """
    word = value.lower()
    if not word:
        return None
    if "true".startswith(word) or "yes".startswith(word) or word in {"on", "1"}:
        return True
    if "false".startswith(word) or "no".startswith(word) or word in {"of", "off", "0"}:
        return False
    return None


def _decimal(text: str, *, whole: bool) -> Decimal:
    """Parse like strtol() with base 0 if `whole` (0x is hexadecimal, a leading 0 is octal), else like strtod()."""
    sign = -1 if text.startswith("-") else 1
    digits = text.lstrip("+-")
    if digits[:2] in {"0x", "0X"}:
        return Decimal(sign * int(digits, 16))
    if whole and re.fullmatch(r"0\d+", digits):
        if not re.fullmatch(r"0[0-7]+", digits):
            raise ValueError(f"{text!r} begins with 0 and is not an octal number")
        return Decimal(sign * int(digits, 8))
    return sign * Decimal(digits)


def _size(unit: str) -> Decimal:
    count, name = re.fullmatch(r"(\d*)(\w+)", unit).groups()  # type: ignore[union-attr]  # units come from the catalogue
    factor = Decimal(_MEMORY[name]) if name in _MEMORY else _TIME[name]
    return factor * int(count or 1)
