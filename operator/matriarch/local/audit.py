"""Audit the database at a URL, without Kubernetes."""

from __future__ import annotations

from functools import partial

from matriarch.common.database_url import is_sqlite_url, sqlite_path
from matriarch.common.errors import MatriarchError
from matriarch.insights.postgresql.reader import open_reader
from matriarch.insights.security.postgresql import audit_postgresql
from matriarch.insights.security.sqlite import audit_sqlite
from matriarch.local.insights import postgresql_server
from matriarch.reports.audit import Audit
from matriarch.sql.pooler import shares_state


async def audit_url(url: str) -> Audit:
    """Audit the URL's database, or all databases if it names none. Raises Refused (BadSpec) for an invalid URL."""
    if is_sqlite_url(url):
        path = sqlite_path(url)
        try:
            result = audit_sqlite(path)
        except MatriarchError as error:
            result = Audit.unreadable(str(path), error)
        return result + Audit(
            not_checked=("Not checked: encryption of the disk and of backups. A URL does not show it.",)
        )
    server = postgresql_server(url)
    try:
        async with open_reader(server.connect, server.statistics_database, []) as reader:
            shared = await shares_state(reader.connection, partial(server.connect, reader.database))
            connect = None if server.databases else server.connect
            result = await audit_postgresql(reader.connection, connect, shared_state=shared)
    except MatriarchError as error:
        result = Audit.unreadable(server.instance, error)
    unknown = "encryption of the disk and of backups, the age of passwords, firewalls and failed logins"
    return result + Audit(not_checked=(f"Not checked: {unknown}. A URL does not show them.",))
