"""Copy tables from a restored file into the live SQLite database, while the application writes.

SQLite has one writer, so rows go into staging tables in short transactions. A last transaction renames all of them.
Values never leave SQLite, which keeps their storage classes and any invalid UTF-8.
"""

from __future__ import annotations

import contextlib
import re
import shutil
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import apsw

from matriarch.backup.sqlite.pages.states import StoredState
from matriarch.backup.sqlite.pod_volume import LOCK_TIMEOUT, maintenance_lock
from matriarch.backup.sqlite.restore import find_backup, unpack_checked
from matriarch.common.cancellation import StopFlag
from matriarch.common.errors import Corrupt, Refused
from matriarch.common.progress import ProgressTracker, size
from matriarch.common.reasons import Reason
from matriarch.common.scratch_folder import scratch_folder
from matriarch.decide.restore.table_names import TableName, copy_comment, prefixed_name, resolve_tables
from matriarch.jobs.live_spec import RestoredTable, TablesResult
from matriarch.jobs.spec import TablesTask
from matriarch.postgres.sql import quote
from matriarch.repository.crypto.keys import Kek
from matriarch.repository.inventory import check_before_restore
from matriarch.repository.stores.base import Store
from matriarch.sql.sqlite.database import open_for_writing, translate_errors
from matriarch.sql.sqlite.rows import RowSum, exact_values

# ruff: noqa: S608 - every interpolated name is quoted

STAGING = "_matriarch_restoring_"
BATCH_BYTES = 1 << 20
RESERVE_BYTES = 32 << 20  # of free space, left for the application's writes
_MAX_ROWID = (1 << 63) - 1
_CONTENTLESS_OPTION = re.compile(r"""\bcontent\s*=\s*(''|""|[,)])""", re.IGNORECASE)
_PLAIN_TYPE = re.compile(r"\w*(\(\d+(, ?\d+)?\))?")  # such as TEXT or DECIMAL(10, 2)


@dataclass(frozen=True, slots=True)
class _Layout:
    columns: list[str]  # quoted
    definitions: list[str]
    rowid: str  # a name of the rowid that no column hides
    has_rowid_alias: bool
    strict: bool
    without_rowid: bool


@dataclass(slots=True)
class _Batch(RowSum):
    last_rowid: int = 0


def restore_tables(
    store: Store,
    keys: tuple[Kek, ...],
    path: Path,
    task: TablesTask,
    tracker: ProgressTracker,
    stop: StopFlag,
    state: StoredState | None = None,
) -> TablesResult:
    """Copy tables of a backup or a later state into the database at `path`. Raises MatriarchError, leaving no copy."""
    tracker.step("Checking")
    opened = find_backup(store, task.backup, keys, task.allow_unencrypted, task.manifest_sha256)
    check_before_restore(store, opened.manifest, is_latest=task.backup == "latest")
    with temporary_file(task) as restored:
        unpack_checked(store, opened, restored, tracker, stop, state)
        origin = state.description if state and state.change_sets else opened.body.file
        return TablesResult(origin=origin, tables=copy_tables(restored, path, task, tracker, stop))


@contextlib.contextmanager
def temporary_file(task: TablesTask) -> Iterator[Path]:
    with translate_errors(task.folder), scratch_folder(Path(task.folder)) as folder:
        yield folder / "restored.db"


def copy_tables(
    restored: Path, path: Path, task: TablesTask, tracker: ProgressTracker, stop: StopFlag
) -> tuple[RestoredTable, ...]:
    """Copy the task's tables from the private file `restored`."""
    if not task.into_schema or prefixed_name(task.into_schema, "").lower().startswith(("sqlite_", "_matriarch_")):
        raise Refused("The prefix cannot be empty, sqlite or _matriarch.", reason=Reason.BAD_SPEC)
    with open_for_writing(path) as connection, maintenance_lock(path.resolve(), stop, LOCK_TIMEOUT):
        # Otherwise a rename checks all views, and fails on one whose table was dropped.
        connection.execute("PRAGMA legacy_alter_table = ON")
        connection.execute("ATTACH ? AS backup", (str(restored),))
        _drop_staging_tables(connection)
        try:
            return _TableCopier(connection, path.resolve(), task, tracker, stop).run()
        except BaseException:
            with contextlib.suppress(apsw.Error):  # the next restore drops what is left
                _drop_staging_tables(connection)
            raise


