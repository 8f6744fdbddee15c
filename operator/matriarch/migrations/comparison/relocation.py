"""Find dropped or cleared values in other tables and in JSON documents.

A column has moved if one query returns each of its values beside its row's key, and beside no other row's. A table has
moved if the deploy has inserted all its rows elsewhere. Flags, constants and serial numbers often match by chance, so
the search follows foreign keys, and asks for more evidence if a column has few different values.
"""
# ruff: noqa: S608 - only generated names and quoted paths are interpolated

from __future__ import annotations

import contextlib
import itertools
from collections.abc import AsyncIterator, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial

import apsw

from matriarch.migrations.comparison.hints import NO_HINTS
from matriarch.migrations.comparison.rows import MovedValues, RowComparison
from matriarch.migrations.comparison.scratch import Scratch, interruptible
from matriarch.migrations.comparison.state import TableState, ValueReader

_FEW_VALUES = 2
_MAX_PATHS = 5  # that are tried in one column of documents
_MAX_MAPPINGS = 20  # of a dropped table's columns to those of another


@dataclass(frozen=True, slots=True)
class Destinations:
    """The tables after a migration."""

    tables: Sequence[TableState]
    written: Mapping[str, Collection[str]]  # the labels of those that it may have changed, with their new columns


@dataclass(frozen=True, slots=True)
class _Place:
    """Rows that may have the values. `keys` and `values` map expressions to the names of columns."""

    table: str
    rows: str  # a FROM clause
    keys: Mapping[str, str]
    values: Mapping[str, str]
    only_documents: bool = False
    is_new_table: bool = False


