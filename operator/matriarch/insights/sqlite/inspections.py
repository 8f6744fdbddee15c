"""Tables about a SQLite database for `matriarch inspect`. They never contain row data."""

from __future__ import annotations

import shutil
from collections.abc import Iterable, Sequence
from dataclasses import replace
from pathlib import Path

import apsw

from matriarch.common.errors import Corrupt, Unavailable
from matriarch.common.files import file_size
from matriarch.insights.sqlite import collectors
from matriarch.insights.sqlite.processes import list_processes
from matriarch.insights.sqlite.reader import Reader
from matriarch.reports.insights import Inspection, Topic, Value
from matriarch.sql.sqlite.integrity import check_integrity, check_length
from matriarch.sql.sqlite.live_file import sidecar_path

MAX_ROWS = 200

_Row = tuple[Value, ...]


def inspect(reader: Reader, topic: Topic) -> Inspection:
    """Return a table about one topic. Raises MatriarchError if the database cannot be read."""
    if topic == "size":
        return _inspect_size(reader)
    if topic == "connections":
        return _inspect_connections(reader)
    if topic == "integrity":
        return _inspect_integrity(reader)
    return reader.read(_inspect_tables if topic == "tables" else _inspect_indexes)


def shows_damage(inspection: Inspection) -> bool:
    """Return whether SQLite's own check failed. Rows that violate a foreign key are no damage to the file."""
    return inspection.topic == "integrity" and any(row[:2] == ("integrity_check", "failed") for row in inspection.rows)


def _inspect_size(reader: Reader) -> Inspection:
    path = reader.path
    pages = reader.read(collectors.read_pages)
    rows = (
        (path.name, "database", pages.total * pages.size),
        (path.name, "free pages", pages.free * pages.size),
        (f"{path.name}-wal", "wal", file_size(sidecar_path(path, "-wal"))),
        (str(path.parent), "free on the volume", shutil.disk_usage(path).free),
    )
    return Inspection("size", ("name", "kind", "sizeBytes"), rows)


def _inspect_connections(reader: Reader) -> Inspection:
    reader.read(collectors.read_pages)
    note = (
        "SQLite has no server. These processes have the file open. Those of other users and containers are not "
        "visible, and none are outside Linux."
    )
    rows = tuple(list_processes(reader.path)[:MAX_ROWS])
    return Inspection("connections", ("pid", "program", "state", "connections"), rows, notes=(note,))


def _sizes(connection: apsw.Connection) -> dict[str, int]:
    return dict(connection.execute("SELECT name, pgsize FROM dbstat WHERE aggregate = TRUE"))


def _inspect_tables(connection: apsw.Connection) -> Inspection:
    sizes = _sizes(connection)
    tables = collectors.read_tables(connection)
    index_bytes = dict.fromkeys(tables, 0)
    for index in collectors.read_indexes(connection):
        index_bytes[index.table] += sizes.get(index.name, 0)
    largest = sorted(tables, key=lambda table: -sizes.get(table, 0))[:MAX_ROWS]
    rows = tuple((t, sizes.get(t), index_bytes[t], collectors.count_rows(connection, t)) for t in largest)
    return Inspection("tables", ("table", "sizeBytes", "indexBytes", "rows"), rows, notes=_omitted(tables, "tables"))


def _inspect_indexes(connection: apsw.Connection) -> Inspection:
    sizes = _sizes(connection)
    indexes = collectors.read_indexes(connection)
    largest = sorted(indexes, key=lambda index: -sizes.get(index.name, 0))[:MAX_ROWS]
    rows: list[_Row] = []
    for index in largest:
        columns = ", ".join(name or "(expression)" for name in index.columns)
        rows.append((index.name, sizes.get(index.name), index.table, columns, index.unique))
    notes = (*_omitted(indexes, "indexes"), "SQLite does not count index use. `insights --queries` shows the plans.")
    return Inspection("indexes", ("index", "sizeBytes", "table", "columns", "unique"), tuple(rows), notes=notes)


def _omitted(items: Sequence[object], what: str) -> tuple[str, ...]:
    return (f"Only the largest {MAX_ROWS} of {len(items)} {what} are shown.",) if len(items) > MAX_ROWS else ()


def _inspect_integrity(reader: Reader) -> Inspection:
    def has_failed(rows: Iterable[_Row]) -> bool:
        return any(row[1] == "failed" for row in rows)

    # The two checks share the time limit.
    rows: list[_Row] = []
    for name, check, share in (
        ("integrity_check", _check_structure, 0.8),
        ("foreign_key_check", _check_foreign_keys, 0.2),
    ):
        try:
            rows += replace(reader, time_limit=reader.time_limit * share).read(check, is_bad=has_failed)
        except (Corrupt, Unavailable) as error:
            rows.append((name, "failed" if isinstance(error, Corrupt) else "skipped", None, str(error)))
    return Inspection("integrity", ("check", "result", "object", "detail"), tuple(rows), not has_failed(rows))


def _check_structure(connection: apsw.Connection) -> list[_Row]:
    check_length(connection, Path(connection.filename))
    result = check_integrity(connection)
    if result.faults:
        return [("integrity_check", "failed", None, fault) for fault in result.faults]
    if not result.incomplete_reason:
        return [("integrity_check", "ok", None, None)]
    return [
        ("integrity_check", "skipped", None, result.incomplete_reason),
        ("quick_check", "ok" if result.pages_checked else "skipped", None, None),
    ]


def _check_foreign_keys(connection: apsw.Connection) -> list[_Row]:
    check = "foreign_key_check"
    violations, unchecked = collectors.read_violations(connection)
    rows: list[_Row] = [
        *((check, "failed", v.table, f"{v.rows} rows refer to missing rows of {v.parent}.") for v in violations),
        *((check, "skipped", table, "A foreign key has no usable parent key.") for table in unchecked),
    ]
    return rows[:MAX_ROWS] or [(check, "ok", None, None)]
