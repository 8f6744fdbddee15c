"""Compare the samples from before and after a scrub, and record where the missing values still occur. Pure.

A value counts as removed only if its own column no longer has it. Rows that the script leaves on purpose, such as the
accounts of staff, therefore raise no alarm.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from matriarch.copies.verification.tables import TextTable
from matriarch.copies.verification.values import Value, ValueIndex, distinctive_values

Rows = Sequence[Sequence[str]]  # NULL is the empty string.

_VALUES_PER_FIELD = 2  # on average; a document has many
_MAX_REPEATS = 3  # A more frequent value is a category or a default, unless it is an email address.


class ColumnName(NamedTuple):
    table: str
    column: str

    def __str__(self) -> str:
        return f"{self.table}.{self.column}"


class Sample:
    def __init__(self, tables: Sequence[TextTable], size: int) -> None:
        self.tables = {table.label: table for table in tables}
        self.size = size
        self.row_counts: dict[str, int] = {}
        self.values: dict[ColumnName, set[Value]] = {}

    def add(self, table: TextTable, row_count: int, rows: Rows) -> None:
        """Add the result of the table's `sample_sql`."""
        self.row_counts[table.label] = row_count
        for number, column in enumerate(table.sampled_columns):
            counts = Counter(value for row in rows if row[number] for value in distinctive_values(row[number]))
            rare = [value for value, count in counts.items() if value.address or count <= _MAX_REPEATS]
            self.values[ColumnName(table.label, column.name)] = set(rare[: self.size * _VALUES_PER_FIELD])


class Search:
    def __init__(self, before: Sample, after: Sample) -> None:
        self.before = before
        self.after = after
        self._missing = {name: values - after.values.get(name, set()) for name, values in before.values.items()}
        self._index = ValueIndex(set().union(*self._missing.values()))
        self._found: defaultdict[Value, set[ColumnName]] = defaultdict(set)

    @property
    def is_needed(self) -> bool:
        return any(self._missing.values())

    def scan(self, table: TextTable, rows: Rows) -> None:
        """Search a batch of the result of the table's `search_sql`."""
        for column, fields in zip(table.columns, zip(*rows, strict=True), strict=False):
            if any(self._index.find("\n".join(fields))):  # Most batches have no match.
                name = ColumnName(table.label, column.name)
                for text in set(fields):
                    self._scan_field(name, text)

    def _scan_field(self, name: ColumnName, text: str) -> None:
        values = set(self._index.find(text))
        for value in values:
            self._found[value].add(name)
        if not values:
            return
        presumed_missing = values & self._missing.get(name, set())
        if presumed_missing:  # The second sample may have skipped this row.
            self._missing[name] -= presumed_missing.intersection(distinctive_values(text))

    def removed(self) -> Iterator[tuple[ColumnName, Value, set[ColumnName]]]:
        """After all tables were scanned, yield each removed value with its column, and the columns that have it now."""
        for origin, values in self._missing.items():
            for value in values:
                yield origin, value, self._found.get(value, set())