@dataclass(frozen=True, slots=True)
class ColumnSearch:
    comparison: RowComparison
    reader: ValueReader
    destinations: Destinations
    _stored: dict[str, str | None] = field(default_factory=dict)  # scratch tables, by label

    async def run(self) -> None:
        """Replace each loss of the compared table's columns with a move, if all the values are elsewhere."""
        old = self.comparison.old
        differences = self.comparison.found
        keys = [pair for pair in self.comparison.columns if pair.old.in_key]
        if len(keys) != 1 or len(old.key) != 1:
            return
        losses = [loss for loss in differences.losses if loss.table == old.label and loss.kind in ("Column", "Values")]
        for loss in losses:
            if moved := await self._follow(loss.column or "", keys[0].before, keys[0].new.name):
                differences.losses.remove(loss)
                differences.moved.append(moved)
        for rows in filter(None, self._stored.values()):
            self.comparison.scratch.drop(rows)

    async def _follow(self, column: str, old_key: str, key_name: str) -> MovedValues | None:
        scratch = self.comparison.scratch
        old = self.comparison.old
        hints = self.comparison.hints
        if hints is not NO_HINTS and column.lower() not in hints.copied:
            return None
        (value,) = _columns(old, [column])
        pairs = f"(SELECT old, {old_key} AS k, {value} AS v FROM {self.comparison.before} a WHERE old)"
        distinct_values = f"(SELECT DISTINCT v FROM {pairs} WHERE octet_length(v) > 0 LIMIT {_FEW_VALUES + 1})"
        count = scratch.count(distinct_values, "true")
        has_few = count <= _FEW_VALUES
        if has_few:
            has_evidence = count > 1 if hints is NO_HINTS else hints.copies_together(old.name, column)
            if not has_evidence:
                return None
        async for place in self._places(column, key_name, has_few=has_few):
            if target := await interruptible(scratch.connection, partial(_find_column, scratch, pairs, place)):
                return MovedValues(old.label, column, target, place.table)
        return None

    async def _places(self, column: str, key_name: str, *, has_few: bool) -> AsyncIterator[_Place]:
        compared = self.comparison.new
        written = self.destinations.written
        for table in self.destinations.tables:
            if table.label not in written:
                continue
            added = written[table.label]
            values = _columns(table, added if has_few else table.column_names)
            if table.label != compared.label:
                async for place in self._other_places(table, values, has_few=has_few):
                    yield place
                continue
            own_rows = f"{self.comparison.after} a"
            own_key = _columns(compared, [key_name])
            yield _Place(compared.label, own_rows, own_key, values, only_documents=True)
            # A reference may have been replaced with other columns that identify the same parent row.
            for parent in self._parents(self.comparison.old, column):
                shared = {name: name for name in parent.column_names if name in added}
                if shared and (joined := await self._join(own_rows, compared, parent, shared)):
                    yield _Place(parent.label, joined, own_key, _columns(parent, parent.key, "b"))

    async def _other_places(self, table: TableState, values: dict[str, str], *, has_few: bool) -> AsyncIterator[_Place]:
        """Yield the table if it can refer to the compared one, and its join with each parent that does."""
        added = self.destinations.written[table.label]
        keys = self._references(table)
        is_new = len(added) == len(table.columns)
        if is_new:
            undeclared = [name for name in added if name not in table.parents]
            keys += [name for name in undeclared if not has_few or _is_named_after(self.comparison.new, table, name)]
        if keys and (rows := await self._store(table)):
            yield _Place(table.label, f"{rows} a", _columns(table, keys), values, is_new_table=is_new)
        for name in table.parents:
            for parent in self._parents(table, name):
                parent_keys = self._references(parent)
                if not parent_keys:
                    continue
                rows = await self._store(table)
                if rows and (joined := await self._join(f"{rows} a", table, parent, {name: parent.key[0]})):
                    yield _Place(table.label, joined, _columns(parent, parent_keys, "b"), values)

    def _references(self, table: TableState) -> list[str]:
        return [name for name, parent in table.parents.items() if parent == self.comparison.new.name]

    def _parents(self, table: TableState, column: str) -> list[TableState]:
        name = table.parents.get(column)
        return [parent for parent in self.destinations.tables if parent.name == name and len(parent.key) == 1]

    async def _join(self, rows: str, table: TableState, parent: TableState, on: Mapping[str, str]) -> str | None:
        """Join the parent's rows that the columns identify. Return None if they cannot be read."""
        if (parent_rows := await self._store(parent)) is None:
            return None
        child_columns = ", ".join(_columns(table, on))
        parent_columns = ", ".join(_columns(parent, on.values(), "b"))
        unique = f"SELECT * FROM {parent_rows} b GROUP BY {parent_columns} HAVING count(*) = 1"
        return f"{rows} JOIN ({unique}) b ON ({child_columns}) = ({parent_columns})"

    async def _store(self, table: TableState) -> str | None:
        if table.label not in self._stored:
            self._stored[table.label] = await self.comparison.scratch.store(self.reader, table)
        return self._stored[table.label]


def find_merged_rows(scratch: Scratch, old: TableState, before: str, table: TableState, rows: str) -> list[MovedValues]:
    """Return the moves if a dropped table's rows are among those that were inserted into `table`, also as JSON."""
    filled = {f"c{n}": name for n, name in enumerate(old.column_names) if scratch.has_values(before, f"c{n}")}
    if len(filled) < 2 or not scratch.count(rows, "NOT old"):
        return []
    inserted = f"(SELECT * FROM {rows} WHERE NOT old) a"
    columns = _columns(table, table.column_names)
    places = [_Place(table.label, inserted, {}, columns)]
    for column, name in columns.items():
        entries = dict.fromkeys(("entry.key", "CAST(entry.value AS TEXT)"), name)
        places.append(_Place(table.label, f"{inserted}, json_each({_document(column)}) entry", {}, entries))

    def numbered(values: Collection[str], source: str) -> str:  # so that duplicates count separately
        expressions = ", ".join(values)
        return f"SELECT {expressions}, row_number() OVER (PARTITION BY {expressions}) FROM {source}"

    dropped_rows = numbered(filled, f"{before} WHERE old")
    for place in places:
        candidates = [dict(_columns_containing(scratch, place, before, column)).items() for column in filled]
        for combination in itertools.islice(itertools.product(*candidates), _MAX_MAPPINGS):
            mapping = dict(combination)
            is_one_to_one = len(mapping) == len(filled)
            if is_one_to_one and _is_subset(scratch, dropped_rows, numbered(mapping, place.rows)):
                names = zip(filled.values(), mapping.values(), strict=True)
                return [MovedValues(old.label, name, target, table.label) for name, target in names]
    return []


