"""Name the next step after a Migration has failed. Pure."""

from __future__ import annotations

RETRY = "matriarch.dev/retry"
"""Changing this annotation on a Migration starts a new run."""
RESOLVE = "matriarch.dev/resolve"
"""The annotation that corrects the history, as in `applied/NAME`, `rolled-back/NAME` or `adopt`."""


def physical_rollback(backup: str) -> str:
    return f"Backup {backup} is physical, so a rollback to it restores the whole cluster, with all its databases."


def how_to_run_again(reason: str, failed_migration: str | None, *, is_rolled_back: bool) -> str:
    """`failed_migration` is one that the history records as failed. A retry would then only be refused."""
    if failed_migration is not None:
        resolve = f"set the annotation {RESOLVE}=rolled-back/{failed_migration}, after removing it if it has that value"
        if is_rolled_back:
            return f"Correct or remove the file. To run it unchanged, repair the cause, and {resolve}."
        return (
            f"To run it again, undo any part of it that was applied, and {resolve}. "
            f"If you finished the migration by hand, use applied/{failed_migration}."
        )
    if reason == "NotBaselined":  # The error names the annotation that adopts the database.
        return ""
    return f"To try again, change the Migration or set its annotation {RETRY} to a new value."
