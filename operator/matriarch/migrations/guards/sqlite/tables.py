"""Read single tables of a SQLite database. Functions raise apsw.Error."""
# ruff: noqa: S608 - only quoted names are interpolated

from __future__ import annotations

import contextlib
import json
from collections.abc import Iterable

import apsw

from matriarch.postgres.sql import quote

_EXISTING = """
    SELECT schema, name FROM (
        SELECT 'main' AS schema, type, name FROM sqlite_schema
        UNION ALL SELECT 'temp', type, name FROM sqlite_temp_schema
    ) WHERE type = 'table' AND name COLLATE NOCASE IN (SELECT value FROM json_each(?))
"""
_LOWER = str.maketrans("ABCDEFGHIJKLMNOPQRSTUVWXYZ", "abcdefghijklmnopqrstuvwxyz")

Location = tuple[str, str]  # the schema and the name of a table


def fold(name: object) -> str:
    """SQLite ignores the case of ASCII letters only."""
    return str(name).translate(_LOWER)


def find_tables(connection: apsw.Connection, names: Iterable[str]) -> set[Location]:
    """Return the main and temporary tables that have one of these names."""
    return {(str(schema), fold(name)) for schema, name in connection.execute(_EXISTING, (json.dumps(list(names)),))}


def read_spelling(connection: apsw.Connection, name: str) -> str | None:
    """Return a table's name as it was created."""
    query = "SELECT name FROM sqlite_schema WHERE type = 'table' AND name = ? COLLATE NOCASE"
    spelling: str | None = connection.execute(query, (name,)).get
    return spelling


def read_columns(connection: apsw.Connection, location: Location) -> list[str]:
    with contextlib.suppress(apsw.SQLError):  # a virtual table whose module is not loaded
        return [str(name) for (name,) in connection.execute("SELECT name FROM pragma_table_info(?2, ?1)", location)]
    return []


def count_rows(connection: apsw.Connection, location: Location) -> int:
    return int(connection.execute(f"SELECT count(*) FROM {quote(*location)}").get)


def has_rows(connection: apsw.Connection, location: Location, *, more_than: int = 0) -> bool:
    with contextlib.suppress(apsw.SQLError):
        return bool(connection.execute(f"SELECT 1 FROM {quote(*location)} LIMIT {more_than}, 1").get)
    return True


def has_values(connection: apsw.Connection, location: Location, column: str) -> bool:
    return bool(connection.execute(f"SELECT 1 FROM {quote(*location)} WHERE {quote(column)} <> '' LIMIT 1").get)


def read_sample(connection: apsw.Connection, location: Location, column: str) -> list[apsw.SQLiteValues]:
    query = f"SELECT substr(CAST({quote(column)} AS BLOB), 1, 100) FROM {quote(*location)} NOT INDEXED LIMIT 100"
    return connection.execute(query).fetchall()


class AlteredTable:
    """A table as it was before an ALTER TABLE. Its row in the schema table survives a rename."""

    def __init__(self, connection: apsw.Connection, location: Location) -> None:
        self.location = location
        self.columns = read_columns(connection, location)
        self._connection = connection
        self._catalog = quote(location[0], "sqlite_master")
        query = f"SELECT rowid FROM {self._catalog} WHERE type = 'table' AND name = ? COLLATE NOCASE"
        self._row = connection.execute(query, location[1:]).get

    def read_new_location(self) -> Location:
        name = self._connection.execute(f"SELECT name FROM {self._catalog} WHERE rowid = ?", (self._row,)).get
        return self.location[0], fold(name)
