"""The maintenance tasks of a SQLite file.

SQLite has one writer at a time, so each step is a short transaction on a connection of its own.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import TypeVar

import apsw

from matriarch.common.errors import Refused
from matriarch.decide.maintenance.cleanup import Cleanup
from matriarch.decide.maintenance.report import TaskResult
from matriarch.insights.security.sqlite import audit_sqlite
from matriarch.insights.sqlite.source import SqliteSource
from matriarch.jobs.maintenance_spec import MaintainTask
from matriarch.maintenance.cleanup import apply_cleanup
from matriarch.maintenance.pace import Pace
from matriarch.maintenance.sqlite_cleanup import SqliteExpiringTable, find_target
from matriarch.postgres.sql import quote
from matriarch.reports.audit import Audit
from matriarch.reports.insights import Inspection
from matriarch.sql.sqlite.database import open_for_writing, table_names
from matriarch.sql.sqlite.reading import read_database

T = TypeVar("T")

BUSY_TIMEOUT = 5.0  # seconds
ANALYSIS_LIMIT = 1000  # rows that ANALYZE samples per index, so that it holds the write lock for milliseconds


@dataclass(frozen=True, slots=True)
class SqliteDatabase:
    """Implements `runner.Database`."""

    path: Path
    task: MaintainTask
    checks_file_mode: bool = True
    """False in Kubernetes, where the file is open to every Pod that mounts its volume."""
    on_damage: Callable[[Path], None] | None = None

    async def lagging_replica(self) -> str | None:
        return None

    async def clean_up(self, cleanup: Cleanup, pace: Pace, result: TaskResult) -> None:
        target = await self._step(partial(find_target, cleanup=cleanup))
        table = SqliteExpiringTable(self._step, target, pace, self.task.batch_size)
        result.gain("rowsDeleted", 0)  # On SQLite, the report of a dry run has this key too.
        await apply_cleanup(table, cleanup, result, dry_run=self.task.dry_run)

    async def analyze(self, pace: Pace, result: TaskResult, *, thorough: bool) -> None:
        if self.task.dry_run and not thorough:  # SQLite takes the write lock even to list several such tables.
            result.log("Would run ANALYZE on each table whose statistics are missing or outdated.")
            return
        for statement in await self._step(partial(_analyze_statements, thorough=thorough)):
            if self.task.dry_run:
                result.log(f"Would run {statement}.")
                continue
            async with pace.batch(f"Running {statement}"):
                await self._step(partial(_analyze, statement=statement))
            result.gain("tablesAnalyzed", 1)
            result.log(f"Ran {statement}.")
        if not result.lines:
            result.log("All statistics are current.")

    async def reindex(self, pace: Pace, result: TaskResult) -> None:
        result.log("SQLite cannot rebuild an index without blocking writes. See the task index-review.", "skipped")

    async def check_integrity(self, seconds: float) -> Inspection:
        return await SqliteSource(self.path, time_limit=seconds, on_damage=self.on_damage).inspect("integrity")

    async def audit(self) -> Audit:
        return audit_sqlite(self.path) if self.checks_file_mode else Audit()

    async def _step(self, work: Callable[[apsw.Connection], T]) -> T:
        def explained(connection: apsw.Connection) -> T:
            try:
                return work(connection)
            except (apsw.SQLError, apsw.ConstraintError) as error:
                raise Refused(f"A statement failed in {self.path.name}: {error}.") from error

        def run() -> T:
            if self.task.dry_run:
                return read_database(self.path, explained, timeout=BUSY_TIMEOUT)
            with open_for_writing(self.path, busy_timeout=BUSY_TIMEOUT) as connection:
                return explained(connection)

        return await asyncio.to_thread(run)


def _analyze_statements(connection: apsw.Connection, *, thorough: bool) -> list[str]:
    if thorough:
        return [f"ANALYZE main.{quote(name)}" for name in table_names(connection)]
    return [statement for (statement,) in connection.execute("PRAGMA optimize(0x10003)")]  # lists them, for all tables


def _analyze(connection: apsw.Connection, statement: str) -> None:
    connection.execute(f"PRAGMA analysis_limit = {ANALYSIS_LIMIT}").fetchall()
    connection.execute(statement)
