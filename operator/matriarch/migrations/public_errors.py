"""Describe a failed migration without row values, for a report that others can read. Pure.

A failed cast, a RAISE or a tool's traceback can quote any row. Only the part of an error that has a known form is kept.
"""

from __future__ import annotations

import re

from matriarch.migrations.reasons import MigrationReason
from matriarch.migrations.restored_copy import NO_FOREIGN_SERVERS
from matriarch.migrations.runner import Failure

_NAME = r'"[^"\n]{1,63}"'
_MESSAGES_WITHOUT_VALUES = (
    rf"column {_NAME} of (relation|table) {_NAME} contains null values",
    rf"null value in column {_NAME} of relation {_NAME} violates not-null constraint",
    rf"(duplicate|conflicting) key value violates (unique|exclusion) constraint {_NAME}",
    rf"(new row for relation|\w+ or \w+ on table) {_NAME} violates (check|foreign key) constraint {_NAME}",
    rf"could not create (unique index|exclusion constraint) {_NAME}",
    rf"check constraint {_NAME} of relation {_NAME} is violated by some row",
    rf"column {_NAME} cannot be cast automatically",
    rf"query would be affected by row-level security policy for table {_NAME}",
    rf"extension {_NAME} is not available",
    r'access to library "age" is not allowed',
    r"invalid input (syntax for type|value for enum) \w+|value too long for type [a-z ]+\(\d+\)",
    r"(permission denied for|must be owner of) \w+ \w+|cannot drop [\w .\"]+ because other objects depend on it",
    r"out of range|numeric field overflow|division by zero|due to (lock|statement) timeout",
    # SQLite
    r"(UNIQUE|NOT NULL) constraint failed: \w+\.\w+(, \w+\.\w+)*|(UNIQUE|NOT NULL|CHECK|FOREIGN KEY) constraint failed",
    r"Cannot add a (NOT NULL column with default value NULL|column with non-constant default|UNIQUE column)",
    r"rows would violate a foreign key: \d+ in \w+|datatype mismatch|malformed JSON",
    r"table \w+ has \d+ columns but \d+ values were supplied",
)
_CATALOG_NAMES_ONLY = re.compile("|".join(_MESSAGES_WITHOUT_VALUES))
# These quote the statement, which dynamic SQL may have built from a row.
_QUOTES_STATEMENT = re.compile(
    r"(?:column|relation|table|type|index|constraint|schema|role|function) "
    rf"(?P<object>{_NAME}|[\w.]+)(?:\([\w ,]*\))?"
    rf"(?: of relation {_NAME})? (?:does not exist|already exists)"
    rf"|syntax error at or near (?P<token>{_NAME})"
    rf"|near (?P<sqlite_token>{_NAME}): syntax error"
    r"|(?:no such \w+:|duplicate column name:|has no column named) (?P<sqlite_object>\"?[\w.]+\"?)"
)
_FOREIGN_SERVER = re.compile(
    rf"{NO_FOREIGN_SERVERS}|could not connect to server {_NAME}|could not establish connection|has no handler"
)
_SQLSTATE = re.compile(r" \(SQLSTATE \w{5}\)")


def public_error(failure: Failure, sql: str = "") -> str:
    """Return the cause of the failure. `sql` is the text of the migration, whose words are no secret."""
    if failure.reason == MigrationReason.COMMAND_FAILED:
        output = failure.message.replace('\\"', '"')  # It may be JSON.
        return f"{failure.error}: {_known_part(output, sql)}"
    place = f"Line {failure.line}: " if failure.line else ""
    is_timeout = failure.reason == MigrationReason.STATEMENT_TIMEOUT
    cause = "a statement timed out" if is_timeout else _known_part(failure.error, sql)
    if sqlstate := _SQLSTATE.search(failure.error):
        cause += sqlstate[0]
    return place + cause


def _known_part(text: str, sql: str) -> str:
    if match := _CATALOG_NAMES_ONLY.search(text):
        return match[0]
    if _FOREIGN_SERVER.search(text):
        return "it uses a foreign server, which a copy cannot reach"
    if match := _QUOTES_STATEMENT.search(text):
        name = match[match.lastgroup or 0]  # Each alternative has one group.
        parts = name.strip('"').lower().removeprefix("main.").split(".")
        is_public = all(part in sql.lower() for part in parts)
        return match[0] if is_public else match[0].replace(name, "…")
    return "its message may quote a row, so only --show-errors prints it"
