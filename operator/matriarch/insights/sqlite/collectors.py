# ruff: noqa: S608 - names are quoted
"""Gather facts about a SQLite database."""

from __future__ import annotations

import contextlib
from collections import defaultdict
from dataclasses import dataclass

import apsw

from matriarch.postgres.sql import quote

MAX_COUNTED_ROWS = 100_000


@dataclass(frozen=True, slots=True)
class Pages:
    size: int
    total: int
    free: int


@dataclass(frozen=True, slots=True)
class Index:
    name: str
    table: str
    columns: tuple[str | None, ...]  # None is an expression
    unique: bool
    partial: bool


@dataclass(frozen=True, slots=True)
class ForeignKey:
    table: str
    columns: tuple[str, ...]
    parent: str


@dataclass(frozen=True, slots=True)
class Violation:
    table: str
    parent: str
    rows: int


@dataclass(frozen=True, slots=True)
class Schema:
    """What the planner knows about a database."""

    statements: tuple[str, ...]
    statistics: tuple[tuple[str, str | None, str], ...]


def read_pages(connection: apsw.Connection) -> Pages:
    return Pages(*(connection.pragma(name) for name in ("page_size", "page_count", "freelist_count")))


def read_tables(connection: apsw.Connection) -> list[str]:
    """Return the tables that store rows, without SQLite's own."""
    query = "SELECT name FROM sqlite_schema WHERE type = 'table' AND rootpage AND name NOT GLOB 'sqlite_*' ORDER BY 1"
    return [name for (name,) in connection.execute(query)]


def read_names(connection: apsw.Connection) -> set[str]:
    """Return the names that a new index cannot have, in lower case."""
    return {name.lower() for (name,) in connection.execute("SELECT name FROM sqlite_schema")}


def read_indexes(connection: apsw.Connection) -> list[Index]:
    return [
        Index(str(name), table, _index_columns(connection, str(name)), bool(unique), bool(partial))
        for table in read_tables(connection)
        for _, name, unique, _, partial in connection.execute(f"PRAGMA index_list({quote(table)})").fetchall()
    ]


def _index_columns(connection: apsw.Connection, index: str) -> tuple[str | None, ...]:
    return tuple(name for _, _, name in connection.execute(f"PRAGMA index_info({quote(index)})"))


def read_unindexed_foreign_keys(connection: apsw.Connection) -> list[ForeignKey]:
    """Return the foreign keys for which no index, and no primary key, starts with one of their columns."""
    leading: dict[str, set[str | None]] = defaultdict(set)
    for index in read_indexes(connection):
        if not index.partial:
            leading[index.table].add(index.columns[0])
    unindexed = []
    for table in read_tables(connection):
        keys: dict[tuple[int, str], list[str]] = defaultdict(list)
        for number, _, parent, column, *_ in connection.execute(f"PRAGMA foreign_key_list({quote(table)})"):
            keys[number, parent].append(column)
        if keys:
            leading[table] |= {
                row[1] for row in connection.execute(f"PRAGMA table_info({quote(table)})") if row[5] == 1
            }
        unindexed += [
            ForeignKey(table, tuple(columns), parent)
            for (_, parent), columns in keys.items()
            if leading[table].isdisjoint(columns)
        ]
    return unindexed


def read_violations(connection: apsw.Connection) -> tuple[list[Violation], list[str]]:
    """Return the violated foreign keys, and the tables that cannot be checked, such as for a missing parent key."""
    violations = []
    unchecked = []
    for table in read_tables(connection):
        counts: dict[str, int] = defaultdict(int)
        try:
            for _, _, parent, _ in connection.execute(f"PRAGMA foreign_key_check({quote(table)})"):
                counts[parent] += 1
        except apsw.SQLError:
            unchecked.append(table)
        violations += [Violation(table, parent, rows) for parent, rows in counts.items()]
    return violations, unchecked


def count_rows(connection: apsw.Connection, table: str, limit: int = -1) -> int | None:
    """Count up to `limit` rows. Return None if the table needs one of the application's collations."""
    source = quote(table) if limit < 0 else f"(SELECT 1 FROM {quote(table)} LIMIT {limit})"
    with contextlib.suppress(apsw.SQLError):
        return int(connection.execute(f"SELECT count(*) FROM {source}").get)
    return None


def read_schema(connection: apsw.Connection) -> Schema:
    statements = connection.execute(
        "SELECT sql FROM sqlite_schema WHERE type <> 'trigger' AND name NOT GLOB 'sqlite_*' ORDER BY type = 'index'"
    ).fetchall()
    analyzed = connection.table_exists("main", "sqlite_stat1")
    statistics = connection.execute("SELECT tbl, idx, stat FROM sqlite_stat1") if analyzed else ()
    return Schema(tuple(str(sql) for (sql,) in statements), tuple(statistics))
