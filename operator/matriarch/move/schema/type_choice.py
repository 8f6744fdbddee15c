"""Choose a PostgreSQL type for a SQLite column. Pure.

SQLite does not enforce declared types. The declaration therefore only gives a list of candidates, from the closest to
the widest, and the column gets the first one that holds all of its values.
"""

from __future__ import annotations

import json
import re
from collections.abc import Sequence
from dataclasses import replace
from typing import Any

from matriarch.move.column_type import DATETIME_TYPES, VARHDRSZ, ColumnType, ValueRules
from matriarch.move.columns import convert_column
from matriarch.move.conversion import converter_for
from matriarch.move.date_survey import has_offset
from matriarch.move.findings import Problem
from matriarch.move.values import ConversionError, InvalidText, LargeValue

TEXT = ColumnType("text", sql="text")
BYTEA = ColumnType("bytea", sql="bytea")
NUMERIC = ColumnType("numeric", sql="numeric")
DATE = ColumnType("date", sql="date")
TIME = ColumnType("time", sql="time")
TIMESTAMP = ColumnType("timestamp", sql="timestamp")
TIMESTAMPTZ = ColumnType("timestamptz", sql="timestamptz")
INTERVAL = ColumnType("interval", sql="interval")
JSON = ColumnType("json", sql="json")
JSONB = ColumnType("jsonb", sql="jsonb")
UUID = ColumnType("uuid", sql="uuid")
BOOLEAN = ColumnType("bool", sql="boolean")
INTEGER = ColumnType("int4", sql="integer")
BIGINT = ColumnType("int8", sql="bigint")
DOUBLE = ColumnType("float8", sql="double precision")

# The first pattern that occurs in the declared type applies. Every integer of SQLite has 64 bits.
_CANDIDATES = {
    r"^BOOL|^BIT$|^TINYINT ?\(1\)": (BOOLEAN, BIGINT),
    r"^INTERVAL": (INTERVAL,),
    r"(?<!PO)INT|SERIAL": (BIGINT, NUMERIC),
    r"^JSON": (JSONB, JSON),
    r"^UUID|^GUID|^UNIQUEIDENTIFIER": (UUID,),
    r"CHAR|CLOB|TEXT|STRING": (TEXT,),
    r"BLOB|BINARY|BYTEA": (BYTEA,),
    r"REAL|FLOA|DOUB": (DOUBLE, NUMERIC),
    r"^DEC|^NUMERIC|^NUMBER|MONEY": (NUMERIC, DOUBLE),
    r"^TIMESTAMP(TZ|.* WITH TIME)|^DATETIMEOFFSET": (TIMESTAMPTZ,),
    r"DATETIME|^TIMESTAMP": (TIMESTAMP,),
    r"^DATE$": (DATE, TIMESTAMP),
    r"^TIME\b": (TIME, TIMESTAMP),
}
_SIZE = re.compile(r"\(\s*(\d+)\s*(?:,\s*(\d+)\s*)?\)")
_UUID = re.compile(r"[0-9a-fA-F]{8}(-?[0-9a-fA-F]{4}){4}[0-9a-fA-F]{8}")


def declared_candidates(declared: str, framework: str | None) -> list[ColumnType]:
    """Return the types that a declaration suggests, or none if it is missing or unknown."""
    declared = declared.upper()
    kinds = next((list(kinds) for pattern, kinds in _CANDIDATES.items() if re.search(pattern, declared)), [])
    if size := _SIZE.search(declared):
        length = int(size[1])
        scale = int(size[2] or 0)
        if kinds == [TEXT] and 0 < length <= 1 << 20:  # never char(n), which pads
            kinds.insert(0, ColumnType("varchar", length + VARHDRSZ, f"varchar({length})"))
        elif kinds[:1] == [NUMERIC] and 0 < length <= 1000 and scale <= length:
            kinds.insert(0, ColumnType("numeric", (length << 16 | scale) + VARHDRSZ, f"numeric({length},{scale})"))
    if framework == "prisma" and declared == "INTEGER":
        kinds.insert(0, INTEGER)
    return kinds