@dataclass(frozen=True, slots=True)
class _TableCopier:
    connection: apsw.Connection
    path: Path
    task: TablesTask
    tracker: ProgressTracker
    stop: StopFlag

    def run(self) -> tuple[RestoredTable, ...]:
        execute = self.connection.execute
        available = execute("SELECT name FROM backup.sqlite_schema WHERE type IN ('table', 'view')").fetchall()
        tables = resolve_tables(self.task.names, [TableName("", str(name)) for (name,) in available])
        copies = {table.name: prefixed_name(self.task.into_schema, table.name) for table in tables}
        layouts = {name: _read_layout(self.connection, name) for name in copies if not self._is_done(copies[name])}
        self.tracker.step("Copying", tables_total=len(layouts))
        rows = {name: self._stage(name, layout) for name, layout in layouts.items()}
        self.stop.check()
        execute("BEGIN IMMEDIATE")
        try:
            for name in layouts:
                execute(f"ALTER TABLE main.{quote(STAGING + name)} RENAME TO {quote(copies[name])}")
            execute("COMMIT")
        finally:
            if self.connection.in_transaction:
                execute("ROLLBACK")
        for name in copies.keys() - rows.keys():
            rows[name] = execute(f"SELECT count(*) FROM main.{quote(copies[name])}").get
        return tuple(RestoredTable(source=quote(name), copy=quote(copies[name]), rows=rows[name]) for name in copies)

    def _is_done(self, copy: str) -> bool:
        """Return whether an earlier attempt of this restore made the copy. Raises Refused if the name is taken."""
        query = "SELECT sql FROM main.sqlite_schema WHERE name = ? COLLATE NOCASE AND type <> 'trigger'"
        sql = self.connection.execute(query, (copy,)).get
        if sql is not None and copy_comment(self.task.restore_id) not in sql:
            raise Refused(
                f"{quote(copy)} exists already and is not replaced. Drop it, or choose another prefix.",
                reason=Reason.TARGET_NOT_EMPTY,
            )
        return sql is not None

    def _stage(self, name: str, layout: _Layout) -> int:
        """Fill and verify a staging table, and return its number of rows."""
        execute = self.connection.execute
        columns = ", ".join(layout.columns)
        source = f"backup.{quote(name)}"
        staging = f"main.{quote(STAGING + name)}"
        expected = execute(f"SELECT count(*) FROM {source} NOT INDEXED").get
        if layout.without_rowid:  # number the rows, in columns without affinity
            numbered = "backup." + quote(f"{STAGING}{self.task.restore_id}_{name}")
            execute(f"CREATE TABLE {numbered} ({columns}); INSERT INTO {numbered} SELECT {columns} FROM {source}")
            source = numbered
        definition = f"/* {copy_comment(self.task.restore_id)} */ {', '.join(layout.definitions)}"
        options = " STRICT" if layout.strict else ""
        execute(f"CREATE TABLE {staging} ({definition}){options}")
        if not layout.has_rowid_alias:
            columns = f"{layout.rowid}, {columns}"
        insert = (
            f"INSERT INTO {staging} ({columns}) SELECT {columns} FROM {source} WHERE {layout.rowid} BETWEEN ? AND ?"
        )
        first = -_MAX_ROWID - 1
        rows = 0
        while first <= _MAX_ROWID and (batch := self._read_batch(source, layout, first)).rows:
            self.stop.check()
            self._check_free_space(batch.size)
            _write_and_yield(self.connection, insert, first, batch.last_rowid)
            if self._read_batch(staging, layout, first) != batch:
                break
            first = batch.last_rowid + 1
            rows += batch.rows
            self.tracker.add(batch.size)
        if rows != expected:
            raise Corrupt(
                f"The copy of {quote(name)} differs from the backup, so no table was restored. Restore to a new file.",
                reason=Reason.VERIFICATION_FAILED,
            )
        self.tracker.tables_done += 1
        return rows

    def _read_batch(self, table: str, layout: _Layout, first: int) -> _Batch:
        values = exact_values(layout.columns)
        batch = _Batch()
        query = f"SELECT {layout.rowid}, {values} FROM {table} WHERE {layout.rowid} >= ? ORDER BY 1"
        with contextlib.closing(self.connection.execute(query, (first,))) as cursor:
            for row in cursor:
                batch.add(row)
                batch.last_rowid = row[0]
                if batch.size >= BATCH_BYTES:
                    break
        return batch

    def _check_free_space(self, needed: int) -> None:
        reusable = self.connection.pragma("freelist_count") * self.connection.pragma("page_size")
        free = shutil.disk_usage(self.path.parent).free
        reserve = 0 if reusable > needed else RESERVE_BYTES
        if free < 2 * needed + reserve:  # once in the journal, and once in the database
            raise Refused(
                f"Only {size(free)} are free beside {self.path}, so no table was restored. Expand the volume.",
                reason=Reason.NO_ROOM,
            )


