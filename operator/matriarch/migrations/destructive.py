"""Warn of statements that destroy existing data, before the deploy starts. Pure.

This reads the text, so it stops only a file that could not be rolled back. `guards/` observes the real effects.

The search starts from the tables and columns that the database has now, and follows them through renames and SQLite's
table rebuilds. Objects that the pending migrations create themselves hold no existing data, and may be dropped freely.
"""
# ruff: noqa: S608 - the SQL in this file is patterns, and is never executed

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from itertools import takewhile

from matriarch.migrations.drivers.base import Table
from matriarch.migrations.guards.losses import Loss
from matriarch.migrations.source import Engine
from matriarch.migrations.statements import IDENTIFIER, QUALIFIED, Statement, parse_name, split_clauses
from matriarch.migrations.steps import block_code

_NAMES = rf"(?:ONLY )?{QUALIFIED}(?: ?, ?(?:ONLY )?{QUALIFIED})*"
ALTER_TABLE = rf"ALTER TABLE (?:IF EXISTS )?(?:ONLY )?(?P<table>{QUALIFIED}) ?(?P<actions>.*)"
DROP_COLUMN = rf"(?i)(?:^|, ?)DROP (?!CONSTRAINT\b)(?:COLUMN )?(?:IF EXISTS )?(?P<column>{IDENTIFIER})"
_INSERT_SELECT = rf"INSERT (?:OR \w+ )?INTO (?P<target>{QUALIFIED}) ?(?P<columns>\(.*?\))? ?SELECT (?P<query>.*)"
_DROP_TABLES = rf"DROP TABLE (?:IF EXISTS )?(?P<tables>{_NAMES})"
_DROP_TABLE = rf"DROP TABLE (?:IF EXISTS )?(?P<table>{QUALIFIED})"
_RENAME_TABLE = rf"ALTER TABLE (?P<old>{QUALIFIED}) RENAME TO (?P<new>{IDENTIFIER})"
_TRUNCATE = rf"TRUNCATE (?:TABLE )?(?P<tables>{_NAMES})"
_DELETE = rf"DELETE FROM (?:ONLY )?(?P<table>{QUALIFIED})(?P<clauses>.*)"
_DROP_SCHEMAS = rf"DROP SCHEMA (?:IF EXISTS )?(?P<schemas>{_NAMES}) CASCADE"
_CREATE_TYPE = rf"CREATE (?:TYPE|DOMAIN) (?P<type>{QUALIFIED})"
_DROP_TYPES = rf"DROP (?:TYPE|DOMAIN|EXTENSION) (?:IF EXISTS )?(?P<types>{_NAMES}) CASCADE"
_DROP_EVERYTHING = r"DROP (DATABASE|OWNED)\b"

# The actions of ALTER TABLE that change a name.
_RENAME_TO = re.compile(rf"RENAME TO (?P<new>{IDENTIFIER})", re.IGNORECASE)
_SET_SCHEMA = re.compile(rf"SET SCHEMA (?P<schema>{IDENTIFIER})", re.IGNORECASE)
_RENAME_COLUMN = re.compile(rf"RENAME (?:COLUMN )?(?P<old>{IDENTIFIER}) TO (?P<new>{IDENTIFIER})", re.IGNORECASE)

_ALL_COLUMNS = re.compile(r"(^|[,.] ?)\*")
# Where a statement can begin inside a DO block or a WITH clause.
_INNER = re.compile(r"(?:^|\b(?:BEGIN|THEN|ELSE|LOOP) |[()] ?)(?=(?:DROP|ALTER|TRUNCATE|DELETE) )", re.IGNORECASE)


@dataclass(frozen=True, slots=True)
class Suspicion:
    rule: str
    message: str
    losses: Sequence[Loss] = ()  # empty if the text does not show them


@dataclass(frozen=True, slots=True)
class RowCopy:
    """The parts of an INSERT … SELECT, as they are written."""

    target: str
    columns: str | None
    selected: str
    source: str


