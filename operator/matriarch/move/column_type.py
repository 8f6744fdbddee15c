"""The type of a target column, with the user's rules for reading values into it."""

from __future__ import annotations

from dataclasses import dataclass, field, replace
from zoneinfo import ZoneInfo

from matriarch.decide.epoch_units import Unit

INTEGER_BITS = {"int2": 16, "int4": 32, "int8": 64}
STRING_TYPES = ("text", "varchar", "bpchar")
DATETIME_TYPES = ("timestamp", "timestamptz", "date", "time")
JSON_TYPES = ("json", "jsonb")
_WITHOUT_TIMES = ("citext", "hstore", "ltree", "vector", "halfvec", "sparsevec", "geometry", "geography")
VARHDRSZ = 4  # PostgreSQL adds this to the type modifier of strings and numerics.


@dataclass(frozen=True, slots=True)
class ValueRules:
    unit: Unit | None = None  # of numbers that become times or intervals
    rounding: bool = False
    zone: ZoneInfo | None = None  # of text without an offset that becomes a timestamptz; the default is UTC
    expect_milliseconds: bool = False  # The schema suggests this unit, so no value has to show it.
    unit_is_stated: bool = False  # by the user, as opposed to a framework's convention


@dataclass(frozen=True, slots=True)
class ColumnType:
    """For a domain, `name` and `modifier` describe its base type."""

    name: str  # pg_type.typname of a built-in type, "enum", "array", or "custom:" and the name of any other type
    modifier: int = -1  # pg_attribute.atttypmod
    sql: str = ""  # the declared type, as written in a cast
    labels: frozenset[str] = frozenset()  # of an enum
    domain: bool = False
    element: ColumnType | None = None  # of an array
    rules: ValueRules = field(default_factory=ValueRules)

    def with_rules(self, rules: ValueRules) -> ColumnType:
        return replace(self, rules=rules, element=self.element and self.element.with_rules(rules))

    def without_rounding(self) -> ColumnType:
        return self.with_rules(replace(self.rules, rounding=False)) if self.rules.rounding else self

    @property
    def printed_as_converted(self) -> bool:
        """Whether the converter returns exactly the text that PostgreSQL prints."""
        return self.name in (*INTEGER_BITS, *STRING_TYPES, *DATETIME_TYPES, "bool", "bytea", "numeric", "enum")

    @property
    def parsed_by_server(self) -> bool:
        return self.domain or not self.printed_as_converted

    @property
    def validated_by_server(self) -> bool:
        """Whether PostgreSQL may still reject or alter a converted value."""
        return self.parsed_by_server and (self.domain or self.name not in ("float4", "float8"))

    @property
    def input_settings(self) -> tuple[str, ...]:
        """The session settings that can change how PostgreSQL reads a converted value."""
        name = (self.element or self).name
        is_unknown = name.startswith("custom:") and name.removeprefix("custom:") not in _WITHOUT_TIMES
        if is_unknown or name in ("timetz", "tstzrange", "tstzmultirange"):
            return "TimeZone", "DateStyle", "IntervalStyle"
        return ("DateStyle", "IntervalStyle") if name == "interval" or name.endswith("range") else ()

    @property
    def may_run_user_code(self) -> bool:
        """Whether parsing a value could call a function of the application, or lock a table for its row type."""
        return self.domain or self.name.startswith("custom:") or bool(self.element and self.element.may_run_user_code)

    @property
    def takes_unit(self) -> bool:
        return (self.element or self).name in (*DATETIME_TYPES, "interval")

    @property
    def is_small(self) -> bool:
        """Whether a valid value takes only a few bytes."""
        return self.name in (*INTEGER_BITS, *DATETIME_TYPES, "bool", "float4", "float8")

    @property
    def is_streamable(self) -> bool:
        """Whether a value can be converted piece by piece."""
        return self.name in ("text", "varchar", "bytea", *JSON_TYPES) and self.modifier < 0
