"""Keep values out of a B-tree that are too long for it. Building such an index fails, and leaves it invalid."""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping
from dataclasses import dataclass

from matriarch.insights.postgresql.advice.candidates import Candidate
from matriarch.insights.postgresql.planner import Planner
from matriarch.insights.postgresql.plans import Column, Scan, Table
from matriarch.postgres.sql import literal

MAX_KEY_BYTES = 2600  # An entry holds 2,704 bytes after compression, with its header and the other columns.
MAX_MEASURED_PAGES = 8192


@dataclass(frozen=True, slots=True)
class ValueWidths:
    longest: Mapping[tuple[Table, str], int | None]
    """The stored bytes, for the columns that may hold a long value. None means that they were not measured."""

    def fitting(self, index: Candidate) -> Candidate | None:
        """Return the index, a hash index in its place, or None if neither can hold the values."""
        width = sum(self.longest.get((index.table, column)) or 0 for column in index.columns)
        if index.method != "btree" or width <= MAX_KEY_BYTES:
            return index
        return index._replace(method="hash") if len(index.keys) == 1 and not index.keys[0].options else None

    def caveats(self, index: Candidate) -> tuple[str, ...]:
        if index.method == "hash":
            return ("It is a hash index, because some values are too long for a B-tree.",)
        return tuple(
            f"The table has long values, and a B-tree rejects those over 2,700 bytes: "
            f"check max(pg_column_size({column})) first."
            for column in sorted(index.columns)
            if index.method == "btree" and self.longest.get((index.table, column), 0) is None
        )


async def measure_widths(
    planner: Planner,
    indexes: Iterable[Candidate],
    tables: Mapping[Table, Scan],
    columns: Mapping[Table, Mapping[str, Column]],
) -> ValueWidths:
    """A value that is too long is stored out of line, so only tables with TOAST data are read, and only small ones."""
    keys = {(index.table, column) for index in indexes for column in index.columns}
    longest: dict[tuple[Table, str], int | None] = {}
    for table, scan in tables.items():
        names = [name for name, column in columns[table].items() if column.is_unbounded and (table, name) in keys]
        parts = ", ".join(f"to_regclass({literal(part.sql)})" for part in scan.relations)
        toast = f"SELECT json_agg(pg_relation_size(reltoastrelid)) FROM pg_class WHERE oid IN ({parts})"  # noqa: S608
        if not names or not any(json.loads(await planner.fetch_json(toast) or "[true]")):
            continue
        measured = None
        if 0 < scan.pages <= MAX_MEASURED_PAGES and not scan.row_security and not planner.out_of_time:
            widths = ", ".join(f"coalesce(max(pg_column_size({name})), 0)" for name in names)
            measured = await planner.fetch_json(f"SELECT json_build_array({widths}) FROM {table.sql}")  # noqa: S608
        for position, name in enumerate(names):
            longest[table, name] = json.loads(measured)[position] if measured else None
    return ValueWidths(longest)
