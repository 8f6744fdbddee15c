"""Remove row values from the errors of a user's SQL, before they reach a status, an Event or a notification. Pure.

A failed cast, a RAISE or a tool's traceback can quote any row, and a status has more readers than the table. Only the
part of an error that has a known form is kept.

This works on finished messages, because they also come from the Jobs of an older image, from the migration history and
from stored statuses. Each entry of `_QUOTATIONS` finds the place where one of our messages quotes the database.
"""

from __future__ import annotations

import re
from functools import partial

JOB_LOG = "the Job's log"
"""Where the full error is, in the words of the Job itself. The controller replaces them with a command."""
NO_FOREIGN_SERVERS = "a temporary server cannot connect to other servers"
"""A copy's PGSERVICE. No such service exists, so libpq fails before it connects, for postgres_fdw and dblink."""
_WITHHELD = "the details may quote a row"
STATES_WITH_VALUES = ("22", "P0")
"""The classes of SQLSTATE whose primary messages can quote a row even if the statement is ours: casts, and RAISE."""
_POINTER = "shows the full error"

_NAME = r'"[^"\n]{1,63}"'
_OBJECT = r"(table|view|materialized view|sequence|index|schema|database|function|procedure|type|language|extension)"
_MESSAGES_WITHOUT_VALUES = (
    rf"column {_NAME} of (relation|table) {_NAME} contains null values",
    rf"null value in column {_NAME} of relation {_NAME} violates not-null constraint",
    rf"(duplicate|conflicting) key value violates (unique|exclusion) constraint {_NAME}",
    rf"(new row for relation|\w+ or \w+ on table) {_NAME} violates (check|foreign key) constraint {_NAME}",
    rf"could not create (unique index|exclusion constraint) {_NAME}",
    rf"check constraint {_NAME} of relation {_NAME} is violated by some row",
    rf"column {_NAME} cannot be cast automatically",
    rf"query would be affected by row-level security policy for table {_NAME}",
    rf"extension {_NAME} (is not available|must be preloaded)|permission denied to create extension {_NAME}",
    r'access to library "age" is not allowed',
    r"invalid input (syntax for type|value for enum) \w+|value too long for type [a-z ]+\(\d+\)",
    rf"(permission denied for|must be owner of) {_OBJECT} \w+",
    r"cannot drop [\w .\"]+ because other objects depend on it",
    r"out of range|numeric field overflow|division by zero|cannot run inside a transaction block",
    r"(canceling statement )?due to (lock|statement) timeout|deadlock detected|could not serialize access",
    r"terminating connection due to administrator command|connection was closed in the middle of operation",
    r"No space left on device|out of (shared )?memory",
    # SQLite
    r"(UNIQUE|NOT NULL) constraint failed: \w+\.\w+(, \w+\.\w+)*|(UNIQUE|NOT NULL|CHECK|FOREIGN KEY) constraint failed",
    r"Cannot add a (NOT NULL column with default value NULL|column with non-constant default|UNIQUE column)",
    r"rows would violate a foreign key: \d+ in \w+|datatype mismatch|malformed JSON",
    r"table \w+ has \d+ columns but \d+ values were supplied",
    r"database is locked|database or disk is full|attempt to write a readonly database",
)
_CATALOG_NAMES_ONLY = re.compile("|".join(_MESSAGES_WITHOUT_VALUES))
# These quote the statement, which dynamic SQL may have built from a row.
_QUOTES_STATEMENT = re.compile(
    r"(?:column|relation|table|type|index|constraint|schema|role|function) "
    rf"(?P<object>{_NAME}|[\w.]+)(?:\([\w ,]*\))?"
    rf"(?: of relation (?P<relation>{_NAME}))? (?:does not exist|already exists)"
    rf"|syntax error at or near (?P<token>{_NAME})"
    rf"|near (?P<sqlite_token>{_NAME}): syntax error"
    r"|(?:no such \w+:|duplicate column name:|has no column named) (?P<sqlite_object>\"?[\w.]+\"?)"
)
_FOREIGN_SERVER = re.compile(
    rf"{NO_FOREIGN_SERVERS}|could not connect to server {_NAME}|could not establish connection|has no handler"
)
_READ_ONLY = re.compile(r"cannot execute [A-Z ]+ in a read-only transaction")  # as on a rehearsal's foreign server
_RAISED = "(SQLSTATE P0"  # The text of a RAISE can imitate any of the known messages.

