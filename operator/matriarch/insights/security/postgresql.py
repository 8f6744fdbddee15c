"""Audit a PostgreSQL server. The audit only reads, and needs a superuser to be complete."""

from __future__ import annotations

from typing import Any

import asyncpg

from matriarch.common.error_text import safe_error_text
from matriarch.common.errors import Unavailable
from matriarch.common.reasons import Reason
from matriarch.insights.postgresql.reader import ERRORS, Reader, note_failure, open_reader
from matriarch.insights.postgresql.server import Connect
from matriarch.insights.security import collectors, database_rules, server_rules
from matriarch.reports.audit import Audit
from matriarch.reports.insights import Finding

MAX_DATABASES = 100

_OTHER_DATABASES = """
    SELECT datname FROM pg_database
    WHERE datallowconn AND datconnlimit <> -2 AND datname <> current_database() ORDER BY datistemplate, datname
"""


async def audit_postgresql(
    session: asyncpg.Connection[Any], connect: Connect | None = None, *, shared_state: bool = False
) -> Audit:
    """Audit the server and the session's database, and with `connect` all other databases.

    `shared_state` means that a pooler passes session state from one client to the next.
    The session must not be in a transaction, and stays open. Raises Unavailable if it cannot be used.
    """
    notes: list[str] = []
    try:
        database = (await Reader(session, "", notes).fetch("SELECT current_database()"))[0][0]
        reader = Reader(session, database, notes)
        findings = await _server_findings(reader) + await _database_findings(reader, shared_state=shared_state)
        others = await reader.fetch(_OTHER_DATABASES)
    except ERRORS as error:
        message = f"Cannot audit PostgreSQL: {safe_error_text(error)}."
        raise Unavailable(message, reason=Reason.SOURCE_UNAVAILABLE) from error
    names = [name for (name,) in others]
    if connect is not None:
        for name in names[:MAX_DATABASES]:
            async with note_failure(f"the database {name}", notes), open_reader(connect, name, notes) as other:
                findings += await _database_findings(other, shared_state=shared_state)
        names = names[MAX_DATABASES:]
    if names:
        listed = ", ".join(names[:5]) + (f" and {len(names) - 5} more" if len(names) > 5 else "")
        notes.append(f"Not checked: grants, functions and extensions in the other databases ({listed}).")
    return Audit.of(findings, notes)


async def _server_findings(reader: Reader) -> list[Finding]:
    settings = await collectors.read_settings(reader)
    roles = await collectors.read_roles(reader)
    rules = await collectors.read_hba_rules(reader)
    return [
        *server_rules.tls_disabled(settings),
        *server_rules.hba_rules(rules),
        *server_rules.plain_sessions(await collectors.read_plain_sessions(reader)),
        *server_rules.superusers(roles),
        *server_rules.passwords(roles, rules),
        *server_rules.outdated_version(settings, reader.notes),
    ]


async def _database_findings(reader: Reader, *, shared_state: bool) -> list[Finding]:
    database = reader.database
    grants = await collectors.read_public_grants(reader)
    users = await collectors.read_database_users(reader)
    pooled_tables = await collectors.read_protected_tables(reader) if shared_state else []
    return [
        *database_rules.pooled_row_security(database, pooled_tables),
        *database_rules.unprotected_partitions(database, await collectors.read_unprotected_partitions(reader)),
        *database_rules.public_grants(database, grants, users),
        *database_rules.public_defaults(database, await collectors.read_public_defaults(reader), users),
        *database_rules.definer_functions(database, await collectors.read_definer_functions(reader), grants, users),
        *database_rules.outdated_extensions(database, await collectors.read_extension_versions(reader)),
    ]