class TypeChoice:
    """Narrows the candidates of one column as batches of its values arrive."""

    def __init__(self, declared: str, framework: str | None, rules: ValueRules) -> None:
        suggested = declared_candidates(declared, framework)
        self._closest = suggested[0] if suggested else None
        kinds = dict.fromkeys([*(suggested or [BIGINT, DOUBLE, NUMERIC]), TEXT, BYTEA])
        # Rounding never narrows a column that declares no precision.
        exact = replace(rules, rounding=False)
        self._candidates = [kind.with_rules(rules if kind.modifier >= 0 else exact) for kind in kinds]
        self._rules = rules
        self._framework = framework
        self._classes: set[type] = set()
        self._has_zone = rules.zone is not None or framework == "django"

    def add(self, batch: Sequence[Any]) -> None:
        values = [value for value in batch if value is not None]
        if values and isinstance(values[0], LargeValue):  # The check examines its content.
            self._classes.add(str if values[0].is_text else bytes)
            self._candidates = [kind for kind in self._candidates if kind.is_streamable]
        elif values:
            classes = set(map(type, values))
            self._classes |= classes
            self._candidates = [kind for kind in self._candidates if _holds(kind, values, classes)]
            if self._framework != "prisma" and any(kind.name == "timestamp" for kind in self._candidates):
                self._has_zone = self._has_zone or any(has_offset(value) for value in values if type(value) is str)

    def result(self) -> tuple[ColumnType, str | None]:
        """Return the type, and an explanation if it is not the expected one."""
        kind = self._candidates[0] if self._candidates else self._closest or TEXT  # The check names what does not fit.
        note = None
        if self._closest is not None:
            if kind.sql != self._closest.sql:
                note = f"created as {kind.sql}, because some values do not fit {self._closest.sql}"
        # Text that looks like a number stays text.
        elif self._classes & {str, InvalidText, bytes} or not self._classes:
            kind = BYTEA if bytes in self._classes else TEXT
            if len(self._classes) > 1:
                note = f"created as {kind.sql}, because it holds values of several types"
        if kind.name == "timestamp" and self._has_zone:
            kind = TIMESTAMPTZ
        return kind.with_rules(self._rules), note


def _holds(kind: ColumnType, values: Sequence[Any], classes: set[type]) -> bool:
    """Whether the type suits the values. Damaged text, units and rounding are left to the check and the user."""
    if kind.name == "bytea":
        return not classes & {int, float}
    if (kind.name == "text" and bytes not in classes) or (
        kind.name == "numeric" and kind.modifier < 0 and classes == {int}
    ):
        return True
    try:
        texts = convert_column(kind, values)
    except ConversionError:
        return all(_holds_value(kind, value) for value in values)
    return kind.name not in ("uuid", "json", "jsonb") or all(is_well_formed(kind, text or "") for text in texts)


def _holds_value(kind: ColumnType, value: Any) -> bool:
    try:
        return is_well_formed(kind, converter_for(kind)(value))
    except ConversionError as error:
        if kind.name in ("text", "varchar"):
            return error.problem in (Problem.NUL_CHARACTER, Problem.INVALID_UTF8)
        if kind.name in ("json", "jsonb"):
            return error.problem is Problem.WRONG_TYPE  # such as SQLite's binary JSONB
        if error.problem is Problem.LOST_PRECISION:
            return kind.name in ("timestamp", "timestamptz", "interval") or (
                kind.name == "time" and "-" not in str(value)
            )
        return error.problem is Problem.AMBIGUOUS_UNIT or (
            error.problem is Problem.OUT_OF_RANGE and kind.name in DATETIME_TYPES
        )


def is_well_formed(kind: ColumnType, text: str) -> bool:
    if kind.name in ("json", "jsonb"):
        try:
            json.loads(text, parse_int=str, parse_constant=int)  # int() rejects NaN, as PostgreSQL does.
        except (ValueError, RecursionError):
            return False
    return kind.name != "uuid" or _UUID.fullmatch(text) is not None
