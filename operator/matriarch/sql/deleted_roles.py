"""Disable the roles that a restore has brought back after their deletion. See `decide/role/deleted.py`."""

from __future__ import annotations

from collections.abc import Collection

from matriarch.postgres.role_mark import MARK, comment_sql
from matriarch.postgres.sql import quote
from matriarch.sql.sessions import Connection

_LOGINS = "SELECT rolname FROM pg_catalog.pg_roles WHERE rolcanlogin AND rolname = ANY ($1) ORDER BY 1"
_MARKED = """
    SELECT rolname, description FROM pg_catalog.pg_shdescription JOIN pg_catalog.pg_roles ON oid = objoid
    WHERE classoid = 'pg_catalog.pg_authid'::regclass AND starts_with(description, $1)
      AND ($2::text IS NULL OR rolname = $2)
"""


def disable_sql(role: str) -> str:
    return f"ALTER ROLE {quote(role)} NOLOGIN"


async def disable_logins(connection: Connection, roles: Collection[str]) -> list[str]:
    """Return those of the roles that could log in until now."""
    names = [row[0] for row in await connection.fetch(_LOGINS, list(roles))]
    for name in names:
        await connection.execute(disable_sql(name))
    return names


async def remove_marks(connection: Connection, role: str | None = None) -> list[str]:
    """Remove the mark from one role, or by default from all. Return the roles that had it."""
    marked = await connection.fetch(_MARKED, MARK, role)
    for name, comment in marked:
        await connection.execute(comment_sql(name, comment, marked=False))
    return [row[0] for row in marked]