def _read_layout(connection: apsw.Connection, name: str) -> _Layout:
    def unsupported(cause: str) -> Refused:
        return Refused(f"{quote(name)} {cause}.", reason=Reason.UNSUPPORTED_TABLE)

    query = "SELECT type, wr, strict FROM pragma_table_list(?) WHERE schema = 'backup'"
    kind, without_rowid, strict = connection.execute(query, (name,)).get
    sql = connection.execute("SELECT sql FROM backup.sqlite_schema WHERE type = 'table' AND name = ?", (name,)).get
    if kind == "view":
        raise unsupported("is a view. Restore the tables that it reads")
    if kind == "virtual" and _CONTENTLESS_OPTION.search(sql):
        raise unsupported("is a contentless full-text index, which does not store its text")
    try:
        connection.execute(f"SELECT * FROM backup.{quote(name)} NOT INDEXED LIMIT 1").close()
    except apsw.SQLError as error:
        raise unsupported(f"can be read only by the application ({error}). Restore to a new file") from None
    query = "SELECT name, type, pk FROM pragma_table_xinfo(?, 'backup') WHERE hidden <> 1"
    columns = list(connection.execute(query, (name,)))
    column_names = {column.lower() for column, _, _ in columns}
    rowid = next((alias for alias in ("rowid", "_rowid_", "oid") if alias not in column_names), None)
    if rowid is None:
        raise unsupported("has columns that hide its rowid. Restore to a new file")
    # A primary key needs no index of its own only if it is the rowid.
    query = "SELECT count(*) FROM pragma_index_list(?, 'backup') WHERE origin = 'pk'"
    has_alias = kind != "virtual" and any(pk for *_, pk in columns) and not connection.execute(query, (name,)).get
    definitions: list[str] = []
    for column, declared, is_key in columns:
        column_type = "INTEGER PRIMARY KEY" if is_key and has_alias else _type_sql(declared)
        definitions.append(f"{quote(column)} {column_type}")
    return _Layout(
        columns=[quote(column) for column, _, _ in columns],
        definitions=definitions,
        rowid=rowid,
        has_rowid_alias=has_alias,
        strict=bool(strict),
        without_rowid=bool(without_rowid),
    )


def _type_sql(declared: str) -> str:
    is_plain = _PLAIN_TYPE.fullmatch(declared) and declared.upper() not in apsw.keywords
    return declared if is_plain else quote(declared)


def _write_and_yield(connection: apsw.Connection, sql: str, *bindings: int) -> None:
    """Run one write, then pause for as long. Waiting writers poll for the lock, and would otherwise never get it."""
    started = time.monotonic()
    connection.execute(sql, bindings)
    time.sleep(min(time.monotonic() - started, 1.0))


def _drop_staging_tables(connection: apsw.Connection) -> None:
    query = "SELECT name FROM main.sqlite_schema WHERE type = 'table' AND name GLOB ?"
    for (name,) in list(connection.execute(query, (f"{STAGING}*",))):
        _write_and_yield(connection, f"DROP TABLE main.{quote(name)}")
