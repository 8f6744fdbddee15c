"""Sample and search the text of a SQLite copy."""

from __future__ import annotations

from collections.abc import Iterator

import apsw

from matriarch.common.progress import ProgressTracker
from matriarch.copies.verification.search import Rows, Sample, Search
from matriarch.copies.verification.tables import TextColumn, TextTable, sample_size
from matriarch.postgres.sql import quote
from matriarch.sql.sqlite.database import table_names

# Any column can hold text. It is read as bytes, because SQLite does not validate its encoding.
_AS_BYTES = "CASE WHEN typeof({column}) IN ('text', 'blob') THEN CAST(substr({column}, 1, {length}) AS BLOB) END"
_VIRTUAL_TABLES = "SELECT name FROM sqlite_schema WHERE type = 'table' AND NOT rootpage"
_STORED_COLUMNS = "SELECT name FROM pragma_table_xinfo(?) WHERE hidden IN (0, 3)"
_FOREIGN_KEYS = """
    SELECT k."from", s.name
    FROM pragma_foreign_key_list(?) k JOIN sqlite_schema s ON s.name = k."table" COLLATE NOCASE
"""
_BATCH_LENGTH = 16_384


def take_sample(connection: apsw.Connection, tracker: ProgressTracker, size: int | None = None) -> Sample:
    tables = list(_read_text_tables(connection, tracker))
    sample = Sample(tables, size or sample_size(tables))
    tracker.step("Sampling", tables_total=len(tables))
    for table in tables:
        if table.sampled_columns:
            ((row_count, *counts),) = connection.execute(table.count_sql())
            batches = _read(connection, table.sample_sql(counts, sample.size))
            sample.add(table, row_count, [row for batch in batches for row in batch])
        tracker.tables_done += 1
    return sample


def search_tables(connection: apsw.Connection, tracker: ProgressTracker, search: Search) -> None:
    tables = list(search.after.tables.values()) if search.is_needed else []
    tracker.step("Searching", tables_total=len(tables))
    for table in tables:
        for batch in _read(connection, table.search_sql()):
            search.scan(table, batch)
        tracker.tables_done += 1


def _read_text_tables(connection: apsw.Connection, tracker: ProgressTracker) -> Iterator[TextTable]:
    virtual = [name for (name,) in connection.execute(_VIRTUAL_TABLES)]
    for name in (*table_names(connection), *virtual):
        try:
            table = _describe(connection, name, is_virtual=name in virtual)
            connection.execute(f"{table.search_sql()} LIMIT 1").fetchall()
        except apsw.SQLError:
            warning = f"{name} was not searched for replaced values, because only the application can read it."
            if warning not in tracker.warnings:
                tracker.warnings.append(warning)
        else:
            yield table


def _describe(connection: apsw.Connection, name: str, *, is_virtual: bool) -> TextTable:
    parents = dict(connection.execute(_FOREIGN_KEYS, (name,)))
    columns = tuple(
        TextColumn(column, _AS_BYTES, is_sampled=not is_virtual and column not in parents)
        for (column,) in connection.execute(_STORED_COLUMNS, (name,))
    )
    return TextTable(
        label=name,
        name=name.lower(),
        rows=f"main.{quote(name)} NOT INDEXED",
        columns=columns,
        parents=frozenset(parents.values()) - {name},
    )


def _read(connection: apsw.Connection, query: str) -> Iterator[Rows]:
    encoding = connection.pragma("encoding")
    batch = []
    length = 0
    for row in connection.execute(query):
        fields = [field.decode(encoding, "replace") if field else "" for field in row]
        batch.append(fields)
        length += len(fields) + sum(map(len, fields))
        if length >= _BATCH_LENGTH:
            yield batch
            batch = []
            length = 0
    yield batch
