"""Manage the publication, the logins and the slot of a SearchIndex, as a superuser."""

from __future__ import annotations

from contextlib import suppress

import asyncpg

from matriarch.postgres.sql import literal, quote
from matriarch.search.config import Source
from matriarch.search.table import read_table
from matriarch.sql.replication import drop_publication, drop_slot
from matriarch.sql.sessions import Connection

_INSTALLED = """
SELECT obj_description(p.oid, 'pg_publication') = $4 AND has_table_privilege(r.oid, prrelid, 'SELECT')
  FROM pg_publication p JOIN pg_publication_rel ON prpubid = p.oid, pg_roles r
 WHERE pubname = $1 AND rolname = $2 AND rolcanlogin AND rolbypassrls = $3
   AND EXISTS (SELECT FROM pg_roles WHERE rolname = $1 AND rolcanlogin AND rolreplication)
"""


async def install(connection: Connection, source: Source, revision: str) -> None:
    """Create the publication and the logins, or replace those of another `revision`, which causes a new copy.

    Raises the errors of `read_table`. The caller must then call `remove`, because a publication makes updates fail on a
    table that has lost its primary key.
    """
    table = await read_table(connection, source)
    arguments = source.slot, source.reader, source.bypass_row_security, revision
    if table.is_published and await connection.fetchval(_INSTALLED, *arguments):
        return
    await remove(connection, source)
    name = source.slot
    reader = source.reader
    relation = quote(source.schema, source.table)
    async with connection.transaction():
        for role in {name, reader} - set(await _roles(connection, source)):
            await connection.execute(f"CREATE ROLE {role}")
        # The publication has no column list: with one, a later change of the replica identity would break updates.
        await connection.execute(f"""
            ALTER ROLE {name} LOGIN REPLICATION;
            ALTER ROLE {reader} LOGIN {"BYPASSRLS" if source.bypass_row_security else "NOBYPASSRLS"};
            GRANT CONNECT ON DATABASE {quote(source.database)} TO {name}, {reader};
            GRANT USAGE ON SCHEMA {quote(source.schema)} TO {reader};
            GRANT SELECT ON {relation} TO {reader};
            CREATE PUBLICATION {name} FOR TABLE ONLY {relation} WITH (publish = 'insert, update, delete');
            COMMENT ON PUBLICATION {name} IS {literal(revision)}
        """)
        await read_table(connection, source)  # again, now that the table is locked


async def remove(connection: Connection, source: Source, *, keep_roles: bool = False) -> None:
    """Drop the publication, the slot and the logins, as far as they exist. `keep_roles` only disables the logins."""
    await drop_publication(connection, source.slot)
    roles = await _roles(connection, source)
    for role in roles:  # so that the worker cannot create the slot again
        await connection.execute(f"ALTER ROLE {role} NOLOGIN NOREPLICATION NOBYPASSRLS")
    sessions = "SELECT pg_terminate_backend(pid, 5000) FROM pg_stat_activity WHERE usename = ANY($1)"
    await connection.execute(sessions, roles)
    await drop_slot(connection, source.slot)
    if keep_roles:
        return
    for role in roles:
        await connection.execute(f"DROP OWNED BY {role}")
        # A database that a logical restore replaced may still have grants. The role then stays, without a login.
        with suppress(asyncpg.DependentObjectsStillExistError):
            await connection.execute(f"DROP ROLE {role}")


async def _roles(connection: Connection, source: Source) -> list[str]:
    query = "SELECT rolname FROM pg_roles WHERE rolname IN ($1, $2)"
    return [row[0] for row in await connection.fetch(query, source.slot, source.reader)]