def parse_row_copy(statement: Statement) -> RowCopy | None:
    if (insert := statement.match(_INSERT_SELECT)) is None:
        return None
    # The select list may have a FROM of its own, in a subquery or in IS DISTINCT FROM.
    selected, *after_from = split_clauses(insert["query"], r"(?<!DISTINCT )\bFROM\b")
    source = re.match(QUALIFIED, after_from[0].strip()) if after_from else None
    return RowCopy(insert["target"], insert["columns"], selected, source[0]) if source else None


@dataclass(slots=True)
class _Tracked:
    """A table with existing data, under its current name."""

    label: str
    schema: str
    name: str
    columns: set[str]

    def has_name(self, parts: tuple[str, ...]) -> bool:
        """A name without a schema matches in every schema."""
        *qualifiers, name = parts
        if qualifiers and self.schema and qualifiers[-1] != self.schema:
            return False
        return name == self.name


@dataclass(frozen=True, slots=True)
class _Rebuild:
    """The INSERT … SELECT that copies a SQLite table into its replacement."""

    replacement: str
    selected: set[str]  # the names that it reads
    filled: set[str] | None  # the replacement's columns, if it lists them


class ExistingData:
    """The tables and columns that hold existing data. Pass every pending statement to `apply`, in order."""

    def __init__(self, tables: Sequence[Table], engine: Engine) -> None:
        fold = str.lower if engine == "sqlite" else str
        self._engine = engine
        self._tables = [
            _Tracked(table.label, table.schema, fold(table.name), {fold(column.name) for column in table.columns})
            for table in tables
        ]
        self._new_types: set[str] = set()

    def contains(self, name: str) -> bool:
        """Return whether a table name, as written in SQL, refers to a table with existing data."""
        return bool(self._find(name))

    def apply(self, statement: Statement, file: Sequence[Statement]) -> Iterator[Suspicion]:
        """Yield what the statement appears to destroy. `file` is its whole migration."""
        if not statement.match(r"(DO|WITH)\b"):
            yield from self._apply(statement, file, certain=True)
            return
        inner_codes = block_code(statement).split(";") if statement.match("DO") else [statement.code]
        for code in inner_codes:
            for start in _INNER.finditer(code):
                yield from self._apply(Statement(statement.line, "", code[start.end() :]), file, certain=False)

    def _apply(self, statement: Statement, file: Sequence[Statement], *, certain: bool) -> Iterator[Suspicion]:
        """`certain` is False for a statement that may be skipped by a condition."""
        if match := statement.match(_DROP_TABLES):
            for table in self._find(match["tables"]):
                if rebuild := self._find_rebuild(table, statement, file):
                    yield from self._rebuild_table(table, rebuild)
                else:
                    yield from self._drop_table(table, certain=certain)
        elif match := statement.match(ALTER_TABLE):
            for table in self._find(match["table"]):
                self._follow_rename(table, match["actions"], certain=certain)
                yield from self._drop_columns(table, match["actions"], certain=certain)
        elif match := statement.match(_TRUNCATE):
            yield from self._delete_rows("truncate", match["tables"])
        elif match := statement.match(_DELETE):
            has_condition = len(split_clauses(match["clauses"], r"\bWHERE\b")) > 1
            if not has_condition:
                yield from self._delete_rows("delete-without-where", match["table"])
        elif match := statement.match(_DROP_SCHEMAS):
            yield from self._drop_schemas(match["schemas"])
        elif match := statement.match(_CREATE_TYPE):
            self._new_types.add(self._unqualified(match["type"]))
        elif match := statement.match(_DROP_TYPES):
            yield from self._drop_types(match["types"])
        elif self._tables and statement.match(_DROP_EVERYTHING):
            yield Suspicion("drop-database", "Drops a database, or everything that a role owns.")

    def _delete_rows(self, rule: str, names: str) -> Iterator[Suspicion]:
        for table in self._find(names):
            yield Suspicion(rule, f"Deletes all rows of {table.label}.", [Loss("Rows", table.label)])

    def _drop_schemas(self, names: str) -> Iterator[Suspicion]:
        for schema in sorted(set(self._parse(names))):
            losses = [Loss("Table", table.label) for table in self._tables if table.schema == schema]
            if losses:
                yield Suspicion("drop-schema", f"Drops schema {schema} with its tables.", losses)

    def _drop_types(self, names: str) -> Iterator[Suspicion]:
        if self._tables and any(self._unqualified(name) not in self._new_types for name in names.split(",")):
            loss = Loss("Table", self._unqualified(names))
            yield Suspicion("drop-cascade", f"Drops every column that depends on {names}.", [loss])

    def _drop_table(self, table: _Tracked, *, certain: bool) -> Iterator[Suspicion]:
        yield Suspicion("drop-table", f"Drops table {table.label}.", [Loss("Table", table.label)])
        if certain:
            self._tables.remove(table)

    def _drop_columns(self, table: _Tracked, actions: str, *, certain: bool) -> Iterator[Suspicion]:
        for match in re.finditer(DROP_COLUMN, actions):
            column = self._unqualified(match["column"])
            if column in table.columns:
                loss = Loss("Column", table.label, column)
                yield Suspicion("drop-column", f"Drops column {column} of {table.label}.", [loss])
                if certain:
                    table.columns.remove(column)

    def _follow_rename(self, table: _Tracked, actions: str, *, certain: bool) -> None:
        """After a rename that may be skipped, the data can be under either name."""
        if match := _RENAME_TO.match(actions):
            if not certain:
                self._tables.append(replace(table))
            table.name = self._unqualified(match["new"])
        elif match := _SET_SCHEMA.match(actions):
            table.schema = self._unqualified(match["schema"])
        elif match := _RENAME_COLUMN.match(actions):
            old = self._unqualified(match["old"])
            if old in table.columns:
                if certain:
                    table.columns.remove(old)
                table.columns.add(self._unqualified(match["new"]))

    def _rebuild_table(self, table: _Tracked, rebuild: _Rebuild) -> Iterator[Suspicion]:
        for column in sorted(table.columns - rebuild.selected):
            loss = Loss("Column", table.label, column)
            yield Suspicion("drop-column", f"Rebuilds {table.label} without column {column}.", [loss])
        table.name = rebuild.replacement
        if rebuild.filled is None:
            table.columns = table.columns & rebuild.selected
        else:
            added = rebuild.selected - table.columns  # by an earlier pending migration
            table.columns = rebuild.filled - added

    def _find_rebuild(self, table: _Tracked, drop: Statement, file: Sequence[Statement]) -> _Rebuild | None:
        """A SQLite rebuild copies the rows before `drop`, and renames one of the two tables to the other's name."""
        if self._engine != "sqlite":
            return None
        renames = [
            {self._unqualified(match["old"]), self._unqualified(match["new"])}
            for statement in file
            if (match := statement.match(_RENAME_TABLE))
        ]
        earlier = list(takewhile(lambda statement: statement is not drop, file))
        for statement in reversed(earlier):
            dropped = statement.match(_DROP_TABLE)
            if dropped and self._unqualified(dropped["table"]) == table.name:
                return None  # Any earlier copy belongs to an earlier rebuild.
            copy = parse_row_copy(statement)
            if copy is None or self._unqualified(copy.source) != table.name:
                continue
            replacement = self._unqualified(copy.target)
            if {table.name, replacement} in renames:
                selected = table.columns if _ALL_COLUMNS.search(copy.selected) else self._parse(copy.selected)
                filled = set(self._parse(copy.columns)) if copy.columns else None
                return _Rebuild(replacement, set(selected), filled)
        return None

    def _find(self, names: str) -> list[_Tracked]:
        """Return the tables for a list of names."""
        parsed = [self._parse(name) for name in re.findall(QUALIFIED, names)]
        return [table for table in self._tables if any(map(table.has_name, parsed))]

    def _unqualified(self, name: str) -> str:
        return self._parse(name)[-1]

    def _parse(self, text: str) -> tuple[str, ...]:
        return parse_name(text, self._engine)
