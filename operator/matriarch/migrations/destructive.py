"""Warn of statements that destroy existing data, before the deploy starts. Pure.

This reads the text, so it stops only a file that could not be rolled back. `guards/` observes the real effects.

The search starts from the tables and columns that the database has now, and follows them through renames and SQLite's
table rebuilds. Objects that the pending migrations create themselves hold no existing data, and may be dropped freely.
"""
# ruff: noqa: S608 - the SQL in this file is patterns, and is never executed

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import takewhile

from matriarch.migrations.drivers.base import Table
from matriarch.migrations.guards.losses import Loss
from matriarch.migrations.source import Engine
from matriarch.migrations.statements import IDENTIFIER, QUALIFIED, Statement, parse_name, split_clauses
from matriarch.migrations.steps import block_code

_NAMES = rf"(?:ONLY )?{QUALIFIED}(?: ?, ?(?:ONLY )?{QUALIFIED})*"
ALTER_TABLE = rf"ALTER TABLE (?:IF EXISTS )?(?:ONLY )?({QUALIFIED}) ?(.*)"
DROP_COLUMN = rf"(?i)(?:^|, ?)DROP (?!CONSTRAINT\b)(?:COLUMN )?(?:IF EXISTS )?({IDENTIFIER})"
COPY_ROWS = rf"INSERT (?:OR \w+ )?INTO ({QUALIFIED}) ?(\(.*?\))? ?SELECT (.*?) FROM ({QUALIFIED})"
# Where a statement can begin inside a DO block or a WITH clause.
_INNER = re.compile(r"(?:^|\b(?:BEGIN|THEN|ELSE|LOOP) |[()] ?)(?=(?:DROP|ALTER|TRUNCATE|DELETE) )", re.IGNORECASE)


@dataclass(frozen=True, slots=True)
class Suspicion:
    rule: str
    message: str
    losses: Sequence[Loss] = ()  # empty if the text does not show them


@dataclass(slots=True)
class _Tracked:
    """A table with existing data, under its current name."""

    label: str
    schema: str
    name: str
    columns: set[str]


