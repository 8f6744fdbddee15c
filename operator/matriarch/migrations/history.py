"""The history table, and its comparison with the migration files. Pure."""

from __future__ import annotations

import heapq
import re
import uuid
from collections.abc import Container, Sequence
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from typing import Literal

from matriarch.migrations.source import MigrationFile, MigrationSource, Tool
from matriarch.migrations.source.names import file_number

HISTORY_TABLES: dict[Tool, str] = {"prisma": "_prisma_migrations", "sql": "_matriarch_migrations"}

State = Literal["Applied", "Pending", "Failed", "Changed", "Missing"]

ROLLED_BACK = "It was rolled back, and none of its statements were applied."
"""Ends the log of such a failure. Stored histories have no other record of the outcome, so the text must not change."""
MARKED_PENDING = "Marked as pending by the user."  # the log of a rolled-back row that `resolve --pending` writes
# The log of an applied row records what the user has accepted. These texts must not change either.
_ACCEPTED_MISSING = "The user accepted that the file is missing."
_ACCEPTED_EDIT = "The user accepted an edit of the file. Its earlier checksum was "
_EARLIER_CHECKSUM = re.compile(rf"{re.escape(_ACCEPTED_EDIT)}(\w+)")

# The table has Prisma's columns, so the row's ID carries the mark: a UUID of version 8 (custom) instead of 4.
_ID_SINCE_0_4 = re.compile(r"[0-9a-f]{8}-[0-9a-f]{4}-8")
_REMOVABLE = re.compile(r"R__|(before|after)Migrate")  # repeatable migrations and callbacks
_INTERRUPTED = "The migration is still running or was interrupted. Any part of it may have been applied."


@dataclass(frozen=True, slots=True)
class HistoryRow:
    """A row of the history table, with Prisma's columns in Prisma's order. Times are RFC 3339."""

    id: str
    checksum: str
    finished_at: str | None
    migration_name: str
    logs: str | None
    rolled_back_at: str | None
    started_at: str
    applied_steps_count: int


@dataclass(frozen=True, slots=True)
class MigrationStatus:
    name: str
    state: State
    out_of_order: bool = False  # pending, although a later migration has been applied
    applied_at: str | None = None
    error: str | None = None  # for a failed migration: the cause, and what it left behind


def now() -> str:
    return datetime.now(UTC).isoformat()


def new_row(file: MigrationFile) -> HistoryRow:
    """Return the row of a migration that starts now."""
    random = str(uuid.uuid4())
    return HistoryRow(f"{random[:14]}8{random[15:]}", file.checksum, None, file.name, None, None, now(), 0)


def written_before_0_4(row: HistoryRow) -> bool:
    """Return whether a row of `_matriarch_migrations` is from a version that read only part of a folder."""
    return not _ID_SINCE_0_4.match(row.id)


def left_nothing_behind(logs: str | None) -> bool:
    return (logs or "").endswith(ROLLED_BACK)


def with_accepted_edit(row: HistoryRow, file: MigrationFile) -> HistoryRow:
    """Give an applied row the file's checksum, so that Prisma accepts the file too."""
    return replace(_with_log(row, f"{_ACCEPTED_EDIT}{row.checksum}."), checksum=file.checksum)


def with_accepted_absence(row: HistoryRow) -> HistoryRow:
    """The row stays applied, so that an older release, which still has the file, does not run it again."""
    return _with_log(row, _ACCEPTED_MISSING)


def _with_log(row: HistoryRow, line: str) -> HistoryRow:
    return replace(row, logs=f"{row.logs}\n{line}" if row.logs else line)


def with_corrections(source: MigrationSource, rows: Sequence[HistoryRow]) -> list[HistoryRow]:
    """Resolve each failure that Matriarch rolled back, if its file has since been changed or removed."""
    files = {file.name: file for file in source.files}

    def is_corrected(row: HistoryRow) -> bool:
        if row.finished_at or row.rolled_back_at or not left_nothing_behind(row.logs):
            return False
        file = files.get(row.migration_name)
        return file is None or not file.matches(row.checksum)

    return [replace(row, rolled_back_at=now()) if is_corrected(row) else row for row in rows]


def compare(source: MigrationSource, rows: Sequence[HistoryRow]) -> tuple[MigrationStatus, ...]:
    """Return the state of every migration that is in the directory or in the history, in order."""
    files = {file.name: file for file in source.files}
    current = [row for row in rows if row.rolled_back_at is None]
    finished = [row for row in current if row.finished_at is not None]
    applied = {row.migration_name: row for row in finished}
    failed = {row.migration_name: row for row in current if row.finished_at is None}

    names = _in_order(source, {name for name in applied if not _REMOVABLE.match(name)} | failed.keys())
    run_once = [name for name in names if name not in files or files[name].runs_once]
    overtaken = _before_last_applied(run_once, applied)
    due = _due_again(source, finished)

    def status(name: str) -> MigrationStatus:
        if name in failed:
            return MigrationStatus(name, "Failed", error=failed[name].logs or _INTERRUPTED)
        if name not in applied or name in due:
            return MigrationStatus(name, "Pending", out_of_order=name in overtaken)
        row = applied[name]
        return MigrationStatus(name, _state_of_applied(files.get(name), row), applied_at=row.finished_at)

    return tuple(map(status, names))


def _before_last_applied(names: Sequence[str], applied: Container[str]) -> set[str]:
    last = max((index for index, name in enumerate(names) if name in applied), default=0)
    return set(names[:last])


def _state_of_applied(file: MigrationFile | None, row: HistoryRow) -> State:
    logs = row.logs or ""
    if file is None:
        return "Applied" if _ACCEPTED_MISSING in logs else "Missing"
    # After an accepted edit, the application may still be rolled back to a release with the earlier file.
    checksums = [row.checksum, *_EARLIER_CHECKSUM.findall(logs)]
    return "Applied" if any(map(file.matches, checksums)) else "Changed"


def _in_order(source: MigrationSource, recorded: set[str]) -> list[str]:
    """Return the files' names in their tool's order, with the names that only the history has in between."""

    def key(name: str) -> tuple[tuple[int, ...], str]:
        return file_number(name) if source.tool == "sql" else (), name

    names = [file.name for file in source.files]
    return list(heapq.merge(names, sorted(recorded.difference(names), key=key), key=key))


def _due_again(source: MigrationSource, finished: Sequence[HistoryRow]) -> set[str]:
    """Return the repeatable migrations and callbacks that the next deploy runs."""
    latest = {row.migration_name: index for index, row in enumerate(finished)}
    repeated = [file for file in source.files if not file.runs_once and file.name in latest]
    due = {file.name for file in repeated if not file.matches(finished[latest[file.name]].checksum)}
    if due or any(file.name not in latest for file in source.files):
        return due | {file.name for file in repeated if file.kind != "repeatable"}
    # A deploy may have been interrupted between its last migration and the callbacks.
    last_run = 0
    for file in source.files:
        if file.kind == "after" and latest[file.name] < last_run:
            due.add(file.name)
        elif finished[latest[file.name]].applied_steps_count:  # It ran, and was not merely recorded.
            last_run = max(last_run, latest[file.name])
    return due
