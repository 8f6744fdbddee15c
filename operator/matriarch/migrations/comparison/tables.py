"""Follow the data from before a deploy through its migrations, and report what each one lost and changed."""

from __future__ import annotations

import contextlib
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path

from matriarch.migrations.comparison.constraints import Constraint
from matriarch.migrations.comparison.hints import NO_HINTS, Hints
from matriarch.migrations.comparison.relocation import ColumnSearch, Destinations, find_merged_rows
from matriarch.migrations.comparison.rows import Differences, MovedValues, RowComparison
from matriarch.migrations.comparison.scratch import ColumnPair, Scratch, interruptible, open_scratch
from matriarch.migrations.comparison.state import TableState, ValueReader
from matriarch.migrations.database import Database, open_database
from matriarch.migrations.guards.losses import Loss
from matriarch.migrations.guards.protections import PROTECTIONS, is_trigger_missing


@dataclass(slots=True)
class _Watched:
    """A table with data from before the deploy, as the last migration left it."""

    state: TableState
    rows: str | None  # its scratch table
    columns: set[str]
    counter: int
    constraints: list[Constraint]
    lost_constraints: dict[Loss, Constraint] = field(default_factory=dict)
    unsaved: TableState | None = None  # the table in the original, until its rows are needed


@contextlib.contextmanager
def open_comparison(scratch: Path | None = None, original_url: str | None = None) -> Iterator[Comparison]:
    """With an unchanged clone of the copy at `original_url`, only the tables that a migration touches are read."""
    with open_scratch(scratch) as opened:
        yield Comparison(opened, original_url)


