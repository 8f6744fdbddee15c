"""Read the tables of a SQLite copy for the comparison."""
# ruff: noqa: S608 - only quoted names are interpolated

from __future__ import annotations

import contextlib
import re
from collections.abc import Iterator, Sequence
from typing import Any

import apsw

from matriarch.migrations.comparison.constraints import Constraint, parse_expression, unique_index
from matriarch.migrations.comparison.scratch import interruptible
from matriarch.migrations.comparison.state import ColumnState, TableState
from matriarch.migrations.guards.sqlite.lineage import Lineage
from matriarch.migrations.guards.sqlite.tables import fold
from matriarch.migrations.guards.sqlite.tracker import LineageTracker
from matriarch.migrations.guards.sqlite.triggers import trigger_body
from matriarch.migrations.statements import split_clauses, split_statements
from matriarch.postgres.sql import quote

_UNIQUE_INDEXES = """
    SELECT i.name, sql FROM pragma_index_list(?) i LEFT JOIN sqlite_schema s ON s.name = i.name AND type = 'index'
    WHERE "unique" AND origin <> 'pk' ORDER BY 1
"""


class SqliteValueReader:
    """Without a tracker, another program runs the migration, and tables and columns are known by name only."""

    def __init__(self, connection: apsw.Connection, names: Sequence[str], tracker: LineageTracker | None) -> None:
        self._connection = connection
        self._names = names
        self._tracker = tracker

    async def encoding(self) -> str:
        return str(self._connection.pragma("encoding"))

    async def read_states(self) -> list[TableState]:
        lineages = self._tracker.watch(self._names) if self._tracker else {}
        return [self._read_state(name, lineages.get(name)) for name in self._names]

    def _read_state(self, name: str, lineage: Lineage | None) -> TableState:
        ids = {column: number for number, column in lineage.current.columns.items()} if lineage else {}
        columns = tuple(
            ColumnState(column, ids.get(fold(column)), kind.lower(), key > 0)
            for column, kind, key in self._query("SELECT name, type, pk FROM pragma_table_info(?)", name)
        )
        ((page,),) = self._query("SELECT rootpage FROM sqlite_schema WHERE type = 'table' AND name = ?", name)
        triggers = self._query(
            "SELECT name, sql FROM sqlite_schema WHERE type = 'trigger' AND tbl_name = ? COLLATE NOCASE", name
        )
        counters = self._query("SELECT CAST(seq AS INTEGER) FROM sqlite_sequence WHERE name = ?", name)
        reuses_ids = not counters
        if reuses_ids and [column.type for column in columns if column.in_key] == ["integer"]:
            counters = self._query(f"SELECT coalesce(max(_rowid_), 0) FROM {quote(name)}")
        inserted = lineage.current.inserted if lineage else None
        return TableState(
            label=name,
            sql_name=quote(name),
            id=lineage.id if lineage else None,
            columns=columns,
            version=str(lineage.writes) if lineage and page else None,
            inserted=inserted if page else 0,  # A full-text index is updated by deleting and inserting.
            storage=lineage.rebuilds if lineage else page,
            triggers={trigger: trigger_body(sql) for trigger, sql in triggers},
            counter=counters[0][0] if counters else None,
            reuses_ids=reuses_ids,
            quoted_names=lineage.current.quoted_names if lineage else (),
            constraints=tuple(self._read_constraints(name, columns)),
        )

    def _read_constraints(self, table: str, columns: Sequence[ColumnState]) -> Iterator[Constraint]:
        """SQLite does not report the names of constraints, so they are named as PostgreSQL would."""
        names = [name for (name,) in self._query("SELECT name FROM pragma_table_xinfo(?)", table)]
        if key := frozenset(column.name for column in columns if column.in_key):
            yield Constraint("unique", f"{table}_pkey", key)
        yield from self._read_unique_indexes(table, names)
        yield from self._read_foreign_keys(table)
        yield from self._read_checks(table, names)

    def _read_unique_indexes(self, table: str, column_names: list[str]) -> Iterator[Constraint]:
        for index, sql in self._query(_UNIQUE_INDEXES, table):
            parts = self._query("SELECT name, upper(coll) FROM pragma_index_xinfo(?) WHERE key", index)
            key_names = [name for name, _ in parts]  # None for an expression
            definition, *predicate = split_clauses(sql or "", r"\bWHERE\b")
            if all(key_names):
                terms = [f"lower({quote(name)})" if collation == "NOCASE" else quote(name) for name, collation in parts]
                keys = ",".join(terms)
            else:
                _, _, keys = definition.partition("(")
            label = index if sql else "_".join([table, *key_names, "key"])
            yield unique_index(label, keys, "".join(predicate), column_names, "sqlite")

    def _read_foreign_keys(self, table: str) -> Iterator[Constraint]:
        keys: dict[tuple[int, str], list[str]] = {}
        for number, parent, column in self._query('SELECT id, "table", "from" FROM pragma_foreign_key_list(?)', table):
            keys.setdefault((number, parent), []).append(column)
        for (_, parent), columns in keys.items():
            label = "_".join([table, *columns, "fkey"])
            yield Constraint("foreign key", label, frozenset(columns), parent=parent.lower())

    def _read_checks(self, table: str, column_names: list[str]) -> Iterator[Constraint]:
        for (sql,) in self._query("SELECT sql FROM sqlite_schema WHERE name = ? AND sql LIKE '%check%'", table):
            code = next(split_statements(sql, "sqlite")).code
            _, *checks = re.split(r"(?i)\bCHECK ?\(", code)
            for check in checks:
                expression = split_clauses(check, ";")[0]
                used, _ = parse_expression(expression, column_names, "sqlite")
                yield Constraint("check", "_".join([table, *sorted(used), "check"]), used)

    def _query(self, sql: str, *arguments: str) -> list[Any]:
        with contextlib.suppress(apsw.SQLError):  # no sqlite_sequence, no rowid, or a module that is not loaded
            return self._connection.execute(sql, arguments).fetchall()
        return []

    async def highest_id(self, table: TableState) -> int:
        return 0  # SQLite skips the IDs that are in use.

    async def export(self, table: TableState, scratch: apsw.Connection, into: str) -> bool:
        values = ", ".join(
            f"CASE typeof({name}) WHEN 'real' THEN quote({name}) WHEN 'integer' THEN {name} || '' ELSE {name} END"
            for name in (quote(column.name) for column in table.columns)
        )
        insert = f"INSERT INTO main.{into} SELECT {values} FROM copy.{table.sql_name} NOT INDEXED"
        scratch.execute("ATTACH ? AS copy", (self._connection.filename,))
        try:
            await interruptible(scratch, lambda: scratch.execute(insert))
        except apsw.SQLError:
            return False
        finally:
            scratch.execute("DETACH copy")
        return True
