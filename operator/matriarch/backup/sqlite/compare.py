"""Compare a live SQLite database with a backup: the schema, and every value of every table."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path

import apsw

from matriarch.backup.sqlite import restore
from matriarch.backup.sqlite.live_copy import copy_database
from matriarch.backup.sqlite.scratch import scratch_database
from matriarch.common.cancellation import StopFlag
from matriarch.common.progress import ProgressTracker
from matriarch.postgres.sql import quote
from matriarch.repository.manifest import OpenedManifest
from matriarch.repository.stores.base import Store
from matriarch.sql.sqlite.database import translate_errors
from matriarch.sql.sqlite.rows import RowSum, exact_values


@dataclass(frozen=True, slots=True)
class _Contents:
    schema: dict[str, str]  # the definition of each object, by type and name
    tables: dict[str, RowSum]


def compare(store: Store, opened: OpenedManifest, path: Path, tracker: ProgressTracker, stop: StopFlag) -> list[str]:
    """Return a description of each difference. The live database is compared as of one moment."""
    with scratch_database() as copy, translate_errors(path):
        copy_database(path, copy, stop)
        live = _read_contents(copy.open(stop), tracker)
    with scratch_database() as copy:
        restore.download(store, opened, copy.file, tracker, stop)
        stored = _read_contents(copy.open(stop), tracker)
    differences = []
    for name in sorted(live.schema.keys() | stored.schema.keys()):
        if name not in live.schema:
            differences.append(f"{name} is only in the backup")
        elif name not in stored.schema:
            differences.append(f"{name} is not in the backup")
        elif live.schema[name] != stored.schema[name]:
            differences.append(f"{name} has another definition")
    for name in sorted(live.tables.keys() & stored.tables.keys()):
        rows = live.tables[name].rows
        stored_rows = stored.tables[name].rows
        if rows != stored_rows:
            differences.append(f"table {name} has {rows} rows, but the backup has {stored_rows}")
        elif live.tables[name] != stored.tables[name]:
            differences.append(f"table {name} has the same number of rows, but other values")
    return differences


def _read_contents(connection: apsw.Connection, tracker: ProgressTracker) -> _Contents:
    objects = list(
        connection.execute("SELECT type, name, sql, rootpage FROM sqlite_schema WHERE name NOT GLOB 'sqlite_*'")
    )
    # Shadow tables are included, because they hold the data of virtual tables.
    names = [name for kind, name, _, root in objects if kind == "table" and root]
    tracker.step("Comparing", tables_total=len(names))
    tables = {}
    for name in names:
        tables[name] = _hash_table(connection, name)
        tracker.tables_done += 1
    return _Contents({f"{kind} {name}": sql for kind, name, sql, _ in objects}, tables)


def _hash_table(connection: apsw.Connection, table: str) -> RowSum:
    columns = [quote(name) for (name,) in connection.execute("SELECT name FROM pragma_table_info(?)", (table,))]
    checksum = RowSum()
    for row in connection.execute(f"SELECT {exact_values(columns)} FROM {quote(table)} NOT INDEXED"):  # noqa: S608
        checksum.add(row)
    return checksum
