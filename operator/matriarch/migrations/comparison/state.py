"""What an engine reports about the tables of a rehearsal's copy."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Protocol

import apsw

from matriarch.migrations.comparison.constraints import Constraint


@dataclass(frozen=True, slots=True)
class ColumnState:
    name: str
    id: int | None  # survives a rename; None if another program runs the migration on SQLite
    type: str
    in_key: bool
    definition: str = ""  # distinguishes types of the same name, such as an enum and its replacement


@dataclass(frozen=True, slots=True)
class TableState:
    """The counts are cumulative, so only differences between two states matter. None means unknown."""

    label: str
    sql_name: str
    id: int | None  # as for columns
    columns: tuple[ColumnState, ...]
    version: str | None  # changes whenever a value may have changed
    inserted: int | None  # at least the number of new rows, apart from those that a rebuild copies
    storage: int  # changes when the table is rebuilt
    triggers: Mapping[str, str]  # each name with the rest of its definition, which is empty on PostgreSQL
    counter: int | None  # the last ID that was given out
    quoted_names: tuple[str, ...] = ()
    reuses_ids: bool = False  # SQLite without AUTOINCREMENT: `counter` is only the highest present ID
    is_partition: bool = False
    is_partitioned: bool = False
    counter_column: str = ""  # PostgreSQL
    constraints: tuple[Constraint, ...] = ()

    @property
    def name(self) -> str:
        """The name without its schema and in lower case, as hints and foreign keys have it."""
        return self.label.rpartition(".")[2].lower()

    @property
    def column_names(self) -> list[str]:
        return [column.name for column in self.columns]

    @property
    def key(self) -> list[str]:
        return [column.name for column in self.columns if column.in_key]

    @property
    def parents(self) -> dict[str, str]:
        """The columns that are a foreign key by themselves, with the `name` of the table that each refers to."""
        keys = [constraint for constraint in self.constraints if constraint.parent]
        return {name: key.parent for name in self.column_names for key in keys if key.columns == {name}}


class ValueReader(Protocol):
    async def encoding(self) -> str:
        """Return the text encoding that the scratch database needs."""

    async def read_states(self) -> list[TableState]: ...

    async def highest_id(self, table: TableState) -> int:
        """Return the value below which the table's counter would make inserts fail."""

    async def export(self, table: TableState, scratch: apsw.Connection, into: str) -> bool:
        """Insert the rows in their stored order, as text or blobs. Return False if not all can be read.

        `into` is a table with its column list.
        """