class Comparison:
    """Call `start` once, and `compare` after each migration. Both scan tables, so they are meant for a copy."""

    def __init__(self, scratch: Scratch, original_url: str | None) -> None:
        self._scratch = scratch
        self._original_url = original_url
        self._watched: list[_Watched] = []
        self._states: list[TableState] = []  # of all tables, as the last migration left them
        self._lost_counters: dict[str, int] = {}  # by table

    async def start(self, copy: Database) -> None:
        reader = await copy.value_reader()
        self._states = await reader.read_states()
        await self._watch_all(reader, self._states, save=self._original_url is None)

    async def compare(
        self,
        copy: Database,
        hints: Hints = NO_HINTS,
        observed: Sequence[Loss] | None = None,
        *,
        untouched: Collection[str] = (),
    ) -> Differences:
        """`observed` has the losses that the effect check found, which the values may disprove.

        It is None after another program, whose statements the guards could not observe.
        """
        differences = Differences()
        if not self._watched:
            return differences
        reader = await copy.value_reader()
        states = await reader.read_states()
        successors = _Successors(self._watched, states)
        touched = [state for state in states if state.label not in untouched]
        written = _changed_tables(self._states, touched, successors.newly_named)

        copied: set[str] = set()
        dropped: list[tuple[_Watched, Loss]] = []
        for table in list(self._watched):
            label = table.state.label
            new = successors.find(table.state)
            if new is not None and label in untouched:
                table.state = replace(table.state, version="")
                new = replace(new, version="")

            suspected = [loss for loss in observed or () if loss.table == label and loss.kind not in PROTECTIONS]
            if new is None or _may_differ(table.state, new) or suspected:
                await self._save_original(table)
            if suspected and self._count(table) == 0:
                suspected = []

            if new is None and (new := await self._find_copy(reader, table, successors.added)):
                successors.added.remove(new)
                copied.add(label)
            if new is not None:
                if observed is None:
                    differences.losses += _lost_in_rebuild(table.state, new)
                await self._compare_table(
                    reader, table, new, hints, differences, destinations=Destinations(states, written)
                )
                differences.losses += _not_disproved(suspected, differences, hints)
                continue

            self._watched.remove(table)
            if (rows := self._count(table)) != 0:
                loss = Loss("Table", label, rows=rows)
                differences.losses.append(loss)
                dropped.append((table, loss))

        for table, loss in dropped:
            if moved := await interruptible(self._scratch.connection, partial(self._follow_merged, table, hints)):
                differences.losses.remove(loss)
                differences.moved += moved
                copied.add(loss.table)

        differences.dropped_empty = _without_data(_removed(self._states, states), differences, copied)
        self._states = states
        if _may_have_moved_data(differences):
            # The data may have moved into new tables, columns or rows, which a later migration must not drop unnoticed.
            await self._watch_all(reader, states)
        return differences

    async def _save_original(self, table: _Watched) -> None:
        if self._original_url is not None and table.unsaved is not None:
            async with open_database(self._original_url) as original:
                table.rows = await self._scratch.store(await original.value_reader(), table.unsaved)
            table.unsaved = None

    async def _find_copy(self, reader: ValueReader, table: _Watched, added: Sequence[TableState]) -> TableState | None:
        """Return the new table that has all rows of a dropped one, by the names or the order of its columns."""
        old = table.state
        before = table.rows
        scratch = self._scratch
        if before is None or not scratch.count(before):
            return None
        for new in added:
            pairs = _pair_columns(old, new, table.columns)
            if len(old.columns) == len(new.columns) and len(pairs) < len(table.columns):
                pairs = [ColumnPair(column, new.columns[n], f"c{n}", f"c{n}") for n, column in enumerate(old.columns)]
            if len(pairs) >= len(table.columns) and (after := await scratch.store(reader, new)):
                missing = await interruptible(scratch.connection, partial(scratch.count_missing, before, after, pairs))
                scratch.drop(after)
                if not missing:
                    return new
        return None

    def _follow_merged(self, dropped: _Watched, hints: Hints) -> list[MovedValues]:
        """Look for a dropped table's rows in the existing tables. Their comparison must have marked the new rows."""
        for table in self._watched:
            if not dropped.rows or not table.rows:
                continue
            if not hints.copies_together(dropped.state.name, table.state.name):
                continue
            if moved := find_merged_rows(self._scratch, dropped.state, dropped.rows, table.state, table.rows):
                return moved
        return []

    def unrepaired(self, losses: Iterable[Loss]) -> list[Loss]:
        """Leave out the counters and constraints that a later migration has restored."""
        return [loss for loss in losses if not self._is_repaired(loss)]

    def _is_repaired(self, loss: Loss) -> bool:
        if loss.kind in ("Unique", "Constraint"):
            return not any(loss in table.lost_constraints for table in self._watched)
        tables = (table.state for table in self._watched if table.state.label == loss.table)
        return loss.kind == "Counter" and any(
            (table.counter or 0) >= self._lost_counters[loss.table] for table in tables
        )

    async def _watch_all(self, reader: ValueReader, states: Sequence[TableState], *, save: bool = True) -> None:
        watched_by_name = {table.state.sql_name: table for table in self._watched}
        for state in states:
            columns = {column.name for column in state.columns}
            if table := watched_by_name.get(state.sql_name):
                table.columns = columns
                if table.rows is not None:
                    self._scratch.mark_all_as_old(table.rows)
            elif not state.is_partition:  # Its rows are compared as part of the partitioned table.
                rows = await self._scratch.store(reader, state) if save else None
                self._watched.append(
                    _Watched(
                        state=state,
                        rows=rows,
                        columns=columns,
                        counter=state.counter or 0,
                        constraints=list(state.constraints),
                        unsaved=None if save else state,
                    )
                )

    async def _compare_table(
        self,
        reader: ValueReader,
        table: _Watched,
        new: TableState,
        hints: Hints,
        differences: Differences,
        *,
        destinations: Destinations,
    ) -> None:
        old = table.state
        scratch = self._scratch
        pairs = _pair_columns(old, new, table.columns)
        new_names = {pair.old.name: pair.new.name for pair in pairs}
        if _may_differ(old, new):
            unpaired = table.columns - new_names.keys()
            dropped = [
                column
                for index, column in enumerate(old.columns)
                if column.name in unpaired and (table.rows is None or scratch.has_values(table.rows, f"c{index}"))
            ]
            rows = await scratch.store(reader, new)
            if table.rows is None or rows is None:
                differences.losses += [Loss("Column", old.label, column.name, self._count(table)) for column in dropped]
                differences.not_compared.append(old.label)
            else:
                comparison = RowComparison(scratch, old, new, table.rows, rows, pairs, dropped, hints, differences)
                new_names |= await interruptible(scratch.connection, comparison.run)
                await ColumnSearch(comparison, reader, destinations).run()
                scratch.drop(table.rows)
            table.rows = rows
            table.columns = set(new_names.values())

        differences.dropped += _follow_constraints(table, new, new_names)
        await self._compare_counter(reader, table, new, differences)
        table.state = new
        table.counter = min(table.counter, new.counter or 0)

    async def _compare_counter(
        self, reader: ValueReader, table: _Watched, new: TableState, differences: Differences
    ) -> None:
        if new.counter is None or new.counter >= table.counter:
            return
        old = table.state
        self._lost_counters.setdefault(old.label, table.counter)
        if new.counter < await reader.highest_id(new):  # Inserts would fail.
            differences.losses.append(Loss("Counter", old.label))
        elif _is_rebuilt(old, new) and not old.reuses_ids:  # Only the IDs of deleted rows are given out again.
            differences.dropped.append(Loss("Counter", old.label))

    def _count(self, table: _Watched) -> int | None:
        return None if table.rows is None else self._scratch.count(table.rows)


class _Successors:
    """Matches the watched tables with those after a migration: by identity, or else by name."""

    def __init__(self, watched: Sequence[_Watched], states: Sequence[TableState]) -> None:
        self._by_id = {state.id: state for state in states if state.id is not None}
        surviving_ids = self._by_id.keys() & {table.state.id for table in watched}
        self._by_label = {state.label: state for state in states if state.id not in surviving_ids}

        old_labels = {table.state.label for table in watched}
        self.newly_named = [state for state in states if state.label not in old_labels and not state.is_partition]
        self.added = [state for state in self.newly_named if state.id not in surviving_ids]

    def find(self, old: TableState) -> TableState | None:
        return self._by_id.get(old.id or 0) or self._by_label.get(old.label)


