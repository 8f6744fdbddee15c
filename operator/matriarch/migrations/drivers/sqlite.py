"""Run migrations on a SQLite file.

Deploys exclude each other with a lock file beside the database. Prisma's exclusive locking mode is not used, because it
fails while the application or Litestream has the database open.
"""

from __future__ import annotations

import asyncio
import contextlib
import fcntl
import math
import os
import re
import time
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, TypeVar

import apsw

from matriarch.common.errors import Refused, Unavailable
from matriarch.common.folder_owner import create_if_missing, make_folder, open_file, write_file
from matriarch.migrations.comparison.sqlite import SqliteValueReader
from matriarch.migrations.drivers.base import (
    Column,
    Lock,
    StepError,
    StepResult,
    Table,
    Timeouts,
    poll_lock,
    refuse_losses,
)
from matriarch.migrations.drivers.sqlite_other_files import OtherFiles
from matriarch.migrations.guards.losses import Loss
from matriarch.migrations.guards.protections import unintended
from matriarch.migrations.guards.sqlite.access import plan_access
from matriarch.migrations.guards.sqlite.orphans import OrphanWatch
from matriarch.migrations.guards.sqlite.settings import foreign_key_actions, name_read_as_string
from matriarch.migrations.guards.sqlite.tracker import LineageTracker
from matriarch.migrations.guards.sqlite.triggers import TriggerWatch
from matriarch.migrations.history import HISTORY_TABLES, HistoryRow
from matriarch.migrations.reasons import MigrationReason
from matriarch.migrations.source import Engine, MigrationFile
from matriarch.migrations.statements import Statement
from matriarch.migrations.steps import StatementGroup
from matriarch.postgres.sql import quote
from matriarch.sql.sqlite.database import access_advice, prepare_to_write
from matriarch.sql.sqlite.reading import read_snapshot

T = TypeVar("T")

_CREATE_HISTORY = """CREATE TABLE IF NOT EXISTS {} (
    "id" TEXT PRIMARY KEY NOT NULL,
    "checksum" TEXT NOT NULL,
    "finished_at" DATETIME,
    "migration_name" TEXT NOT NULL,
    "logs" TEXT,
    "rolled_back_at" DATETIME,
    "started_at" DATETIME NOT NULL DEFAULT current_timestamp,
    "applied_steps_count" INTEGER UNSIGNED NOT NULL DEFAULT 0
)"""
_COLUMNS = "id, checksum, finished_at, migration_name, logs, rolled_back_at, started_at, applied_steps_count"
_TIMES = (2, 5, 6)  # positions in _COLUMNS
_SAVE_ROW = """
    INSERT INTO {} ({}) VALUES (?, ?, ?, ?, ?, ?, ?, ?)
    ON CONFLICT (id) DO UPDATE SET checksum = excluded.checksum, finished_at = excluded.finished_at,
        logs = excluded.logs, rolled_back_at = excluded.rolled_back_at,
        applied_steps_count = excluded.applied_steps_count
"""
_TABLES = """
    SELECT name FROM pragma_table_list WHERE schema = 'main' AND type IN ('table', 'virtual')
    AND name NOT GLOB 'sqlite_*' AND name NOT GLOB '_litestream_*' ORDER BY name
"""
_EXTERNAL_CONTENT = re.compile(r"""(?is)\bUSING\s+fts(5vocab|4aux|[45]\b.*[(,]\s*content\s*=\s*['"`\[]?\w)""")
_CHANGES_CONNECTION = r"PRAGMA (?!defer_foreign_keys|foreign_key_check)"
_QUOTED_NAME = '"{}" is no column, so SQLite read it as a string. Correct the name, or use single quotes.'
_EXTENSION_ERRORS = ("no such module", "no such function", "no such collation", "no such tokenizer", "not authorized")
_NO_EXTENSIONS = (
    "Migrations cannot load SQLite extensions such as sqlite-vec. If this file needs one, apply it with a program that "
    "loads the extension, and resolve the migration as applied"
)
_MAX_BUSY_TIMEOUT = 2**31 - 1  # milliseconds


@contextlib.asynccontextmanager
async def open_sqlite(path: Path, *, durable: bool = True) -> AsyncIterator[SqliteDatabase]:
    database = SqliteDatabase(path.resolve(), durable=durable)  # noqa: ASYNC240 - a local file
    try:
        yield database
    finally:
        database.close()


