"""The options of a move, and what they mean for one table or column. Pure."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Literal
from zoneinfo import ZoneInfo

from matriarch.common.errors import Refused
from matriarch.common.reasons import Reason
from matriarch.decide.epoch_units import Unit
from matriarch.move.column_type import ValueRules
from matriarch.move.source import SourceTable

ALL_TABLES = "*"

_WORD_BOUNDARY = re.compile(r"(?<=[a-z0-9])(?=[A-Z])|(?<=[A-Z])(?=[A-Z][a-z])|[ -]+")


@dataclass(frozen=True, slots=True)
class Options:
    """Tables and columns are given as `Table` or `Table.column`, as the source spells them."""

    check_only: bool = False
    verify: bool = True
    skip: frozenset[str] = frozenset()
    replace: frozenset[str] = frozenset()  # tables whose rows in the target may be deleted, or ALL_TABLES
    disable_triggers: bool = False
    create_schema: bool = False
    units: Mapping[str, Unit] = field(default_factory=dict)  # by column, table or ALL_TABLES
    rounding: frozenset[str] = frozenset()  # columns, tables or ALL_TABLES
    zone: ZoneInfo | None = None
    renames: Mapping[str, str] = field(default_factory=dict)
    names: Literal["keep", "lower", "snake_case"] = "keep"

    def target_name(self, table: str, column: str | None = None) -> str:
        if column is None:
            return self.renames.get(table) or self.styled(table)
        return self.renames.get(f"{table}.{column}") or self.styled(column)

    def styled(self, name: str) -> str:
        if self.names == "snake_case":
            name = _WORD_BOUNDARY.sub("_", name)
        return name if self.names == "keep" else name.lower()

    def value_rules(self, table: SourceTable, column: str, type_name: str) -> ValueRules:
        """Return the rules for moving a column into a type. The most specific statement of a unit applies."""
        place = f"{table.name}.{column}"
        unit = self.units.get(place) or _framework_unit(table, column, type_name)
        if type_name not in ("interval", "time"):  # The unit of an application's clock says nothing about these.
            unit = unit or self.units.get(table.name) or self.units.get(ALL_TABLES)
        like_prisma = table.framework == "like-prisma" and table.declared_types[column] == "DATETIME"
        rounding = bool(self.rounding & {place, table.name, ALL_TABLES})
        is_stated = place in self.units or (unit is not None and _framework_unit(table, column, type_name) is None)
        return ValueRules(unit, rounding, self.zone, like_prisma, is_stated)

    def validate(self, sources: Sequence[SourceTable]) -> None:
        """Raise Refused (BadSpec) if an option names something that the source lacks, or if two names collide."""
        tables = {table.name for table in sources}
        places = tables | {f"{table.name}.{column}" for table in sources for column in table.columns}
        unknown = {
            "--skip": self.skip - places,
            "--replace": self.replace - tables - {ALL_TABLES},
            "--unit": self.units.keys() - places - {ALL_TABLES},
            "--round": self.rounding - places - {ALL_TABLES},
            "--rename": self.renames.keys() - places,
        }
        for option, names in unknown.items():
            if names:
                message = f"The source has no {', '.join(sorted(names))}. Check the spelling in {option}."
                raise Refused(message, reason=Reason.BAD_SPEC)
        moved = [table for table in sources if table.columns and table.name not in self.skip]
        self._require_distinct({table.name: self.target_name(table.name) for table in moved})
        for table in moved:
            self._require_distinct(
                {f"{table.name}.{name}": self.target_name(table.name, name) for name in table.columns}
            )

    def _require_distinct(self, target_names: Mapping[str, str]) -> None:
        first_use: dict[str, str] = {}
        for place, name in target_names.items():
            if place not in self.skip and first_use.setdefault(name, place) != place:
                message = f"{first_use[name]} and {place} would both be named {name}. Change one with --rename."
                raise Refused(message, reason=Reason.BAD_SPEC)


def _framework_unit(table: SourceTable, column: str, type_name: str) -> Unit | None:
    declared = table.declared_types.get(column, "").upper()
    if table.framework == "prisma" and declared in ("DATETIME", "DATE", "TIMESTAMP") and type_name != "interval":
        return Unit.MILLISECONDS
    if table.framework == "django" and declared == "BIGINT" and type_name == "interval":  # a DurationField
        return Unit.MICROSECONDS
    return None
