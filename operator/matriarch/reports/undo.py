"""The results of `matriarch undo`. Only `RowSample` contains row values: it must never reach a status or a log."""

from __future__ import annotations

from typing import Literal

from matriarch.common.records import Record

Outcome = Literal["Previewed", "Applied", "Conflicts", "AlreadyUndone"]
"""`Conflicts` means that conflicts stopped an apply. Only `Applied` has changed data."""

UNKNOWN_TABLE = "a table of unknown name"

CONFLICT_KINDS = {
    "Edited": "edited since",
    "Deleted": "deleted since, or its key has changed",
    "ValueTaken": "another row has the value now",
    "CheckFails": "the row would violate a constraint",
    "ParentMissing": "the referenced row is gone",
    "StillReferenced": "other rows refer to it",
    "DependsOnSkipped": "depends on a row with a conflict",
}


class TableChanges(Record, kw_only=True):
    """The numbers of rows that a transaction changed in one table."""

    table: str
    inserted: int = 0
    updated: int = 0
    deleted: int = 0

    @property
    def counts(self) -> dict[str, int]:
        """The numbers that are not zero."""
        numbers = {"inserted": self.inserted, "updated": self.updated, "deleted": self.deleted}
        return {verb: rows for verb, rows in numbers.items() if rows}


class Removal(Record, kw_only=True):
    kind: str  # dropped or truncated
    table: str  # empty for a whole database
    partition: str = ""
    column: str = ""

    def __str__(self) -> str:
        if self.column:
            return f"DROP COLUMN {self.table}.{self.column}"
        verb = "TRUNCATE" if self.kind == "truncated" else "DROP"
        return f"{verb} {self.partition or self.table or 'DATABASE'}"


class ListedTransaction(Record, kw_only=True):
    """One commit, or a run of similar ones. `id`, `committed` and `lsn` are those of its first commit."""

    id: int  # 64 bits, as pg_current_xact_id() returns it
    committed: str
    database: str
    rows: int
    tables: tuple[TableChanges, ...]
    drops_files: bool = False  # It dropped, truncated or rewrote a relation.
    partial: bool = False  # It may have begun before the archived WAL, so the counts may be too low.
    commits: int = 1
    until: str = ""  # the time of the last commit
    lsn: str = ""  # A recovery to this target stops just before the entry.
    removals: tuple[Removal, ...] = ()

    @property
    def changes(self) -> list[str]:
        descriptions = [str(removal) for removal in self.removals]
        if self.drops_files and not self.removals:
            descriptions.append("rewrites a table, or drops an index or a sequence")
        for changes in self.tables:
            counts = ", ".join(f"{rows} {verb}" for verb, rows in changes.counts.items())
            descriptions.append(f"{changes.table} ({counts})")
        return descriptions


class TransactionList(Record, kw_only=True):
    transactions: tuple[ListedTransaction, ...]
    runs: tuple[ListedTransaction, ...] = ()
    warnings: tuple[str, ...] = ()

    @property
    def entries(self) -> list[ListedTransaction]:
        """Runs and single commits together: first the removals from the newest, then the others by size."""
        return sorted([*self.runs, *self.transactions], key=self._rank, reverse=True)

    def _rank(self, entry: ListedTransaction) -> tuple[str, int]:
        removed_at = entry.until if entry.removals else ""
        return removed_at, self._size(entry)

    def _size(self, entry: ListedTransaction) -> int:
        """A run does not count a commit that has most of its rows, because the rest is probably routine traffic."""
        if entry.commits <= 1 or entry.removals:
            return entry.rows
        tables = {changes.table for changes in entry.tables}
        for commit in self.transactions:
            is_during = commit.database == entry.database and entry.committed <= commit.committed <= entry.until
            has_most_rows = entry.rows / 2 < commit.rows < entry.rows
            if is_during and has_most_rows and all(changes.table in tables for changes in commit.tables):
                return entry.rows - commit.rows
        return entry.rows


class ConflictCount(Record, kw_only=True):
    table: str
    kind: str  # a key of CONFLICT_KINDS
    subject: str  # the names of the columns or of the constraint
    rows: int


class UndoResult(Record, kw_only=True):
    outcome: Outcome
    transaction: int  # 0 for a span
    committed: str = ""
    until: str = ""  # the last commit of a span
    lsn: str = ""  # the recovery target just before a span
    database: str = ""
    tables: tuple[TableChanges, ...] = ()
    reverted: int = 0  # rows that were reverted, or would be, in whole or in part
    unchanged: int = 0  # rows that are already as they were before the transaction
    conflicts: tuple[ConflictCount, ...] = ()
    restore_point: str = ""
    warnings: tuple[str, ...] = ()

    @property
    def subject(self) -> str:
        return "the span" if self.until else f"transaction {self.transaction}"

    @property
    def has_taken_keys(self) -> bool:
        """Whether new rows have the keys or unique values of rows that the undo of a span would restore."""
        return bool(self.until) and self.outcome != "Applied" and any(c.kind == "ValueTaken" for c in self.conflicts)

    @property
    def conflicting_rows(self) -> int:
        return sum(conflict.rows for conflict in self.conflicts)


class RowSample(Record, kw_only=True):
    """One row before the transaction, after it, and now. Each is None if the row is absent. Long values are cut."""

    table: str
    key: dict[str, str | None]
    before: dict[str, str | None] | None
    after: dict[str, str | None] | None
    now: dict[str, str | None] | None
    conflict: str = ""
    subject: str = ""


def span_warnings(result: UndoResult) -> list[str]:
    if result.has_taken_keys:
        advice = (
            "New rows have taken the keys or unique values of old rows, so the two cannot be merged. Stop the "
            f"application, and use point-in-time recovery with --target-lsn {result.lsn}."
        )
        return [advice]
    is_preview = result.until and result.outcome == "Previewed"
    return ["Legitimate changes within the span are reverted too. Keep the span short."] if is_preview else []


def summarize(result: UndoResult) -> str:
    """Describe the outcome in one line, without row values."""
    subject = result.subject
    rows = _rows(result.reverted)
    conflicts = _rows(result.conflicting_rows)
    match result.outcome:
        case "AlreadyUndone":
            return (
                f"{subject.capitalize()} has already been undone, except for anything skipped then. "
                "Nothing was changed."
            )
        case "Conflicts":
            return f"Conflicts in {conflicts} stopped the undo of {subject}. Nothing was changed."
        case "Previewed":
            conflict_text = f"conflicts in {conflicts}" if result.conflicts else "no conflicts"
            return f"Undoing {subject} would revert {rows}, with {conflict_text}. Nothing was changed."
        case "Applied":
            skipped = f" and skipped the conflicts in {conflicts}" if result.conflicts else ""
            return f"Reverted {rows} of {subject}{skipped}. Restore point: {result.restore_point}."


def _rows(count: int) -> str:
    return "1 row" if count == 1 else f"{count} rows"
