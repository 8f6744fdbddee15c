"""Apply one clean-up rule on either engine: count the rows, decide, delete, and report what is left."""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass
from typing import Protocol

from matriarch.common.errors import Refused
from matriarch.decide.maintenance.cascades import Cascade
from matriarch.decide.maintenance.cleanup import Cleanup
from matriarch.decide.maintenance.cleanup_findings import ambiguous_rows, blocked_rows, missing_age
from matriarch.decide.maintenance.expiry import RowState
from matriarch.decide.maintenance.report import TaskResult


@dataclass(slots=True)
class Deletion:
    """The progress of a rule. It is updated after each transaction, so an interrupted run still reports its work."""

    rows: int = 0
    rejection: str | None = None  # an error of the current pass, from a constraint or a trigger
    skipped_locked: bool = False


class ExpiringTable(Protocol):
    async def count_rows(self) -> Counter[RowState]:
        """Count the rows in each state. Live rows and those with NULL may be left out."""

    async def delete_expired(self, deletion: Deletion) -> None:
        """Make one pass over the expired rows. A row whose deletion is rejected does not stop the others."""

    async def count_cascades(self) -> list[tuple[Cascade, int | None]]:
        """Return the foreign keys that the deletion would reach, with their row counts where those can be read."""


async def apply_cleanup(table: ExpiringTable, cleanup: Cleanup, result: TaskResult, *, dry_run: bool) -> None:
    """Raises Refused if the rule lacks an age, and the errors of `table`."""
    if cleanup.lacks_age:
        result.report(missing_age(cleanup))
        raise Refused(f"Nothing was deleted from {cleanup.label}. State how many days to keep, which may be 0.")
    counts = await table.count_rows()
    result.report(*ambiguous_rows(cleanup, counts))
    expired = counts[RowState.EXPIRED]
    if not dry_run:
        await _delete(table, cleanup, expired, result)
        return
    result.log(f"Would delete {expired:,} rows from {cleanup.label}.")
    if expired:
        for cascade, rows in await table.count_cascades():
            if rows != 0 or not cascade.is_complete:
                result.log(cascade.describe(rows))


async def _delete(table: ExpiringTable, cleanup: Cleanup, expired: int, result: TaskResult) -> None:
    deletion = Deletion()
    try:
        # Another pass finds rows that have moved, and rows that were referenced only by rows that are now deleted.
        while expired and not deletion.skipped_locked:
            rows_before = deletion.rows
            expired_before = expired
            deletion.rejection = None
            await table.delete_expired(deletion)
            is_finished = deletion.rows - rows_before >= expired and deletion.rejection is None
            expired = 0 if is_finished or deletion.skipped_locked else (await table.count_rows())[RowState.EXPIRED]
            if expired >= expired_before:
                result.report(blocked_rows(cleanup, expired, deletion.rejection))
                break
    finally:
        result.gain("rowsDeleted", deletion.rows)
        result.log(f"Deleted {deletion.rows:,} rows from {cleanup.label}.")
    if deletion.skipped_locked:
        result.log(f"Other sessions had locked rows of {cleanup.label}. The next run deletes the rest.", "unfinished")
