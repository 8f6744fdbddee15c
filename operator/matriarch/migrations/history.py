"""The history table, and its comparison with the migration files. Pure."""

from __future__ import annotations

import uuid
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Literal

from matriarch.migrations.source import MigrationFile, MigrationSource, Tool, file_number

HISTORY_TABLES: dict[Tool, str] = {"prisma": "_prisma_migrations", "sql": "_matriarch_migrations"}

State = Literal["Applied", "Pending", "Failed", "Changed", "Missing"]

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
    return HistoryRow(str(uuid.uuid4()), file.checksum, None, file.name, None, None, now(), 0)


def compare(source: MigrationSource, rows: Sequence[HistoryRow]) -> tuple[MigrationStatus, ...]:
    """Return the state of every migration that is in the directory or in the history, in order."""

    def position(name: str) -> tuple[tuple[int, ...], str]:
        return file_number(name) if source.tool == "sql" else (), name

    files = {file.name: file for file in source.files}
    current = [row for row in rows if row.rolled_back_at is None]
    applied = {row.migration_name: row for row in current if row.finished_at is not None}
    failed = {row.migration_name: row for row in current if row.finished_at is None}
    newest = max(map(position, applied), default=None)

    def status(name: str) -> MigrationStatus:
        if name in failed:
            return MigrationStatus(name, "Failed", error=failed[name].logs or _INTERRUPTED)
        if name not in applied:
            return MigrationStatus(name, "Pending", out_of_order=newest is not None and position(name) < newest)
        row = applied[name]
        state: State = "Missing" if name not in files else "Applied" if files[name].matches(row.checksum) else "Changed"
        return MigrationStatus(name, state, applied_at=row.finished_at)

    return tuple(map(status, sorted({*files, *applied, *failed}, key=position)))
