"""Describe a failed migration without row values, for the report of `migrate check`. Pure."""

from __future__ import annotations

import re

from matriarch.decide.public_errors import known_part
from matriarch.migrations.reasons import MigrationReason
from matriarch.migrations.runner import Failure

_SQLSTATE = re.compile(r" \(SQLSTATE \w{5}\)")
_WITHHELD = "its message may quote a row, so only --show-errors prints it"


def public_error(failure: Failure, sql: str = "") -> str:
    """Return the cause of the failure. `sql` is the text of the migration, whose words are no secret."""
    if failure.reason == MigrationReason.COMMAND_FAILED:
        output = failure.message.replace('\\"', '"')  # It may be JSON.
        return f"{failure.error}: {known_part(output, sql) or _WITHHELD}"
    place = f"Line {failure.line}: " if failure.line else ""
    is_timeout = failure.reason == MigrationReason.STATEMENT_TIMEOUT
    cause = "a statement timed out" if is_timeout else known_part(failure.error, sql) or _WITHHELD
    if sqlstate := _SQLSTATE.search(failure.error):
        cause += sqlstate[0]
    return place + cause
