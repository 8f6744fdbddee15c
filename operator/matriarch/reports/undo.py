"""The results of `matriarch undo`. Only `RowSample` contains row values: it must never reach a status or a log."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Literal

Outcome = Literal["Previewed", "Applied", "Conflicts", "AlreadyUndone"]
"""`Conflicts` means that conflicts stopped an apply. Only `Applied` has changed data."""

CONFLICT_KINDS = {
    "Edited": "edited since",
    "Deleted": "deleted since, or its key has changed",
    "ValueTaken": "another row has the value now",
    "CheckFails": "the row would violate a constraint",
    "ParentMissing": "the referenced row is gone",
    "StillReferenced": "other rows refer to it",
    "DependsOnSkipped": "depends on a row with a conflict",
}


@dataclass(frozen=True, slots=True, kw_only=True)
class TableChanges:
    """The numbers of rows that a transaction changed in one table."""

    table: str
    inserted: int = 0
    updated: int = 0
    deleted: int = 0


@dataclass(frozen=True, slots=True, kw_only=True)
class ListedTransaction:
    id: int  # 64 bits, as pg_current_xact_id() returns it
    committed: str
    database: str
    rows: int
    tables: tuple[TableChanges, ...]
    drops_files: bool = False  # It dropped, truncated or rewrote a relation.
    partial: bool = False  # It may have begun before the archived WAL, so the counts may be too low.


@dataclass(frozen=True, slots=True, kw_only=True)
class TransactionList:
    transactions: tuple[ListedTransaction, ...]
    warnings: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class ConflictCount:
    table: str
    kind: str  # a key of CONFLICT_KINDS
    subject: str  # the names of the columns or of the constraint
    rows: int


@dataclass(frozen=True, slots=True, kw_only=True)
class UndoResult:
    outcome: Outcome
    transaction: int
    committed: str = ""
    database: str = ""
    tables: tuple[TableChanges, ...] = ()
    reverted: int = 0  # rows that were reverted, or would be, in whole or in part
    unchanged: int = 0  # rows that are already as they were before the transaction
    conflicts: tuple[ConflictCount, ...] = ()
    restore_point: str = ""
    warnings: tuple[str, ...] = ()

    @property
    def conflicting_rows(self) -> int:
        return sum(conflict.rows for conflict in self.conflicts)


@dataclass(frozen=True, slots=True, kw_only=True)
class RowSample:
    """One row before the transaction, after it, and now. Each is None if the row is absent. Long values are cut."""

    table: str
    key: dict[str, str | None]
    before: dict[str, str | None] | None
    after: dict[str, str | None] | None
    now: dict[str, str | None] | None
    conflict: str = ""
    subject: str = ""


def summarize(result: UndoResult) -> str:
    """Describe the outcome in one line, without row values."""
    xid, rows, conflicts = result.transaction, _rows(result.reverted), _rows(result.conflicting_rows)
    match result.outcome:
        case "AlreadyUndone":
            return f"Transaction {xid} has already been undone, except for anything skipped then. Nothing was changed."
        case "Conflicts":
            return f"Conflicts in {conflicts} stopped the undo of transaction {xid}. Nothing was changed."
        case "Previewed":
            found = f"conflicts in {conflicts}" if result.conflicts else "no conflicts"
            return f"Undoing transaction {xid} would revert {rows}, with {found}. Nothing was changed."
        case "Applied":
            skipped = f" and skipped the conflicts in {conflicts}" if result.conflicts else ""
            return f"Reverted {rows} of transaction {xid}{skipped}. Restore point: {result.restore_point}."


def _rows(count: int) -> str:
    return "1 row" if count == 1 else f"{count} rows"