# An error of PostgreSQL ends with its SQLSTATE, which our own hint may follow.
_ERROR = re.compile(
    r"(?P<place>(?:Line \d+: )?(?:The connection was lost: |It did not get a lock: |A statement timed out[a-z ]+: )?)"
    r"(?P<text>.*?(?:(?P<sqlstate> \(SQLSTATE \w{5}\))(?!.*\(SQLSTATE )|$))(?P<hint>.*)",
    re.DOTALL,
)
_OWN_ERROR = re.compile(
    r"The migration is still running or was interrupted|The command exited with code \d+; see the log"
    r"|The statement cannot see all rows of |The migration sets \S+, but the statement would see"
    r"|rows would violate a foreign key: |it would get different rows in "
    r"|it returned (nothing|no row|false|0) instead of |it did not finish within |the backup has no database "
)
# With these reasons, a step's error is in our own words, unless it has a SQLSTATE.
_OWN_REASONS = ("DestructiveMigration", "UnsupportedMigration", "DatabaseRefused", "LockTimeout", "StatementTimeout")
_BEFORE_MIGRATION_ERROR = r"Migration [^\n]+? failed(?:(?P<step>\.)| in the rehearsal\.| in an earlier deploy:) "
_AFTER_MIGRATION_ERROR = (
    r"It was rolled back, and none|It was either applied completely|The statements before line \d+ were applied"
    r"|It is unknown whether the step at line|The failed statement ran outside a transaction"
    r"|The migration was not started|Only the copy was affected|Repair the database, then"
)
_QUOTATIONS = tuple(
    re.compile(pattern, re.DOTALL)  # A message that was cut short ends within its error.
    for pattern in (
        r"(?P<start>rejected a statement of the migration runner: )(?P<error>.*?)(?=\. Check that the role owns|$)",
        rf"(?P<start>{_BEFORE_MIGRATION_ERROR})(?P<error>(.*\(SQLSTATE \w+\))?.*?)(?=\.? ({_AFTER_MIGRATION_ERROR})|$)",
        r"(?P<start>Query [^\n]+? failed on the restored data: )(?P<error>.*?)(?=\.?$)",
        r"(?P<start>^\w+(?:Error|Exception): )(?P<error>.*)",  # an unexpected error of a Job
    )
)


def known_part(error: str, sql: str = "") -> str | None:
    """Return the part of a database's error that has no row values, if any. The words of `sql` are no secret."""
    if _RAISED in error:
        return None
    if match := _CATALOG_NAMES_ONLY.search(error):
        return match[0]
    if _FOREIGN_SERVER.search(error):
        return "it uses a foreign server that cannot be reached"
    if match := _READ_ONLY.search(error):
        return match[0]
    if (match := _QUOTES_STATEMENT.search(error)) is None:
        return None
    known = match[0]
    for name in filter(None, match.groups()):
        parts = name.strip('"').lower().removeprefix("main.").split(".")
        if not all(part in sql.lower() for part in parts):
            known = known.replace(name, "…")
    return known


def public_cause(error: str, where: str = JOB_LOG, sql: str = "") -> str:
    """Return the known part and the SQLSTATE of a database's error, and say `where` the rest is.

    `sql` is what failed. Its string literals may be the values of rows, so they do not count as its words.
    """
    cause = known_part(error, re.sub(r"'[^']*'", "", sql)) or _WITHHELD
    sqlstate = re.search(r" \(SQLSTATE \w{5}\)$", error)
    return f"{cause}{sqlstate[0] if sqlstate else ''}; {where} {_POINTER}"


def public_message(message: str, reason: str, where: str = JOB_LOG, sql: str = "") -> str:
    """Return the message of a failed migration or drill without row values. Repeating this changes nothing.

    `where` names what shows the full error, and `sql` is the text of the failed migration.
    """
    for quotation in _QUOTATIONS:
        message = quotation.sub(partial(_public_quotation, reason=reason, sql=sql), message)
    return message.replace(f"{JOB_LOG} {_POINTER}", f"{where} {_POINTER}")


def _public_quotation(quotation: re.Match[str], reason: str, sql: str) -> str:
    error = _ERROR.fullmatch(quotation["error"])
    assert error is not None
    is_refusal = bool(quotation.groupdict().get("step")) and reason in _OWN_REASONS
    is_own = not error["sqlstate"] and (is_refusal or _OWN_ERROR.match(error["text"]))
    if is_own or _POINTER in quotation["error"]:
        return quotation[0]
    hint = error["hint"] if error["hint"].startswith(". ") else ""
    return f"{quotation['start']}{error['place']}{public_cause(error['text'], sql=sql)}{hint}"
