"""Find the values of a dropped or cleared column in a table that the deploy has created, beside their rows' keys."""
# ruff: noqa: S608 - only generated names are interpolated

from __future__ import annotations

from collections.abc import Sequence
from functools import partial

from matriarch.migrations.comparison.hints import NO_HINTS
from matriarch.migrations.comparison.rows import MovedValues, RowComparison
from matriarch.migrations.comparison.scratch import Scratch, interruptible
from matriarch.migrations.comparison.state import TableState, ValueReader

_TRUE = "('1', 'true')"


async def follow_to_new_tables(comparison: RowComparison, reader: ValueReader, added: Sequence[TableState]) -> None:
    """Replace each loss of the compared table's columns with a move, if one of the added tables has all the values."""
    scratch, old, found, hints = comparison.scratch, comparison.old, comparison.found, comparison.hints
    places = {column.name: f"c{index}" for index, column in enumerate(old.columns)}
    keys = [pair.before for pair in comparison.columns if pair.old.in_key]
    if not len(keys) == sum(column.in_key for column in old.columns) == 1:
        return
    losses = {
        loss.column: loss
        for loss in found.losses
        if loss.table == old.label and loss.kind in ("Column", "Values") and loss.column
        if hints is NO_HINTS or loss.column.lower() in hints.copied
    }
    for table in added:
        if not losses or (rows := await scratch.store(reader, table)) is None:
            continue
        for name in list(losses):
            search = partial(_find_column, scratch, comparison.before, keys[0], places[name], rows, table)
            if target := await interruptible(scratch.connection, search):
                found.losses.remove(losses.pop(name))
                found.moved.append(MovedValues(old.label, name, target, table.label))
        scratch.drop(rows)


def _find_column(scratch: Scratch, before: str, key: str, value: str, rows: str, table: TableState) -> str | None:
    """Return the column that has the values. For a flag, that can be the list of the keys for which it was set."""

    def is_subset(query: str, other: str) -> bool:
        return not scratch.connection.execute(f"SELECT EXISTS ({query} EXCEPT {other})").get

    names = {f"c{index}": column.name for index, column in enumerate(table.columns)}
    filled = f"FROM {before} WHERE old AND octet_length({value}) > 0"
    # One row narrows the search to a few pairs of columns.
    keys, values = (
        [each for each in names if scratch.count(rows, f"{each} = (SELECT {column} {filled})")]
        for column in (key, value)
    )
    for new_key, new_value in ((k, v) for k in keys for v in values if k != v):
        if is_subset(f"SELECT {key}, {value} {filled}", f"SELECT {new_key}, {new_value} FROM {rows}"):
            return names[new_value]
    is_flag = not scratch.has_other_values(before, value, ("0", "1", "false", "true"))
    if is_flag and scratch.count(before, f"old AND {value} IN {_TRUE}"):
        flagged = f"SELECT {key} {filled} AND {value} IN {_TRUE}"
        for each, name in names.items():
            if is_subset(flagged, listed := f"SELECT {each} FROM {rows}") and is_subset(listed, flagged):
                return name
    return None
