"""Compare the rows of one table before and after a migration."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field, replace

from matriarch.common.plural import counted
from matriarch.migrations.comparison.conversions import is_widening
from matriarch.migrations.comparison.hints import NO_HINTS, Assignment, Hints
from matriarch.migrations.comparison.scratch import ColumnPair, Scratch
from matriarch.migrations.comparison.state import ColumnState, TableState
from matriarch.migrations.guards.losses import Loss
from matriarch.migrations.statements import parse_name


@dataclass(frozen=True, slots=True)
class ChangedRows:
    table: str
    rows: int
    columns: tuple[str, ...] = ()

    def describe(self) -> str:
        columns = f" ({', '.join(self.columns)})" if self.columns else ""
        return f"{counted(self.rows, 'row')} of {self.table}{columns}"


@dataclass(frozen=True, slots=True)
class MovedValues:
    table: str
    column: str
    target: str
    target_table: str | None = None  # unless they are in a plain column of the same row

    def describe(self) -> str:
        target = f"{self.target_table}.{self.target}" if self.target_table else self.target
        return f"values of {self.table}.{self.column} arrived in {target}"


@dataclass(slots=True)
class Differences:
    """`rehearsal.RehearsedMigration` describes the fields."""

    losses: list[Loss] = field(default_factory=list)
    changed: list[ChangedRows] = field(default_factory=list)
    not_compared: list[str] = field(default_factory=list)
    dropped: list[Loss] = field(default_factory=list)
    dropped_empty: list[Loss] = field(default_factory=list)
    moved: list[MovedValues] = field(default_factory=list)
    warnings: list[str] = field(default_factory=list)


@dataclass(frozen=True, slots=True)
class RowComparison:
    scratch: Scratch
    old: TableState
    new: TableState
    before: str  # the scratch tables
    after: str
    columns: Sequence[ColumnPair]  # those from before the deploy that still exist
    dropped: Sequence[ColumnState]  # those that had values, and no longer exist
    hints: Hints
    found: Differences

    def run(self) -> dict[str, str]:
        """Add to `found`, and mark the new rows in `after`. Return where the values of dropped columns are now."""
        scratch = self.scratch
        before = self.before
        after = self.after
        label = self.old.label
        retyped = [
            candidate
            for candidate in self.columns
            if self._was_converted(candidate) and scratch.count_missing(before, after, [candidate])
        ]
        stable = [column for column in self.columns if column not in retyped]
        key = [column for column in stable if column.old.in_key]
        if len(key) < len(self.old.key):
            key = []

        differing = scratch.count_missing(before, after, stable)
        lost = self._count_lost(differing, key) if differing else 0
        changed = differing - lost
        remaining = scratch.count(before) - lost
        has_new_rows = scratch.count(after, "true") > remaining
        altered: list[ColumnPair] = []
        if retyped or has_new_rows or changed or self.dropped:
            is_certain = self._pair(remaining, key, stable)
            if has_new_rows and is_certain:
                scratch.mark_unpaired_as_new(after)
            altered = [
                candidate for candidate in stable if changed and scratch.any_pair(before, after, candidate, equal=False)
            ]

        successors = self._follow_dropped(altered)
        if lost > 0:
            self.found.losses.append(Loss("Rows", label, rows=lost))
        if not remaining:
            return successors

        converted = [column for column in retyped if scratch.any_pair(before, after, column, equal=False)]
        exchanged = self._follow_overwritten([*altered, *converted])
        self.found.losses += self._quoted_names(altered)
        for column in self.columns:
            if column.old.name in exchanged:
                altered.append(column)
            elif not scratch.has_values(after, column.after):
                self._judge_cleared(column, lost)
            elif column in retyped:
                mapped = self._judge_retyped(column)
                if mapped > 0:
                    altered.append(column)
                changed = max(changed, mapped)

        if remaining > 1:
            self.found.losses += self._made_constant(altered)
        if changed > 0:
            names = tuple(column.new.name for column in self.columns if column in altered)
            self.found.changed.append(ChangedRows(label, changed, names))
        return successors

    def _judge_retyped(self, column: ColumnPair) -> int:
        """Report the rows that lost precision. Return the number of those that only got another value."""
        updated = self._is_in(self.hints.updated, column)
        narrowed, mapped = self.scratch.judge_conversion(
            self.before, self.after, column, self.hints.recoded, updated=updated
        )
        if narrowed > 0:
            self.found.losses.append(Loss("Precision", self.old.label, column.old.name, narrowed))
        return mapped

    @property
    def _is_rebuilt(self) -> bool:
        return (self.old.id, self.old.storage) != (self.new.id, self.new.storage)

    def _added_columns(self) -> list[ColumnPair]:
        """Return the columns that this deploy has added. Only their new side is meaningful."""
        paired = {column.new for column in self.columns}
        return [ColumnPair(new, new, "", f"c{n}") for n, new in enumerate(self.new.columns) if new not in paired]

    def _has_arrived(self, source: ColumnState, target: ColumnPair) -> bool:
        """Return whether, in all paired rows, the target now has what the source had."""
        pair = replace(target, old=source, before=f"c{self.old.columns.index(source)}")
        differs = self.scratch.any_pair(self.before, self.after, pair, equal=False)
        return not differs and self.scratch.any_pair(self.before, self.after, pair, equal=True)

    def _has_other_notation(self, source: ColumnState, target: ColumnPair) -> bool:
        """Return whether the target has the source's values in another type, or inside a fixed text."""
        scratch = self.scratch
        before = self.before
        after = self.after
        pair = replace(target, old=source, before=f"c{self.old.columns.index(source)}")
        if not scratch.count("pairs", "true") or not scratch.has_values(after, target.after):
            return False
        if scratch.is_wrapped(before, after, pair):
            return True
        is_retyped = source.type != target.new.type
        return is_retyped and scratch.judge_conversion(before, after, pair, frozenset(), updated=False) == (0, 0)

    def _follow_dropped(self, altered: Sequence[ColumnPair]) -> dict[str, str]:
        """A dropped column is no loss if a column that was new or empty has its values."""
        scratch = self.scratch
        label = self.old.label
        successors = {}
        filled = [
            pair for pair in altered if self._assignments(pair) and not scratch.has_values(self.before, pair.before)
        ]
        unclaimed = [*self._added_columns(), *filled]
        for column in self.dropped:
            is_read = column.name.lower() in self.hints.copied
            candidates = [*unclaimed, *altered]
            if not is_read and scratch.is_constant(self.before, f"c{self.old.columns.index(column)}"):
                # Equal constants may be a new column's default. Another program's SQL is unknown, so the type decides.
                candidates = [pair for pair in candidates if self.hints is NO_HINTS and pair.new.type == column.type]
            target = next((pair for pair in candidates if self._has_arrived(column, pair)), None)
            if target is None and is_read:
                target = next((pair for pair in unclaimed if self._has_other_notation(column, pair)), None)
            if target is not None:
                self.found.moved.append(MovedValues(label, column.name, target.new.name))
                if target in unclaimed:
                    unclaimed.remove(target)
                    successors[column.name] = target.new.name
                    continue
            self.found.losses.append(Loss("Column", label, column.name, scratch.count(self.before)))
        return successors

    def _follow_overwritten(self, altered: Sequence[ColumnPair]) -> set[str]:
        """Report the columns that now have another's values. Return those that a rebuild has exchanged."""
        exchanged: set[str] = set()
        scratch = self.scratch
        label = self.old.label
        # An UPDATE names its column, so only the others can have been mixed up by a rebuild.
        copied = [column for column in altered if self._is_rebuilt and not self._assignments(column)]
        targets = list(altered)
        if copied:
            targets += self._added_columns()
        for target in targets:
            if not scratch.has_values(self.after, target.after):
                continue
            candidates = [*copied, *self.columns] if target in altered else copied
            sources = (column for column in candidates if column != target and self._has_arrived(column.old, target))
            source = next(sources, None)
            if source is None:
                continue
            if source in copied and target in copied:
                self.found.losses.append(Loss("Exchanged", label, source.old.name, target=target.new.name))
                exchanged.add(source.old.name)
            elif source in altered or not scratch.is_constant(self.before, source.before):
                self.found.moved.append(MovedValues(label, source.old.name, target.new.name))
        return exchanged

    def _made_constant(self, altered: Sequence[ColumnPair]) -> Iterator[Loss]:
        """Yield the columns whose different values were replaced with a single one, without a condition or a copy."""
        scratch = self.scratch
        before = self.before
        after = self.after
        reported = {loss.object_name for loss in self.found.losses}
        for column in altered:
            loss = Loss("Overwritten", self.old.label, column.old.name)
            assignments = self._assignments(column)
            if loss.object_name in reported or (assignments and all(map(self._is_targeted, assignments))):
                continue
            if (
                scratch.is_constant(after, column.after)
                and scratch.has_values(after, column.after)
                and not scratch.is_constant(before, column.before)
                and scratch.any_replaced(before, after, column)
                and not any(self._has_arrived(column.old, other) for other in (*self._added_columns(), *altered))
            ):
                yield loss

    def _judge_cleared(self, column: ColumnPair, lost: int) -> None:
        """A column has no values left. That is no loss if the migration cleared particular ones."""
        if (values := self.scratch.count_values(self.before, column.before)) <= lost:
            return
        loss = Loss("Values", self.old.label, column.old.name, values)
        assignments = self._assignments(column)
        is_targeted = assignments and all(
            assignment.value in ("null", "''") and self._is_targeted(assignment) for assignment in assignments
        )
        if is_targeted or not self.scratch.has_other_values(self.before, column.before, self.hints.cleared):
            self.found.warnings.append(f"Its condition matched {loss.describe()}, which were cleared.")
        else:
            self.found.losses.append(loss)

    def _quoted_names(self, altered: Sequence[ColumnPair]) -> Iterator[Loss]:
        """Yield the columns that were overwritten as a whole with a name that SQLite read as a string."""
        for name in dict.fromkeys(self.new.quoted_names[len(self.old.quoted_names) :]):
            namesakes = [column for column in self._added_columns() if column.new.name.lower() == name.lower()]
            for column in (*altered, *namesakes):
                if self._is_overwritten(column, name):
                    yield Loss("QuotedName", self.old.label, name, target=column.old.name)

    def _is_overwritten(self, column: ColumnPair, name: str) -> bool:
        scratch = self.scratch
        before = self.before
        after = self.after
        if not column.before or not (assignments := self._assignments(column)):
            return scratch.all_contain(after, column.after, name)
        for assignment in assignments:
            words = parse_name(assignment.value, "sqlite")
            if f'"{name.lower()}"' not in assignment.value or {"case", "iif", assignment.column}.intersection(words):
                continue
            if not self._is_targeted(assignment):
                return True
            had_values = not scratch.is_constant(before, column.before) and scratch.has_values(before, column.before)
            if had_values and scratch.is_constant(after, column.after):
                return not scratch.any_pair(before, after, column, equal=True)
        return False

    def _assignments(self, column: ColumnPair) -> list[Assignment]:
        return [
            assignment
            for assignment in self.hints.assignments
            if self._is_in(frozenset({(assignment.names[0], assignment.column)}), column)
        ]

    def _is_targeted(self, assignment: Assignment) -> bool:
        return assignment.is_targeted([column.name for column in (*self.old.columns, *self.new.columns)])

    def _is_in(self, named: frozenset[tuple[str, str]], column: ColumnPair) -> bool:
        old_name = (self.old.name, column.old.name.lower())
        new_name = (self.new.name, column.new.name.lower())
        return old_name in named or new_name in named

    def _was_converted(self, column: ColumnPair) -> bool:
        old = column.old
        new = column.new
        if self._is_in(self.hints.updated, column) and is_widening(old.type, new.type):
            return False
        return (old.type, old.definition) != (new.type, new.definition) or self._is_in(self.hints.retyped, column)

    def _count_lost(self, differing: int, key: Sequence[ColumnPair]) -> int:
        """Return how many of the differing rows were deleted, and not merely updated."""
        scratch = self.scratch
        before = self.before
        after = self.after
        old = self.old
        new = self.new
        rows_after = scratch.count(after, "true")
        lost = differing
        # A row that keeps a key was updated, even if by a delete and an insert. The effect check finds a table that
        # was emptied and refilled, but it does not observe another program.
        is_refilled = old.id == new.id and (new.inserted or 0) - (old.inserted or 0) >= rows_after
        if not (self.hints is NO_HINTS and is_refilled):
            for unique_key in self._keys(key):
                if lost:
                    lost = min(lost, scratch.count_missing(before, after, unique_key))
        if old.is_partitioned and self.hints.updated and not self.hints.may_delete:
            lost = 0  # An UPDATE that moves a row to another partition is counted as a delete and an insert.
        elif old.id == new.id and old.inserted is not None and new.inserted is not None:
            removed = scratch.count(before, "true") + new.inserted - old.inserted - rows_after
            # Rows that this deploy has inserted may be deleted again. Without a key, they may also have been updated.
            removed_new_rows = scratch.count_missing(before, after, key, "NOT old") if key else 0
            lost = min(lost, removed - removed_new_rows)
        elif not key:
            lost = 0  # Nothing distinguishes a replaced row from an updated one.
        return max(lost, scratch.count(before) - rows_after, 0)

    def _keys(self, primary: Sequence[ColumnPair]) -> Iterator[Sequence[ColumnPair]]:
        """Yield the primary key, and the unique keys that have a value in every row."""
        if primary:
            yield primary
        for unique in self.old.constraints:
            if not unique.is_key:
                continue
            key = [column for column in self.columns if column.old.name in unique.columns]
            if not key or key == primary or len(key) != len(unique.columns):
                continue
            nulls = " OR ".join(f"{column.before} IS NULL" for column in key)
            if not self.scratch.count(self.before, nulls):
                yield key

    def _pair(self, remaining: int, key: Sequence[ColumnPair], stable: Sequence[ColumnPair]) -> bool:
        """Pair the rows by key, or by the columns that kept their values. Return False if only their order is left."""
        scratch = self.scratch
        before = self.before
        after = self.after
        if key and scratch.pair_rows(before, after, key) >= remaining:
            return True
        lost = scratch.count(before) - remaining
        unchanged = [column for column in stable if scratch.count_missing(before, after, [column]) <= lost]
        if unchanged and scratch.pair_rows(before, after, unchanged) >= remaining:
            return True
        scratch.pair_rows(before, after, ())
        return False