def _is_named_after(parent: TableState, table: TableState, column: str) -> bool:
    """Return whether the name suggests a reference, such as `user_id`, or an `id` that is not the table's own."""
    return parent.name.removesuffix("s") in column.lower() or (column in parent.key and [column] != table.key)


def _find_column(scratch: Scratch, pairs: str, place: _Place) -> str | None:
    """Return the column that has the values. For a flag, that can be the list of the keys for which it was set."""
    is_flag = not scratch.has_other_values(pairs, "v", ("0", "1", "false", "true"))
    is_set = "v IN ('1', 'true')"
    has_set_flags = is_flag and scratch.count(pairs, is_set) > 0
    is_required = is_set if has_set_flags else "octet_length(v) > 0"
    required = f"(SELECT * FROM {pairs} WHERE {is_required})"
    for (value, name), key in itertools.product(_columns_containing(scratch, place, required, "v"), place.keys):
        matching_rows = f"SELECT {key}, {value} FROM {place.rows} WHERE +{key} IN (SELECT k FROM {pairs})"
        with_old_values = f"{matching_rows} AND +{value} IN (SELECT v FROM {pairs} WHERE octet_length(v) > 0)"
        if (
            key != value
            and _is_subset(scratch, f"SELECT k, v FROM {required}", matching_rows)
            and _is_subset(scratch, with_old_values, f"SELECT k, v FROM {pairs}")
        ):
            return name
    if has_set_flags and place.is_new_table:
        for key, name in place.keys.items():
            flagged = f"SELECT k FROM {required}"
            listed = f"SELECT {key} FROM {place.rows}"
            if _is_subset(scratch, flagged, listed) and _is_subset(scratch, listed, flagged):
                return name
    return None


def _columns_containing(scratch: Scratch, place: _Place, source: str, column: str) -> Iterator[tuple[str, str]]:
    """Yield the place's columns and JSON fields that have all values of `column`, as expressions with their names."""
    values = f"SELECT {column} FROM {source} WHERE old AND octet_length({column}) > 0"
    for expression, name in place.values.items():
        # The first value narrows the search.
        is_plain = not place.only_documents and scratch.count(place.rows, f"{expression} = ({values})") > 0
        paths = f"""SELECT DISTINCT quote(node.fullkey) FROM {place.rows}, json_tree({_document(expression)}) node
                    WHERE CAST(node.atom AS TEXT) = ({values}) LIMIT {_MAX_PATHS}"""
        with contextlib.suppress(apsw.SQLError, UnicodeDecodeError):  # a key that no path can name
            fields = [
                f"CAST({_document(expression)} ->> {path} AS TEXT)" for (path,) in scratch.connection.execute(paths)
            ]
            candidates = [expression, *fields] if is_plain else fields
            for candidate in candidates:
                if _is_subset(scratch, values, f"SELECT {candidate} FROM {place.rows}"):
                    yield candidate, name


def _document(value: str) -> str:
    """Return an expression that is NULL unless the value is a JSON object or array."""
    text = f"CAST({value} AS TEXT)"
    return f"CASE WHEN {text} GLOB '[[{{]*' AND json_valid({text}) THEN {text} END"


def _columns(table: TableState, names: Collection[str], alias: str = "a") -> dict[str, str]:
    return {f"{alias}.c{table.column_names.index(name)}": name for name in names}


def _is_subset(scratch: Scratch, query: str, superset: str) -> bool:
    return not scratch.connection.execute(f"SELECT EXISTS ({query} EXCEPT {superset})").get
