"""Plan which columns of an audited table may appear in the log.

A name does not identify a column across a migration, and a column number does not survive a logical restore. A column
privilege survives both, and hinders no ALTER TABLE. So privileges of the log's owner, who runs no code, mark each
column as logged or as redacted. They carry the grant option, which a grant to PUBLIC cannot imitate.

A column that was added later has no mark, and is hidden until the operator marks it as watched. The trigger logs
watched columns only while every column that it expects to redact is in place, because one of them may be the
replacement. If an update copies or moves a redacted value into a newer column, the trigger itself marks that column as
redacted, so no later write depends on the operator.

A migration that rebuilds a table drops its marks and triggers. The comment on the log therefore repeats each table's
expected columns.
"""

from __future__ import annotations

from collections.abc import Set
from dataclasses import dataclass

from matriarch.decide.database.desired import TableName
from matriarch.decide.database.facts import Table
from matriarch.postgres.managed_objects import AUDIT_OWNER
from matriarch.postgres.sql import quote

LOGGED = "SELECT"
REDACTED = "REFERENCES"
WATCHED = "INSERT"


@dataclass(frozen=True, slots=True)
class Redaction:
    expected: Set[str]  # the names under which the table must have redacted columns
    redacted: Set[str]
    logged: Set[str]
    missing: Set[str] = frozenset()  # expected columns that were dropped or renamed, even if another has their name
    withheld: Set[str] = frozenset()  # newer columns that are hidden for that reason
    watched: Set[str] = frozenset()  # newer columns that are logged


def plan_redaction(table: Table, listed: Set[str], expected_before: Set[str], *, may_release: bool) -> Redaction:
    """Decide the marks. With `may_release`, columns that left the list `listed` are logged again."""
    columns = set(table.columns)
    released = expected_before - listed if may_release else set()
    expected = (expected_before - released) | (listed & columns)
    redacted = (table.redacted_columns - released) | (expected & columns)
    logged = table.logged_columns - redacted
    newer = columns - redacted - logged
    missing = expected - columns
    if newer and (table.logged_columns or table.redacted_columns):
        missing |= (expected & expected_before) - table.redacted_columns
    if len(missing) > len(expected - expected_before):  # not every one has a newly listed successor
        return Redaction(expected, redacted - missing, logged, missing, newer)
    if redacted and (expected != expected_before or not logged):  # The list was written for the present columns.
        logged |= newer
    return Redaction(expected & columns, redacted, logged, watched=newer - logged if redacted else set())


def mark_statements(name: TableName, table: Table, redaction: Redaction) -> list[str]:
    statements = []
    for mark, actual, desired in (
        (LOGGED, table.logged_columns, redaction.logged),
        (REDACTED, table.redacted_columns, redaction.redacted),
    ):
        if added := desired - actual:
            statements.append(grant_mark(mark, name, added))
        if removed := actual - desired:
            statements.append(f"REVOKE {mark} ({_column_list(removed)}) ON {name.sql} FROM {AUDIT_OWNER}")
    return statements


def grant_mark(mark: str, table: TableName, columns: Set[str]) -> str:
    return f"GRANT {mark} ({_column_list(columns)}) ON {table.sql} TO {AUDIT_OWNER} WITH GRANT OPTION"


def has_mark(mark: str, table: str, column: str | None = None) -> str:
    """Return an SQL condition for one column, or for any. It sees the latest catalog, whatever the snapshot."""
    function, target = ("has_column", f"{table}, {column}") if column else ("has_any_column", table)
    return f"{function}_privilege('{AUDIT_OWNER}', {target}, '{mark} WITH GRANT OPTION')"


def _column_list(columns: Set[str]) -> str:
    return ", ".join(map(quote, sorted(columns)))
