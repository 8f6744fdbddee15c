"""Read what the history table of another migration tool records about our files. That table is never written.

Tables are recognised by their columns, because most tools let the user choose the name.
"""

from __future__ import annotations

import re
import zlib
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field
from typing import Any

from matriarch.common.errors import Refused
from matriarch.migrations.drivers.base import Database, Table
from matriarch.migrations.history import HISTORY_TABLES
from matriarch.migrations.source import MigrationFile, MigrationSource
from matriarch.migrations.source.flyway import VERSIONED
from matriarch.migrations.source.names import diesel_version, file_number
from matriarch.postgres.sql import quote

Rows = Sequence[Sequence[Any]]
Files = Sequence[MigrationFile]

_FAILED = "records it as failed or interrupted. Any part of it may have been applied."
_SKIPPED = "does not list it, and that tool would never run it. Check whether the database contains it."
_SHORT_VERSION = re.compile(r"[\d.-]{1,7}|0+")  # such as 3 or 1.2, but not a timestamp


@dataclass(slots=True)
class ForeignHistory:
    tool: str
    table: str
    in_own_schema: bool = True
    applied: set[str] = field(default_factory=set)
    unresolved: dict[str, str] = field(default_factory=dict)  # the migration's name, and why its state is unknown
    changed: list[str] = field(default_factory=list)  # applied with another checksum
    unmatched: list[str] = field(default_factory=list)  # entries without a file
    identified: bool = False  # an entry matched by more than a small number, which any application might use
    error: str | None = None  # why the table could not be read

    @property
    def is_empty(self) -> bool:
        return not (self.applied or self.unresolved or self.unmatched or self.error)

    def record(self, entry: object, file: MigrationFile | None, problem: str | None = None) -> None:
        if file is None:
            self.unmatched.append(f"{entry} (failed)" if problem else str(entry))
            return
        if not _SHORT_VERSION.fullmatch(str(entry)):
            self.identified = True
        if problem is None:
            self.applied.add(file.name)
        else:
            self.applied.discard(file.name)
            self.unresolved[file.name] = f"The {self.tool} history in {self.table} {problem}"

    def describes(self, source: MigrationSource) -> bool:
        """Return whether this is the history of these files, and not that of another application or component."""
        return self.identified or (self.in_own_schema and (self.tool == source.layout or not self.unmatched))


def _version(text: object) -> tuple[int, ...]:
    number = file_number(str(text))
    while len(number) > 1 and number[-1] == 0:  # 1.0 is version 1
        number = number[:-1]
    return number


def _by_version(files: Files) -> dict[tuple[int, ...], MigrationFile]:
    return {_version(file.name): file for file in files if file.kind == "versioned" and file_number(file.name)}


def _read_versions(history: ForeignHistory, rows: Rows, files: Files) -> None:
    """One row for each migration, with its number and, for some tools, whether it succeeded."""
    by_version = _by_version(files)
    if history.tool == "Diesel":
        by_version |= {_version(diesel_version(file.name)): file for file in files}
    for version, *succeeded in rows:
        history.record(version, by_version.get(_version(version)), None if all(succeeded) else _FAILED)


def _read_names(history: ForeignHistory, rows: Rows, files: Files) -> None:
    by_name = {file.name.rpartition(".")[0]: file for file in files} | {file.name: file for file in files}
    for name, *succeeded in rows:
        history.record(name, by_name.get(str(name).removesuffix(".sql")), None if all(succeeded) else _FAILED)


def _read_goose(history: ForeignHistory, rows: Rows, files: Files) -> None:
    """The last row of a version counts, because older releases of goose add a row when they roll back."""
    latest = {version: is_applied for _, version, is_applied in rows}
    _read_versions(history, [(version,) for version, is_applied in latest.items() if version and is_applied], files)


def _read_node_sqlite(history: ForeignHistory, rows: Rows, files: Files) -> None:
    _read_versions(history, [(version,) for version, _up_sql in rows], files)


