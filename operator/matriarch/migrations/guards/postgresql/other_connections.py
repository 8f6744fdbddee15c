"""Recognize the means by which a migration could open a second connection to its own database.

That connection has its own locks, so the deploy's locks do not show what it changed. Any trigger, default or view can
hide its use. Where such a means exists, the guards therefore compare all tables.
"""

from __future__ import annotations

import re

from matriarch.migrations.statements import Statement

CAN_CONNECT = r"""
    EXISTS (SELECT FROM pg_foreign_server)
    OR EXISTS (SELECT FROM pg_language WHERE lanispl AND NOT lanpltrusted)
    OR EXISTS (SELECT FROM pg_proc WHERE oid >= 16384
               AND (probin ~ 'dblink|pg_background' OR prosrc ~* '(TO|FROM)[[:space:]]+PROGRAM[[:>:]]'))
"""
_MEANS = re.compile(
    r"dblink|pg_background|\b(CREATE\s+SERVER|(TO|FROM)\s+PROGRAM|pl(python3|perl|tcl)u|plsh)\b", re.IGNORECASE
)


def mentions_connection(statement: Statement, bodies: str) -> bool:
    """Return whether the statement, or the functions that it calls, may install or use such a means."""
    code = statement.text if statement.match(r"(DO|CALL|CREATE)\b") else statement.code
    return _MEANS.search(code + bodies) is not None
