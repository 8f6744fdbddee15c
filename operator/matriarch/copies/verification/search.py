"""Compare the samples from before and after a scrub, and record where the missing values still occur. Pure.

A value counts as removed only if its own column no longer has it. Rows that the script leaves on purpose, such as the
accounts of staff, are therefore counted separately.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from matriarch.copies.verification.tables import SAMPLED_LENGTH, TextTable
from matriarch.copies.verification.values import Value, ValueIndex, distinctive_values

Rows = Sequence[Sequence[str]]  # NULL is the empty string.

_VALUES_PER_FIELD = 2  # on average; a document has many
_MAX_REPEATS = 3  # A more frequent value is a category or a default, unless it is an email address.


class ColumnName(NamedTuple):
    table: str
    column: str

    def __str__(self) -> str:
        return f"{self.table}.{self.column}"


@dataclass(frozen=True, slots=True)
class UnchangedValues:
    column: str
    unchanged: int
    sampled: int

    def __str__(self) -> str:
        return f"{self.column}: {self.unchanged} of {self.sampled} unchanged"


class Sample:
    def __init__(self, tables: Sequence[TextTable], size: int) -> None:
        self.tables = {table.label: table for table in tables}
        self.size = size
        self.row_counts: dict[str, int] = {}
        self.values: dict[ColumnName, set[Value]] = {}
        self.fields: dict[ColumnName, Counter[int]] = {}  # hashes of whole fields, including short and frequent ones

    def add(self, table: TextTable, row_count: int, rows: Rows) -> None:
        """Add the result of the table's `sample_sql`."""
        self.row_counts[table.label] = row_count
        for number, column in enumerate(table.sampled_columns):
            counts = Counter(value for row in rows if row[number] for value in distinctive_values(row[number]))
            rare = [value for value, count in counts.items() if value.address or count <= _MAX_REPEATS]
            name = ColumnName(table.label, column.name)
            self.values[name] = set(rare[: self.size * _VALUES_PER_FIELD])
            self.fields[name] = Counter(hash(row[number]) for row in rows if 0 < len(row[number]) < SAMPLED_LENGTH)

    def is_category(self, name: ColumnName) -> bool:
        """Return whether a column mostly repeats its values, like a status or a city."""
        fields = self.fields[name]
        return 2 * len(fields) <= fields.total()


class Search:
    def __init__(self, before: Sample, after: Sample, assigned: Collection[tuple[str, str]]) -> None:
        """`assigned` is the script's `assigned_columns`."""
        self.before = before
        self.after = after
        self._missing = {name: values - after.values.get(name, set()) for name, values in before.values.items()}
        self._index = ValueIndex(set().union(*self._missing.values()))
        self._found: defaultdict[Value, set[ColumnName]] = defaultdict(set)
        self._intact: defaultdict[Value, set[ColumnName]] = defaultdict(set)  # found as a whole field
        self._assigned = {
            name for name in before.fields if (before.tables[name.table].name, name.column.lower()) in assigned
        }
        self._unseen: dict[ColumnName, Counter[int]] = {}  # the sampled fields that the scan has not met again
        for name, fields in before.fields.items():
            # Dynamic SQL or a trigger may have rewritten a column. Where rows were deleted, every column differs.
            has_all_rows = after.row_counts.get(name.table) == before.row_counts[name.table]
            if name in self._assigned or (has_all_rows and fields != after.fields.get(name)):
                self._unseen[name] = fields.copy()

    @property
    def is_needed(self) -> bool:
        return any(self._missing.values()) or any(self._unseen.values())

    def scan(self, table: TextTable, rows: Rows) -> None:
        """Search a batch of the result of the table's `search_sql`."""
        for column, fields in zip(table.columns, zip(*rows, strict=True), strict=False):
            name = ColumnName(table.label, column.name)
            if unseen := self._unseen.get(name):
                for digest in map(hash, fields):
                    if unseen.get(digest):
                        unseen[digest] -= 1
            if any(self._index.find("\n".join(fields))):  # Most batches have no match.
                for text in set(fields):
                    self._scan_field(name, text)

    def _scan_field(self, name: ColumnName, text: str) -> None:
        values = set(self._index.find(text))
        for value in values:
            self._found[value].add(name)
        if not values:
            return
        presumed_missing = values & self._missing.get(name, set())
        if not presumed_missing and name not in self._unseen:
            return
        own_values = [value for value in distinctive_values(text) if value in values]
        if presumed_missing:  # The second sample may have skipped this row.
            self._missing[name].difference_update(own_values)
        for value in own_values:
            if value.is_whole_field and name in self._unseen:
                self._intact[value].add(name)

    def is_spared(self, value: Value) -> bool:
        """Return whether the script skipped a row with this value in a column that it scrubs, as it may for staff.

        Skipped addresses have a rule of their own. Other text counts as spared only if most of its column has changed.
        """
        for name in self._intact.get(value, ()):
            changed = self._unseen[name].total()
            if changed and (value.address or 2 * changed >= self.before.fields[name].total()):
                return True
        return False

    def unchanged(self) -> Iterator[UnchangedValues]:
        """After all tables were scanned, yield each scrubbed column that still has some of its sampled fields."""
        for name in self.partly_scrubbed():
            sampled = self.before.fields[name].total()
            yield UnchangedValues(str(name), sampled - self._unseen[name].total(), sampled)

    def partly_scrubbed(self) -> Iterator[ColumnName]:
        for name, unseen in sorted(self._unseen.items()):
            changed = unseen.total()
            if changed < self.before.fields[name].total() and (changed or name in self._assigned):
                yield name

    def addresses(self, name: ColumnName) -> tuple[set[str], set[str]]:
        """Return a column's sampled fields that are email addresses: those that it kept, and those that it lost."""
        fields = {value for value in self.before.values[name] if value.is_whole_field}
        kept = {value.address for value in fields - self._missing[name] if value.address}
        lost = {value.address for value in fields & self._missing[name] if value.address}
        return kept, lost

    def removed(self) -> Iterator[tuple[ColumnName, Value, set[ColumnName]]]:
        """After all tables were scanned, yield each removed value with its column, and the columns that have it now."""
        for origin, values in self._missing.items():
            for value in values:
                yield origin, value, self._found.get(value, set())
