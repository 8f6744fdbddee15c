"""Recognize the migrations that only add to a database, and so need no rehearsal. Pure.

This is a list of statements that cannot change an existing value or rule. A statement that is missing from it only
costs a rehearsal, whereas a wrong entry can lose data, so the list has only what common tools generate.
"""

from __future__ import annotations

import re
from collections.abc import Sequence

from matriarch.migrations.destructive import ALTER_TABLE
from matriarch.migrations.drivers.base import Table
from matriarch.migrations.source import Engine, MigrationFile
from matriarch.migrations.statements import (
    IDENTIFIER,
    QUALIFIED,
    Statement,
    parse_name,
    split_clauses,
    split_statements,
)
from matriarch.migrations.steps import block_code

# OR REPLACE is absent on purpose: a policy or a trigger may depend on the replaced function.
_ALWAYS_HARMLESS = (
    r"(BEGIN|START TRANSACTION|COMMIT|END|SET|RESET|ANALYZE|COMMENT ON)\b",
    r"PRAGMA (foreign_keys|defer_foreign_keys|foreign_key_check)\b",
    r"CREATE (UNIQUE INDEX|INDEX|TYPE|DOMAIN|SEQUENCE|EXTENSION|VIEW|FUNCTION|PROCEDURE)\b",
    rf"CREATE SCHEMA (IF NOT EXISTS )?{IDENTIFIER}$",
    rf"ALTER TYPE {QUALIFIED} ADD VALUE\b",
    rf"ALTER INDEX (IF EXISTS )?{QUALIFIED} RENAME TO\b",
)
_CREATE_TABLE = rf"CREATE (?:UNLOGGED )?TABLE (?:IF NOT EXISTS )?(?P<table>{QUALIFIED}) ?(?P<definition>\(.*)"
_CREATE_TRIGGER = rf"CREATE TRIGGER (?:IF NOT EXISTS )?{QUALIFIED} [\w ,]* ON (?P<table>{QUALIFIED}) (FOR|WHEN|BEGIN)\b"
_INSERT = rf"INSERT (?:OR IGNORE )?INTO (?P<table>{QUALIFIED}) ?(?P<rows>.*)"
_HARMLESS_ON_NEW_TABLE = (
    rf"CREATE POLICY {IDENTIFIER} ON (?P<table>{QUALIFIED})",
    rf"GRANT [\w ,]+ ON (?:TABLE )?(?P<table>{QUALIFIED}) TO\b",
    rf"DROP TABLE (?:IF EXISTS )?(?P<table>{QUALIFIED})$",
)
# Drizzle and hand-written files use this in place of IF NOT EXISTS.
_IGNORING_DUPLICATES = re.compile(r"(?i)BEGIN (?P<body>.*); ?EXCEPTION WHEN duplicate_\w+ THEN NULL; ?END;?")

# The actions of ALTER TABLE.
_ADDITION = rf"(?i)(ADD|VALIDATE CONSTRAINT|RENAME CONSTRAINT|ALTER (COLUMN )?{IDENTIFIER} SET NOT NULL)\b"
_CHANGE_OF_NEW_TABLE = r"(?i)(ALTER(?!.*\bUSING\b)|DROP|ENABLE|FORCE|OWNER TO|RENAME COLUMN)\b"
_RENAME_TO = rf"(?i)RENAME TO (?P<table>{IDENTIFIER})$"

_CALL = re.compile(rf"(?i)(?P<keyword>REFERENCES |::)?(?P<name>{QUALIFIED}) ?\(")
# Keywords and built-in functions. Any other function may write.
_KNOWN_CALLS = re.compile(
    r"(?i)values|conflict|check|in|and|or|not|cast|coalesce|length|lower|upper|now|current_timestamp|timezone"
    r"|gen_random_uuid|uuid_generate_v4|uuidv4|uuidv7"
)


def is_harmless(files: Sequence[MigrationFile], tables: Sequence[Table], engine: Engine) -> bool:
    """Return whether the pending files certainly leave the values and rules of the existing `tables` as they are."""
    if not tables:
        return True
    batch = _Batch(tables, engine)
    return all(batch.accepts(statement) for file in files for statement in split_statements(file.sql, engine))


class _Batch:
    """Judges the pending statements in order, and remembers the tables that they create."""

    def __init__(self, tables: Sequence[Table], engine: Engine) -> None:
        self._engine = engine
        # Names are compared without their schema, because the search path is unknown.
        self._existing = {table.name.lower() for table in tables}
        self._new: set[str] = set()
        self._inserts_run_code = False  # through a trigger or a default of a new table

    def accepts(self, statement: Statement) -> bool:
        if any(map(statement.match, _ALWAYS_HARMLESS)):
            return True
        if match := statement.match(_CREATE_TABLE):
            return self._accepts_table(match["table"], match["definition"])
        if match := statement.match(ALTER_TABLE):
            actions = split_clauses(match["actions"], ",")
            return all(self._accepts_action(match["table"], action.strip()) for action in actions)
        if match := statement.match(_CREATE_TRIGGER):
            self._inserts_run_code = True
            return self._is_new(match["table"])
        if match := statement.match(_INSERT):
            return self._is_new(match["table"]) and self._accepts_rows(match["rows"])
        if statement.match(r"DO\b") and (block := _IGNORING_DUPLICATES.fullmatch(block_code(statement).strip())):
            return all(map(self.accepts, split_statements(block["body"], self._engine)))
        matches = map(statement.match, _HARMLESS_ON_NEW_TABLE)
        return any(match and self._is_new(match["table"]) for match in matches)

    def _accepts_table(self, table: str, definition: str) -> bool:
        if len(split_clauses(definition, r"\b(AS|INHERITS)\b")) > 1:
            return False
        if any(map(self._default_may_write, split_clauses(definition[1:], ","))):
            self._inserts_run_code = True
        self._add(table)
        return True

    def _accepts_action(self, table: str, action: str) -> bool:
        if self._default_may_write(action):
            return False
        if re.match(_ADDITION, action):
            return True
        if not self._is_new(table):
            return False
        if renamed := re.match(_RENAME_TO, action):
            self._add(renamed["table"])
            return True
        return re.match(_CHANGE_OF_NEW_TABLE, action) is not None

    def _accepts_rows(self, rows: str) -> bool:
        # An update of a new row can cascade to an existing table that refers to it.
        updates = re.search(r"(?i)\bDO UPDATE\b", rows)
        return not (self._inserts_run_code or updates or self._may_write(rows))

    def _default_may_write(self, column: str) -> bool:
        _, *default = split_clauses(column, r"\bDEFAULT\b")
        return self._may_write(" ".join(default))

    def _may_write(self, expression: str) -> bool:
        if self._engine == "sqlite":  # It has no stored functions.
            return False
        calls = (call["name"] for call in _CALL.finditer(expression) if not call["keyword"])
        return not all(map(_KNOWN_CALLS.fullmatch, calls))

    def _add(self, table: str) -> None:
        name = self._unqualified(table)
        if name not in self._existing:  # as after IF NOT EXISTS
            self._new.add(name)

    def _is_new(self, table: str) -> bool:
        return self._unqualified(table) in self._new

    def _unqualified(self, table: str) -> str:
        return parse_name(table, self._engine)[-1].lower()