def _read_counter(history: ForeignHistory, rows: Rows, files: Files) -> None:
    """One row with the current version and, for golang-migrate, the dirty flag."""
    by_version = _by_version(files)
    for version, *dirty in rows:
        history.applied |= {file.name for number, file in by_version.items() if number < _version(version)}
        file = by_version.get(_version(version))
        if version == -1:  # golang-migrate was rolling back the first migration
            file = next(iter(files), None)
        if any(dirty):
            history.record(version, file, "is dirty: this migration, or a rollback to it, did not finish.")
        elif version != -1 and (version or file):
            history.record(version, file)


def _read_version_column(history: ForeignHistory, rows: Rows, files: Files) -> None:
    """dbmate lists the versions, and tern keeps the latest. Other runners use the same tables in either way."""
    if history.tool == "tern" and len(rows) == 1:
        _read_counter(history, rows, files)
        return
    _read_versions(history, [row for row in rows if row[0] != 0 or (0,) in _by_version(files)], files)
    if len(rows) == 1 and history.applied and not any(file.markers == "dbmate" for file in files):
        for number, file in _by_version(files).items():
            if number < _version(rows[0][0]):
                history.record(rows[0][0], file, "has only a later version. Check whether the database contains it.")


def _read_drizzle(history: ForeignHistory, rows: Rows, files: Files) -> None:
    for created_at, checksum in rows:
        unapplied = [file for file in files if file.name not in history.applied]
        # The folder names of Drizzle 1.0 have no milliseconds.
        second = str(created_at).partition(".")[0][:-3]
        same_time = [file for file in unapplied if file.created_at and str(file.created_at)[:-3] == second]
        file = next((file for file in same_time or unapplied if file.matches(checksum)), None)
        if file is None and same_time:
            file = same_time[0]
            if checksum:  # Some of Drizzle's drivers store no hash.
                history.changed.append(file.name)
        history.record(created_at, file)
    # Drizzle before 1.0 runs only what is newer than its latest entry.
    newest = max((file.created_at or 0 for file in files if file.name in history.applied), default=0)
    for file in files:
        if file.name not in history.applied and file.created_at and file.created_at < newest:
            history.record(file.name, file, _SKIPPED)


def _read_flyway(history: ForeignHistory, rows: Rows, files: Files) -> None:
    by_version = _by_version(files)
    by_name = {file.name: file for file in files}
    latest = {
        _version(version) or script: (version, kind, script, checksum, success)
        for _rank, version, kind, script, checksum, success in rows
        if kind != "SCHEMA"
    }
    for version, kind, script, checksum, success in latest.values():
        if kind == "DELETE" or (str(kind).startswith("UNDO") and success):
            continue
        named = by_name.get(str(script).rpartition("/")[2].removesuffix(".sql"))
        if str(kind).endswith("BASELINE") and named is None and success:
            history.applied |= {file.name for number, file in by_version.items() if number <= _version(version)}
            continue
        file = named or by_version.get(_version(version))
        if file is not None and success and file.text and checksum not in (None, flyway_checksum(file.text)):
            if not file.runs_once:
                continue  # Flyway would run it again too.
            history.changed.append(file.name)
        history.record(script if named or file is None else version, file, None if success else _FAILED)
    if not history.applied:
        return
    for file in by_version.values():
        if not VERSIONED.match(file.name) and file.name not in history.applied:
            history.unresolved.setdefault(file.name, f"The Flyway history in {history.table} {_SKIPPED}")


def flyway_checksum(text: str) -> int:
    """Return the signed CRC-32 of the text without its line ends."""
    crc = zlib.crc32(re.sub(r"[\r\n]", "", text.removeprefix("\ufeff")).encode())
    return crc - 2**32 if crc >= 2**31 else crc