class SqliteDatabase:
    """A SQLite file. A file that does not exist reads as empty, and is created when the deploy lock is taken.

    Until then, an application's database is only read, and is open only during a query. A temporary copy, which is not
    `durable`, is open for writing from the start, and its statements reach no other real file.
    """

    engine: Engine = "sqlite"
    schema = ""

    def __init__(self, path: Path, *, durable: bool = True) -> None:
        self.description = str(path)
        self._path = path
        self._durable = durable
        self._mark = path.with_name(f"{path.name}-development")
        self._other_files = None if durable else OtherFiles(path)
        self._timeouts = Timeouts()
        self._deadline = math.inf  # of the running statement
        self._cancelled = False
        self._has_settings = False  # a migration has changed the connection
        self._is_watching = False
        with self._translate_errors():
            exists = path.exists()
            self._only_reads = exists and durable
            self._connection = self._connect(str(path) if exists and not durable else ":memory:")
        self._tracker = LineageTracker(self._connection)
        self._triggers = TriggerWatch()

    def _connect(self, name: str) -> apsw.Connection:
        connection = apsw.Connection(name)
        connection.set_busy_timeout(round(self._timeouts.lock * 1000) or _MAX_BUSY_TIMEOUT)
        connection.set_progress_handler(lambda: self._cancelled or time.monotonic() > self._deadline, 100_000)
        connection.pragma("foreign_keys", 1)  # as in Prisma's connections
        if not self._durable:
            connection.pragma("synchronous", "off")
        return connection

    def close(self) -> None:
        self._connection.close()

    @contextlib.asynccontextmanager
    async def deploy_lock(self, timeouts: Timeouts, on_wait: Callable[[], None]) -> AsyncIterator[None]:
        lock_path = self._path.with_name(f"{self._path.name}-migrate.lock")

        async def try_lock() -> bool:
            with self._translate_errors():
                make_folder(self._path.parent)
                return _try_lock_file(lock_path, held)

        with contextlib.ExitStack() as held:
            await poll_lock(try_lock, timeouts.deploy_lock, on_wait)
            self._timeouts = timeouts
            self._reconnect()
            yield

    def _reconnect(self) -> None:
        with self._translate_errors():
            self._connection.close()
            create_if_missing(self._path)
            prepare_to_write(self._path)
            self._connection = self._tracker.connection = self._connect(str(self._path))
        self._has_settings = False
        self._only_reads = False

    async def reset_session(self) -> None:
        if self._has_settings:
            self._reconnect()
        with self._translate_errors():
            self._tracker.update_labels()

    async def watch_existing_data(self, pending: Sequence[MigrationFile] | None = None) -> None:
        self._tracker = LineageTracker(self._connection, await self._tables_with_own_data())
        self._triggers = await self._with_connection(TriggerWatch)
        self._is_watching = True

    async def read_side_effects(self) -> list[Loss]:
        with self._translate_errors():
            return self._tracker.emptied_tables() + self._triggers.read_losses(self._connection)

    async def value_reader(self) -> SqliteValueReader:
        if self._only_reads:  # Values are compared only in copies.
            self._reconnect()
        tracker = self._tracker if self._is_watching else None
        return SqliteValueReader(self._connection, await self._tables_with_own_data(), tracker)

    async def read_procedures(self) -> list[tuple[str, str]]:
        return []

    async def read_history(self, table: str) -> tuple[HistoryRow, ...] | None:
        if not await self._query("SELECT 1 FROM sqlite_schema WHERE name = ?", table):
            return None
        rows = await self._query(f"SELECT {_COLUMNS} FROM {quote(table)} ORDER BY rowid")  # noqa: S608
        return tuple(HistoryRow(*_convert_times(row, _read_time)) for row in rows)

    async def create_history(self, table: str) -> None:
        await self._query(_CREATE_HISTORY.format(quote(table)))

    async def save_history(self, table: str, rows: Sequence[HistoryRow]) -> None:
        def save() -> None:
            with self._transaction():
                for row in rows:
                    self._save_row(table, row)

        await self._in_thread(save)

    def _save_row(self, table: str, row: HistoryRow) -> None:
        values = [getattr(row, name) for name in _COLUMNS.split(", ")]
        row_id = self._connection.last_insert_rowid()  # The migration's next step may use it.
        self._connection.execute(_SAVE_ROW.format(quote(table), _COLUMNS), _convert_times(values, _write_time))
        self._connection.set_last_insert_rowid(row_id)

    async def run_step(
        self, step: StatementGroup, table: str, make_row: Callable[[], HistoryRow], *, observe_locks: bool
    ) -> StepResult:
        result = await self._in_thread(lambda: self._run_step(step, table, make_row))
        return replace(result, lock=Lock("DatabaseWriteLock") if observe_locks else None)

    def _run_step(self, step: StatementGroup, table: str, make_row: Callable[[], HistoryRow]) -> StepResult:
        line = None
        warnings = []
        self._has_settings |= any(statement.match(_CHANGES_CONNECTION) for statement in step.statements)
        try:
            self._connection.pragma("foreign_keys", step.foreign_keys)  # This has no effect inside a transaction.
            with self._transaction() if step.transactional else contextlib.nullcontext():
                # Another connection may have changed the schema. A query reloads it, but `plan_access` does not.
                self._connection.execute("SELECT 1 FROM sqlite_schema LIMIT 1").fetchall()
                orphans = None if step.foreign_keys else OrphanWatch(self._connection)
                self._tracker.begin()
                self._triggers.begin(self._connection, step.statements)
                for index, statement in enumerate(step.statements):
                    line = statement.line
                    if (name := name_read_as_string(self._connection, statement)) is not None:
                        warnings.append(f"Line {line}: {_QUOTED_NAME.format(name[:60])}")
                    with foreign_key_actions(self._connection, step, index):
                        self._run_guarded(statement, name, orphans)
                line = None
                losses = self._tracker.finish(warnings.append)
                losses += unintended(step, self._triggers.finish(self._connection, self._tracker.has_successor))
                refuse_losses(step, losses)
                if orphans is not None:
                    self._refuse_orphans(step, orphans.count_new())
                self._save_row(table, make_row())
        except apsw.Error as error:
            reasons: dict[type, MigrationReason] = {
                apsw.BusyError: MigrationReason.LOCK_TIMEOUT,
                apsw.InterruptError: MigrationReason.STATEMENT_TIMEOUT,
            }
            message = f"{error}. {_NO_EXTENSIONS}" if str(error).startswith(_EXTENSION_ERRORS) else str(error)
            raise StepError(reasons.get(type(error), MigrationReason.FAILED), message, line) from error
        return StepResult(warnings=tuple(warnings), losses=tuple(losses))

    def _run_guarded(self, statement: Statement, quoted_name: str | None, orphans: OrphanWatch | None) -> None:
        sql = self._other_files.redirect(self._connection, statement) if self._other_files else statement.text
        planned = plan_access(self._connection, statement)
        with (
            orphans.around(planned) if orphans else contextlib.nullcontext(),
            self._tracker.around(statement, planned, quoted_name),
        ):
            self._execute(sql)

    def _refuse_orphans(self, step: StatementGroup, added: dict[str, int]) -> None:
        if added:
            self._tracker.undo()
            tables = ", ".join(f"{count} in {name}" for name, count in added.items())
            message = f"rows would violate a foreign key: {tables}"
            raise StepError(MigrationReason.FAILED, message, needs_cascades=bool(step.without_cascades))

    def _execute(self, sql: str) -> None:
        self._deadline = time.monotonic() + (self._timeouts.statement or math.inf)
        try:
            if self._cancelled:
                raise apsw.InterruptError("interrupted")
            with contextlib.suppress(UnicodeDecodeError):  # in a result, which is discarded anyway
                for _ in self._connection.execute(sql, can_cache=False):
                    pass
        finally:
            self._deadline = math.inf

    @contextlib.contextmanager
    def _transaction(self) -> Iterator[None]:
        self._connection.execute("BEGIN IMMEDIATE")
        try:
            yield
            self._connection.execute("COMMIT")
        finally:
            if self._connection.in_transaction:
                self._connection.execute("ROLLBACK")

    async def read_tables(self) -> tuple[Table, ...]:
        def read(connection: apsw.Connection, name: str) -> Table:
            table = Table("", name, ())
            with contextlib.suppress(apsw.SQLError):  # a virtual table whose module is not loaded
                columns = connection.execute("SELECT name FROM pragma_table_info(?)", (name,))
                table = replace(table, columns=tuple(Column(str(column)) for (column,) in columns))
            return table

        names = await self._table_names()
        return await self._with_connection(lambda connection: tuple(read(connection, name) for name in names))

    async def _table_names(self) -> list[str]:
        return [name for (name,) in await self._query(_TABLES) if name not in HISTORY_TABLES.values()]

    async def _tables_with_own_data(self) -> list[str]:
        """Leave out the full-text indexes whose content is in another table."""
        virtual = await self._query("SELECT name, sql FROM sqlite_schema WHERE type = 'table' AND rootpage = 0")
        indexes = {name for name, sql in virtual if _EXTERNAL_CONTENT.search(sql)}
        return [name for name in await self._table_names() if name not in indexes]

    async def query(self, sql: str) -> list[tuple[Any, ...]]:
        return await self._query(sql)

    async def invalid_indexes(self) -> tuple[str, ...]:
        return ()

    async def is_development(self) -> bool:
        with self._translate_errors():
            return self._mark.is_file() and self._mark.read_bytes() == bytes(self._path)

    async def set_development(self, *, marked: bool) -> None:
        with self._translate_errors():
            if marked:
                write_file(self._mark, bytes(self._path))
            else:
                self._mark.unlink(missing_ok=True)

    async def erase(self, other_schemas: Sequence[str]) -> None:
        # Unlike deleting the file, this is safe while other processes have it open.
        await self._query("SELECT count(*) FROM sqlite_schema")  # Reading the schema first preserves WAL mode.
        self._connection.config(apsw.SQLITE_DBCONFIG_RESET_DATABASE, 1)
        try:
            await self._query("VACUUM")
        finally:
            self._connection.config(apsw.SQLITE_DBCONFIG_RESET_DATABASE, 0)

    async def _query(self, sql: str, *arguments: str) -> list[Any]:
        return await self._with_connection(lambda connection: connection.execute(sql, arguments).fetchall())

    async def _with_connection(self, work: Callable[[apsw.Connection], T]) -> T:
        if not self._only_reads:
            return await self._in_thread(lambda: work(self._connection))
        timeout = self._timeouts.lock
        return await self._in_thread(
            lambda: read_snapshot(self._path, lambda snapshot: work(snapshot.connection), timeout=timeout)
        )

    async def _in_thread(self, work: Callable[[], T]) -> T:
        """Run `work` in a thread. On cancellation, interrupt its statement and wait for the rollback."""
        task = asyncio.ensure_future(asyncio.to_thread(work))
        try:
            with self._translate_errors():
                return await asyncio.shield(task)
        except asyncio.CancelledError:
            self._cancelled = True
            await asyncio.gather(task, return_exceptions=True)
            self._cancelled = False
            raise

    @contextlib.contextmanager
    def _translate_errors(self) -> Iterator[None]:
        try:
            yield
        except apsw.BusyError as error:
            raise Unavailable(
                f"Another process has kept {self._path} locked for {self._timeouts.lock:g} s. Try again.",
                reason=MigrationReason.DATABASE_UNAVAILABLE,
            ) from error
        except (apsw.Error, OSError) as error:
            is_denied = isinstance(error, apsw.CantOpenError | PermissionError)
            advice = access_advice(self._path) if is_denied else "Check the path and its permissions."
            raise Refused(
                f"Cannot use the SQLite database {self._path}: {error}. {advice}",
                reason=MigrationReason.DATABASE_REFUSED,
            ) from error


def _try_lock_file(path: Path, held: contextlib.ExitStack) -> bool:
    """Lock the file without waiting. On success, `held` deletes and unlocks it when it closes."""
    with contextlib.ExitStack() as attempt:
        file = attempt.enter_context(open_file(path, "ab"))
        try:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
            if not os.path.samestat(os.fstat(file.fileno()), path.stat()):
                return False  # The previous deploy deleted the file after we had opened it.
        except (BlockingIOError, FileNotFoundError):
            return False
        attempt.callback(path.unlink, missing_ok=True)
        held.push(attempt.pop_all())
        return True


def _convert_times(values: Sequence[Any], convert: Callable[[Any], Any]) -> list[Any]:
    return [convert(value) if index in _TIMES and value is not None else value for index, value in enumerate(values)]


def _read_time(value: float | str) -> str:
    """Prisma's native engine stores epoch milliseconds. Its driver adapters and SQL defaults store text."""
    return value if isinstance(value, str) else datetime.fromtimestamp(value / 1000, UTC).isoformat()


def _write_time(value: str) -> int:
    return round(datetime.fromisoformat(value).timestamp() * 1000)