def _without_data(removed: Iterable[Loss], differences: Differences, copied_tables: set[str]) -> list[Loss]:
    """Return the removed tables and columns whose data was neither lost nor found elsewhere, so that they had none."""
    lost = {loss.object_name for loss in differences.losses}
    moved = {f"{values.table}.{values.column}" for values in differences.moved}
    with_data = copied_tables | lost | moved
    return [removal for removal in removed if removal.object_name not in with_data]


def _may_have_moved_data(differences: Differences) -> bool:
    is_relocated = any(values.target_table for values in differences.moved)
    return is_relocated or any(loss.kind in ("Table", "Column", "Rows", "Values") for loss in differences.losses)


def _removed(before: Sequence[TableState], after: Sequence[TableState]) -> Iterator[Loss]:
    """Yield the tables and columns that no longer exist, whether or not they had data."""
    by_id = {state.id: state for state in after if state.id is not None}
    by_label = {state.label: state for state in after}
    for old in before:
        if old.is_partition:
            continue
        new = by_id.get(old.id or 0) or by_label.get(old.label)
        if new is None:
            yield Loss("Table", old.label)
            continue
        surviving = {pair.old for pair in _pair_columns(old, new, {column.name for column in old.columns})}
        yield from (Loss("Column", old.label, column.name) for column in old.columns if column not in surviving)


def _changed_tables(
    before: Sequence[TableState], after: Sequence[TableState], created: Sequence[TableState]
) -> dict[str, list[str]]:
    """Return the labels of the tables that may have changed, each with its new columns."""
    earlier = {state.label: state for state in before if not state.is_partition}
    changed: dict[str, list[str]] = {}
    for new in after:
        old = earlier.get(new.label)
        if old and _may_differ(old, new):
            changed[new.label] = [name for name in new.column_names if name not in old.column_names]
    return changed | {state.label: state.column_names for state in created}


def _is_rebuilt(old: TableState, new: TableState) -> bool:
    return old.id != new.id or old.storage != new.storage


def _may_differ(old: TableState, new: TableState) -> bool:
    return old.version is None or (old.id, old.version, old.columns) != (new.id, new.version, new.columns)


def _pair_columns(old: TableState, new: TableState, names: set[str]) -> list[ColumnPair]:
    by_id = old.id is not None and old.id == new.id
    positions = {column.id if by_id else column.name: index for index, column in enumerate(new.columns)}
    pairs: list[ColumnPair] = []
    for old_position, column in enumerate(old.columns):
        new_position = positions.get(column.id if by_id else column.name)
        if column.name in names and new_position is not None:
            pairs.append(ColumnPair(column, new.columns[new_position], f"c{old_position}", f"c{new_position}"))
    return pairs


def _not_disproved(observed: Sequence[Loss], differences: Differences, hints: Hints) -> Iterator[Loss]:
    """Yield the observed losses that the comparison has not found, because other rows have taken the same keys."""
    for loss in observed:
        is_copied = loss.table.rpartition(".")[2].lower() in hints.copied
        is_changed = any(rows.table == loss.table for rows in differences.changed)
        is_refilled = loss.kind == "Table" and is_changed and not is_copied
        # The rows of a partition may have moved to another.
        is_emptied = loss.kind == "Rows" and loss.rows is None and (is_changed or loss.column is None)
        is_reported = any(reported.object_name == loss.object_name for reported in differences.losses)
        if not is_reported and (is_emptied or is_refilled or loss.table in differences.not_compared):
            yield loss


def _follow_constraints(table: _Watched, new: TableState, names: Mapping[str, str]) -> list[Loss]:
    """Update the table's constraints, and return those that this migration has lost."""
    names = {column.name: column.name for column in new.columns} | dict(names)
    lost_earlier = table.lost_constraints
    candidates = list(lost_earlier.items())
    candidates += [(constraint.as_loss(table.state.label), constraint) for constraint in table.constraints]

    current: list[tuple[Loss, Constraint]] = []
    for loss, constraint in candidates:
        if renamed := constraint.renamed(names):
            current.append((loss, renamed))
    table.constraints = [constraint for _, constraint in current if constraint.is_enforced_by(new.constraints)]
    table.lost_constraints = {loss: constraint for loss, constraint in current if constraint not in table.constraints}
    return [loss for loss in table.lost_constraints if loss not in lost_earlier]


def _lost_in_rebuild(old: TableState, new: TableState) -> Iterator[Loss]:
    # PostgreSQL also replaces the storage of a table that keeps its triggers.
    if old.id == new.id and (old.id is not None or old.storage == new.storage):
        return
    for name, body in sorted(old.triggers.items()):
        if is_trigger_missing(name, body or None, new.triggers):
            yield Loss("Trigger", old.label, name)