@dataclass(frozen=True, slots=True)
class _Format:
    tool: str
    read: Callable[[ForeignHistory, Rows, Files], None]
    columns: str  # selected, and sorted by the first
    other_columns: str = ""  # the table may have only these besides
    name: str = ""  # a pattern, for columns that an application's table might have too

    def fits(self, column_names: set[str]) -> bool:
        required = set(self.columns.split())
        allowed = required.union(self.other_columns.split())
        return required <= column_names <= allowed


_FORMATS = (
    _Format(
        "Flyway",
        _read_flyway,
        columns="installed_rank version type script checksum success",
        other_columns="description installed_by installed_on execution_time version_rank",
    ),
    _Format("goose", _read_goose, columns="id version_id is_applied", other_columns="tstamp"),
    _Format("golang-migrate", _read_counter, columns="version dirty"),
    _Format("Diesel", _read_versions, columns="version", other_columns="run_on", name="diesel"),
    _Format("tern", _read_version_column, columns="version", name="^schema_version$"),
    _Format("dbmate", _read_version_column, columns="version", other_columns="checksum", name="migrat|dbmate"),
    _Format(
        "Drizzle", _read_drizzle, columns="created_at hash", other_columns="id name applied_at", name="migrat|drizzle"
    ),
    _Format("node-pg-migrate", _read_names, columns="name run_on", other_columns="id", name="migrat"),
    _Format("sql-migrate", _read_names, columns="id", other_columns="applied_at", name="^gorp_migrations$"),
    _Format("node-sqlite", _read_node_sqlite, columns="id up", other_columns="name down", name="migrat"),
    _Format(
        "sqlx",
        _read_versions,
        columns="version success",
        other_columns="description installed_on checksum execution_time",
        name="sqlx",
    ),
)


def _find_formats(columns: Iterable[str]) -> list[_Format]:
    column_names = set(columns)
    return [form for form in _FORMATS if form.fits(column_names)]


def history_tool(table_name: str, column_names: Iterable[str]) -> str | None:
    """Return the tool whose history table has this name and these columns, or None."""
    return next((form.tool for form in _find_formats(column_names) if re.search(form.name, table_name.lower())), None)


async def read_foreign_histories(
    database: Database, source: MigrationSource, tables: Sequence[Table], *, only: str | None = None
) -> list[ForeignHistory]:
    """Read the history tables that may concern the database's own schema, or only the named one."""
    histories = []
    for table in tables:
        columns = [column.name for column in table.columns]
        is_own = table.schema == database.schema
        tool = history_tool(table.name, columns)
        if only is not None:
            is_relevant = only == f"{table.schema}.{table.name}" or (
                only == table.name and (is_own or tool == "Drizzle")
            )
            tool = tool or source.layout
        else:  # A URL that selects a schema may mean one tenant of many, each with its own history.
            is_relevant = is_own or database.schema == "public"
        if is_relevant and (form := next((form for form in _find_formats(columns) if form.tool == tool), None)):
            histories.append(await _read_table(database, source, table, form))
    for name in HISTORY_TABLES.values():
        if name != HISTORY_TABLES[source.tool] and only in (None, name) and (rows := await database.read_history(name)):
            histories.append(ForeignHistory("Prisma" if source.tool == "sql" else "Matriarch", name))
            current = [(row.migration_name, row.finished_at) for row in rows if row.rolled_back_at is None]
            _read_names(histories[-1], current, source.files)
    own_tools = {history.tool for history in histories if history.in_own_schema}
    return [history for history in histories if history.in_own_schema or history.tool not in own_tools]


async def _read_table(database: Database, source: MigrationSource, table: Table, form: _Format) -> ForeignHistory:
    history = ForeignHistory(form.tool, table.label, table.schema == database.schema)
    columns = ", ".join(map(quote, form.columns.split()))
    name = quote(*filter(None, (table.schema, table.name)))
    try:
        rows = await database.query(f"SELECT {columns} FROM {name} ORDER BY 1")  # noqa: S608 - quoted names
    except Refused as error:  # Providers keep such tables in schemas of their own.
        history.error = str(error)
    else:
        form.read(history, rows, source.files)
    return history
