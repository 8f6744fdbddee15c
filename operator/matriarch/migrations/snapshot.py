"""Record a database's tables, columns and row counts, and find what was lost between two such snapshots."""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import dataclass, replace
from typing import Literal

from matriarch.migrations.drivers.base import Column, Database, Table
from matriarch.migrations.source import MigrationFile
from matriarch.migrations.statements import IDENTIFIER, QUALIFIED, split_statements

_RENAME = rf"ALTER TABLE ({QUALIFIED}) RENAME (?:(?:COLUMN )?({IDENTIFIER}) )?TO ({IDENTIFIER})"


@dataclass(frozen=True, slots=True)
class Snapshot:
    tables: tuple[Table, ...]


@dataclass(frozen=True, slots=True)
class Loss:
    kind: Literal["Table", "Column", "Rows"]
    table: str
    column: str | None = None
    rows: int | None = None  # the rows that were lost or had the column; None if they could not be counted

    def describe(self) -> str:
        rows = "an unknown number of rows" if self.rows is None else f"{self.rows} row{'' if self.rows == 1 else 's'}"
        if self.kind == "Rows":
            return f"{rows} of {self.table}"
        return f"table {self.table} ({rows})" if self.kind == "Table" else f"column {self.table}.{self.column} ({rows})"


async def snapshot(database: Database) -> Snapshot:
    """Take a snapshot. This scans every table, so it is meant for a copy and not for production."""
    return Snapshot(await database.read_tables(count_rows=True))


def losses(before: Snapshot, after: Snapshot) -> tuple[Loss, ...]:
    """Return the tables, columns and rows that have disappeared. Pure.

    PostgreSQL's identifiers show renames, and a column that was dropped and added again. SQLite has none: use
    `follow_renames` on the first snapshot, or a renamed table or column counts as lost.
    """
    by_id = {table.id: table for table in after.tables if table.id is not None}
    by_label = {table.label: table for table in after.tables}
    found: list[Loss] = []
    for old in before.tables:
        new = by_id.get(old.id or 0) or by_label.get(old.label)
        if new is not None:
            found += _table_losses(old, new)
        else:
            found.append(Loss("Table", old.label, rows=old.rows))
    return tuple(found)


def follow_renames(before: Snapshot, file: MigrationFile) -> Snapshot:
    """Give the tables and columns of a SQLite snapshot the names that they have after the migration. Pure."""
    tables = list(before.tables)
    current = {table.name.lower(): index for index, table in enumerate(tables)}
    for statement in split_statements(file.sql, "sqlite"):
        if found := statement.match(rf"DROP TABLE (?:IF EXISTS )?({QUALIFIED})"):
            # A dropped table is compared under its first name, because a rebuild may have taken that over.
            if (index := current.pop(_unquote(found[1]).lower(), None)) is not None:
                tables[index] = replace(tables[index], name=before.tables[index].name)
        elif (found := statement.match(_RENAME)) and (name := _unquote(found[1]).lower()) in current:
            index, new = current[name], _unquote(found[3])
            if found[2] is None:
                current[new.lower()] = current.pop(name)
                tables[index] = replace(tables[index], name=new)
            else:
                old = _unquote(found[2]).lower()
                columns = tuple(Column(new) if c.name.lower() == old else c for c in tables[index].columns)
                tables[index] = replace(tables[index], columns=columns)
    return Snapshot(tuple(tables))


def _unquote(name: str) -> str:
    last: str = re.findall(IDENTIFIER, name)[-1]
    return last[1:-1].replace('""', '"') if last[0] in '"`[' else last


def _table_losses(old: Table, new: Table) -> Iterator[Loss]:
    same_ids = old.id is not None and old.id == new.id
    remaining = {column.id if same_ids else column.name for column in new.columns}
    for column in old.columns:
        if (column.id if same_ids else column.name) not in remaining:
            yield Loss("Column", old.label, column.name, old.rows)
    if old.rows is not None and new.rows is not None and new.rows < old.rows:
        yield Loss("Rows", old.label, rows=old.rows - new.rows)