class ExistingData:
    """The tables and columns that hold existing data. Pass every pending statement to `apply`, in order."""

    def __init__(self, tables: Sequence[Table], engine: Engine) -> None:
        fold = str.lower if engine == "sqlite" else str
        self._engine = engine
        self._tables = [_Tracked(t.label, t.schema, fold(t.name), {fold(c.name) for c in t.columns}) for t in tables]
        self._new_types: set[str] = set()

    def contains(self, name: str) -> bool:
        """Return whether a table name, as written in SQL, refers to a table with existing data."""
        return bool(self._find(name))

    def apply(self, statement: Statement, file: Sequence[Statement]) -> Iterator[Suspicion]:
        """Yield what the statement appears to destroy. `file` is its whole migration."""
        if not statement.match(r"(DO|WITH)\b"):
            yield from self._apply(statement, file, certain=True)
            return
        for code in block_code(statement).split(";") if statement.match("DO") else [statement.code]:
            for start in _INNER.finditer(code):
                yield from self._apply(Statement(statement.line, "", code[start.end() :]), file, certain=False)

    def _apply(self, statement: Statement, file: Sequence[Statement], *, certain: bool) -> Iterator[Suspicion]:
        """`certain` is False for a statement that may be skipped by a condition."""
        if found := statement.match(rf"DROP TABLE (?:IF EXISTS )?({_NAMES})"):
            for table in self._find(found[1]):
                yield from self._drop_table(table, statement, file, certain=certain)
        elif found := statement.match(ALTER_TABLE):
            for table in self._find(found[1]):
                yield from self._alter_table(table, found[2], certain=certain)
        elif found := statement.match(rf"TRUNCATE (?:TABLE )?({_NAMES})"):
            for table in self._find(found[1]):
                yield Suspicion("truncate", f"Deletes all rows of {table.label}.", [Loss("Rows", table.label)])
        elif found := statement.match(rf"DELETE FROM (?:ONLY )?({QUALIFIED})(.*)"):
            if len(split_clauses(found[2], r"\bWHERE\b")) == 1:
                for table in self._find(found[1]):
                    yield Suspicion(
                        "delete-without-where", f"Deletes all rows of {table.label}.", [Loss("Rows", table.label)]
                    )
        elif found := statement.match(rf"DROP SCHEMA (?:IF EXISTS )?({_NAMES}) CASCADE"):
            for schema in sorted({table.schema for table in self._tables} & set(self._parse(found[1]))):
                tables = [Loss("Table", table.label) for table in self._tables if table.schema == schema]
                yield Suspicion("drop-schema", f"Drops schema {schema} with its tables.", tables)
        elif found := statement.match(rf"CREATE (?:TYPE|DOMAIN) ({QUALIFIED})"):
            self._new_types.add(self._parse(found[1])[-1])
        elif found := statement.match(rf"DROP (?:TYPE|DOMAIN|EXTENSION) (?:IF EXISTS )?({_NAMES}) CASCADE"):
            if self._tables and not {self._parse(name)[-1] for name in found[1].split(",")} <= self._new_types:
                yield Suspicion(
                    "drop-cascade",
                    f"Drops every column that depends on {found[1]}.",
                    [Loss("Table", self._parse(found[1])[-1])],
                )
        elif self._tables and statement.match(r"DROP (DATABASE|OWNED)\b"):
            yield Suspicion("drop-database", "Drops a database, or everything that a role owns.")

    def _drop_table(
        self, table: _Tracked, statement: Statement, file: Sequence[Statement], *, certain: bool
    ) -> Iterator[Suspicion]:
        copy = self._find_rebuild(table, statement, file) if self._engine == "sqlite" else None
        if copy is None:
            yield Suspicion("drop-table", f"Drops table {table.label}.", [Loss("Table", table.label)])
            if certain:
                self._tables.remove(table)
            return
        everything = re.search(r"(^|[,.] ?)\*", copy[3])
        selected = set(table.columns if everything else self._parse(copy[3]))
        for column in sorted(table.columns - selected):
            yield Suspicion(
                "drop-column", f"Rebuilds {table.label} without column {column}.", [Loss("Column", table.label, column)]
            )
        table.name = self._parse(copy[1])[-1]
        added = selected - table.columns  # by an earlier pending migration
        table.columns = set(self._parse(copy[2])) - added if copy[2] else table.columns & selected

    def _find_rebuild(self, table: _Tracked, drop: Statement, file: Sequence[Statement]) -> re.Match[str] | None:
        """Return the INSERT … SELECT that copied the table into its replacement, if the file rebuilds the table."""
        renames = [
            {self._parse(found[1])[-1], self._parse(found[2])[-1]}
            for statement in file
            if (found := statement.match(rf"ALTER TABLE ({QUALIFIED}) RENAME TO ({IDENTIFIER})"))
        ]
        for statement in reversed(list(takewhile(lambda earlier: earlier is not drop, file))):
            dropped = statement.match(rf"DROP TABLE (?:IF EXISTS )?({QUALIFIED})")
            if dropped and self._parse(dropped[1])[-1] == table.name:
                return None  # Any earlier copy belongs to an earlier rebuild.
            copy = statement.match(COPY_ROWS)
            if copy and self._parse(copy[4])[-1] == table.name and {table.name, self._parse(copy[1])[-1]} in renames:
                return copy
        return None

    def _alter_table(self, table: _Tracked, actions: str, *, certain: bool) -> Iterator[Suspicion]:
        if found := re.match(rf"RENAME TO ({IDENTIFIER})", actions, re.IGNORECASE):
            if not certain:
                self._tables.append(_Tracked(table.label, table.schema, table.name, table.columns))
            table.name = self._parse(found[1])[0]
        elif found := re.match(rf"SET SCHEMA ({IDENTIFIER})", actions, re.IGNORECASE):
            table.schema = self._parse(found[1])[0]
        elif found := re.match(rf"RENAME (?:COLUMN )?({IDENTIFIER}) TO ({IDENTIFIER})", actions, re.IGNORECASE):
            old = self._parse(found[1])[0]
            if old in table.columns:
                table.columns -= {old} if certain else set()
                table.columns.add(self._parse(found[2])[0])
        for found in re.finditer(DROP_COLUMN, actions):
            if (column := self._parse(found[1])[0]) in table.columns:
                yield Suspicion(
                    "drop-column", f"Drops column {column} of {table.label}.", [Loss("Column", table.label, column)]
                )
                table.columns -= {column} if certain else set()

    def _find(self, names: str) -> list[_Tracked]:
        """Return the tables for a list of names. A name without a schema matches in every schema."""
        parsed = [self._parse(name) for name in re.findall(QUALIFIED, names)]
        return [
            table
            for table in self._tables
            if any(
                name[-1] == table.name and (not table.schema or name[-2:-1] in ((), (table.schema,))) for name in parsed
            )
        ]

    def _parse(self, text: str) -> tuple[str, ...]:
        return parse_name(text, self._engine)
