"""What SQLite's planner reports about a statement, and the indexes that the advisor tries."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import NamedTuple

import apsw
import apsw.ext

from matriarch.postgres.sql import quote


class IndexColumn(NamedTuple):
    name: str
    descending: bool = False

    @property
    def sql(self) -> str:
        return quote(self.name) + " DESC" * self.descending


class Candidate(NamedTuple):
    table: str
    columns: tuple[IndexColumn, ...]

    @classmethod
    def on(cls, table: str, names: Iterable[str]) -> Candidate:
        return cls(table, tuple(map(IndexColumn, names)))

    def __str__(self) -> str:
        return f"{self.table}({', '.join(column.name for column in self.columns)})"

    def create_sql(self, name: str) -> str:
        column_list = ", ".join(column.sql for column in self.columns)
        return f"CREATE INDEX {quote(name)} ON {quote(self.table)} ({column_list});"


def open_private(filename: str) -> apsw.Connection:
    """Open a database on which an application's statements can be tried without its collations."""
    copy = apsw.Connection(filename, statementcachesize=0)  # A cached EXPLAIN would ignore a new index.
    copy.limit(apsw.SQLITE_LIMIT_ATTACHED, 0)
    copy.collation_needed(lambda connection, name: connection.create_collation(name, lambda a, b: (a > b) - (a < b)))
    return copy


def read_plan(copy: apsw.Connection, statement: str) -> tuple[str, ...]:
    def details(node: apsw.ext.QueryPlan | None) -> Iterator[str]:
        for child in (node and node.sub) or ():
            yield child.detail
            yield from details(child)

    return tuple(details(apsw.ext.query_info(copy, statement, explain_query_plan=True).query_plan))


def read_columns(copy: apsw.Connection, statement: str) -> dict[str, dict[str, bool]]:
    """Return each table that the statement reads, its columns that are read, and whether that is through a view."""
    read: dict[str, dict[str, bool]] = {}
    for action in apsw.ext.query_info(copy, statement, actions=True).actions or ():
        if action.action == apsw.SQLITE_READ and action.table_name and _is_table(copy, action.table_name):
            columns = read.setdefault(action.table_name, {})
            if action.column_name:
                columns[action.column_name] = bool(action.trigger_or_view)
    return read


def _is_table(copy: apsw.Connection, name: str) -> bool:
    return bool(copy.execute("SELECT rootpage FROM sqlite_schema WHERE name = ? AND type = 'table'", (name,)).get)
