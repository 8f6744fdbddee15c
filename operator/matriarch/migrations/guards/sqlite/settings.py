"""Handle the two SQLite settings that change what a statement means: foreign keys and double-quoted strings."""

from __future__ import annotations

import contextlib
import re
from collections.abc import Iterator

import apsw

from matriarch.migrations.statements import Statement
from matriarch.migrations.steps import StatementGroup
from matriarch.postgres.sql import quote

_CHANGES_ROWS = r"(INSERT|REPLACE|UPDATE|DELETE|WITH)\b"
_QUOTED_STRINGS = (apsw.SQLITE_DBCONFIG_DQS_DML, apsw.SQLITE_DBCONFIG_DQS_DDL)
_QUOTED_STRING_ERROR = re.compile(r'no such column: "(.*)" - should this be a string', re.DOTALL)


@contextlib.contextmanager
def foreign_key_actions(connection: apsw.Connection, step: StatementGroup, index: int) -> Iterator[None]:
    """Let a statement cascade in a step that runs without foreign keys, unless the file has switched them off.

    Unlike the pragma, `config` works inside a transaction. Violations are left to the check before the commit.
    """
    statement = step.statements[index]
    if step.foreign_keys or index in step.without_cascades or not statement.match(_CHANGES_ROWS):
        yield
        return
    connection.config(apsw.SQLITE_DBCONFIG_ENABLE_FKEY, 1)
    connection.pragma("defer_foreign_keys", 1)
    try:
        # In the middle of a rebuild, a parent table or its unique index may be missing.
        if statement.match(r"INSERT (?!OR REPLACE|.*\bDO UPDATE\b)") and _compile_error(connection, statement):
            connection.config(apsw.SQLITE_DBCONFIG_ENABLE_FKEY, 0)
        yield
    finally:
        connection.pragma("defer_foreign_keys", 0)  # This also forgets the deferred violations.
        connection.config(apsw.SQLITE_DBCONFIG_ENABLE_FKEY, 0)


def name_read_as_string(connection: apsw.Connection, statement: Statement) -> str | None:
    """Return the statement's first double-quoted name that matches no column. The statement is only compiled."""
    if '"' not in statement.code or not statement.match(rf"{_CHANGES_ROWS}|CREATE\b"):
        return None
    for option in _QUOTED_STRINGS:
        connection.config(option, 0)
    try:
        match = _QUOTED_STRING_ERROR.search(_compile_error(connection, statement))
    finally:
        for option in _QUOTED_STRINGS:
            connection.config(option, 1)
    # A name in an existing trigger or view is not the migration's mistake.
    return match[1] if match and quote(match[1]) in statement.text else None


def _compile_error(connection: apsw.Connection, statement: Statement) -> str:
    try:
        connection.execute(statement.text, can_cache=False, explain=2).fetchall()
    except apsw.SQLError as error:
        return str(error)
    return ""
