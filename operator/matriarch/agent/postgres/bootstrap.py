"""The roles and the database that a new cluster begins with.

Every statement can be run again: an agent that dies half way starts over. Passwords go to the server as verifiers.
"""

from __future__ import annotations

import os

import asyncpg

from matriarch.agent.postgres.external_source import ExternalSource
from matriarch.postgres.config.pgbouncer import LOOKUP, LOOKUP_SCHEMA, POOLER_ROLE
from matriarch.postgres.conninfo import CLONE_ROLE, REWIND_ROLE, STREAM_ROLE
from matriarch.postgres.scram import matches, verifier
from matriarch.postgres.source_conninfo import SOURCE_ROLE

BACKUP_ROLE = "matriarch_backup"

_ROLES = {
    STREAM_ROLE: "LOGIN REPLICATION",
    CLONE_ROLE: "LOGIN REPLICATION",
    REWIND_ROLE: "LOGIN",
    # pg_dump refuses tables with row security to anybody else; a physical backup keeps its WAL by a temporary slot
    BACKUP_ROLE: "LOGIN BYPASSRLS REPLICATION",
    POOLER_ROLE: "LOGIN",
    SOURCE_ROLE: "LOGIN REPLICATION",
}

# One verifier at a time, by its name, and none that leads to more than an application's rights.
_LOOKUP = (
    f"CREATE SCHEMA IF NOT EXISTS {LOOKUP_SCHEMA}",
    f"REVOKE ALL ON SCHEMA {LOOKUP_SCHEMA} FROM PUBLIC",
    f"GRANT USAGE ON SCHEMA {LOOKUP_SCHEMA} TO {POOLER_ROLE}",
    f"""
    CREATE OR REPLACE FUNCTION {LOOKUP}(login text) RETURNS TABLE (usename name, passwd text)
    LANGUAGE sql STABLE STRICT SECURITY DEFINER SET search_path = pg_catalog
    AS $$
        SELECT rolname, rolpassword FROM pg_authid
        WHERE rolname = login AND rolcanlogin AND NOT rolsuper AND NOT rolreplication
          AND rolname !~ '^matriarch_' AND (rolvaliduntil IS NULL OR rolvaliduntil > now())
    $$
    """,  # noqa: S608 - names of our own
    f"REVOKE ALL ON FUNCTION {LOOKUP}(text) FROM PUBLIC",
    f"GRANT EXECUTE ON FUNCTION {LOOKUP}(text) TO {POOLER_ROLE}",
)

# What pg_rewind calls on its source (PostgreSQL's documentation, pg_rewind, Notes).
_REWIND_FUNCTIONS = (
    "pg_ls_dir(text, boolean, boolean)",
    "pg_stat_file(text, boolean)",
    "pg_read_binary_file(text)",
    "pg_read_binary_file(text, bigint, bigint, boolean)",
)

# What a physical backup calls. Without pg_read_server_files, pg_read_file ends at the data directory, whose content the
# role reads anyway.
_BACKUP_FUNCTIONS = ("pg_backup_start(text, boolean)", "pg_backup_stop(boolean)", "pg_read_file(text)")


# For where somebody took it from PUBLIC. Backups read every database, the others meet in `postgres`.
_ADMIT = f"""
SELECT format('GRANT CONNECT ON DATABASE %I TO %I', d.datname, r.rolname) FROM pg_database d CROSS JOIN pg_roles r
 WHERE d.datallowconn AND d.datname NOT IN ('template0', 'template1')
   AND NOT has_database_privilege(r.oid, d.oid, 'CONNECT')
   AND (r.rolname = '{BACKUP_ROLE}' OR
        d.datname = 'postgres' AND r.rolname IN ('{STREAM_ROLE}', '{REWIND_ROLE}', '{POOLER_ROLE}', '{SOURCE_ROLE}'))
"""  # noqa: S608 - names of our own


class Bootstrap(ExternalSource):
    async def admit(self, *, timeout: float = 10.0) -> None:
        """Lets our own roles connect where they have to, also in databases that were made or closed since."""
        async with self._sessions.new("rights to connect", timeout) as session:
            for (statement,) in await session.fetch(_ADMIT):
                await session.execute(statement)

    async def bootstrap_sql(
        self,
        database: str,
        owner: str,
        owner_password: str,
        superuser_password: str | None,
        *,
        opened: bool = False,
        timeout: float = 60.0,
    ) -> str:
        """Makes roles and owner where they are missing, and sets passwords that differ.

        The database is made once: one that is missing later was renamed or dropped, and an empty one in its place would
        take the application's writes. `opened`: clients were let in, so it has been there.
        `superuser_password` None: nobody logs in as postgres by password. Returns the database that the data was made
        with, where an empty one of another name was made beside it now; else nothing.
        """
        async with self._sessions.new("bootstrap", timeout) as session:
            for role, rights in _ROLES.items():
                await _ensure_role(session, role, f"{rights} NOSUPERUSER NOCREATEDB NOCREATEROLE PASSWORD NULL")
                # One for logins may fail, wait, or write, which most of these roles can't: they would not get in.
                await session.execute(f"ALTER ROLE {role} SET event_triggers = off")
                # No standby answers a query at `serializable`, which somebody may have made the default.
                await session.execute(f"ALTER ROLE {role} SET default_transaction_isolation = 'read committed'")
            # Who streams to members has 5 s (`matriarch.postgres.config.settings`), and PostgreSQL looks up no role's
            # settings for him. Consumers of logical slots are silent for as long as they apply what they have.
            await session.execute("ALTER ROLE ALL SET wal_sender_timeout = '60s'")
            for function in _REWIND_FUNCTIONS:
                await session.execute(
                    f"GRANT EXECUTE ON FUNCTION pg_catalog.{function} TO {REWIND_ROLE}, {SOURCE_ROLE}"
                )
            await session.execute(f"GRANT pg_checkpoint TO {REWIND_ROLE}, {SOURCE_ROLE}")
            await session.execute(
                f"GRANT pg_read_all_data, pg_checkpoint, pg_use_reserved_connections TO {BACKUP_ROLE}"
            )
            for function in _BACKUP_FUNCTIONS:
                await session.execute(f"GRANT EXECUTE ON FUNCTION pg_catalog.{function} TO {BACKUP_ROLE}")
            # Large objects know no right to read them all; and whoever can read them so could write them so.
            await session.execute(f"ALTER ROLE {BACKUP_ROLE} SET lo_compat_privileges = on")
            await session.execute(f"ALTER ROLE {BACKUP_ROLE} SET default_transaction_read_only = on")
            for statement in _LOOKUP:
                await session.execute(statement)
            await _ensure_role(session, owner, "LOGIN")
            await _ensure_password(session, owner, owner_password)
            await _ensure_password(session, "postgres", superuser_password)
            exists, former = await _ensure_database(session, database, owner, opened=opened)
        await self.admit(timeout=timeout)
        # Rights on a catalog are each database's own; template1 hands them on to databases made later.
        for each in dict.fromkeys(("postgres", "template1", *([database] if exists else []))):
            async with self._sessions.new("bootstrap", timeout, database=each) as session:
                await session.execute(f"GRANT SELECT ON pg_catalog.pg_authid TO {BACKUP_ROLE}")
        return former


_MADE = "made database "


async def _ensure_role(session: asyncpg.Connection[asyncpg.Record], role: str, rights: str) -> None:
    exists = await session.fetchval("SELECT true FROM pg_roles WHERE rolname = $1", role)
    await session.execute(f"{'ALTER' if exists else 'CREATE'} ROLE {_name(role)} WITH {rights}")


async def _ensure_database(
    session: asyncpg.Connection[asyncpg.Record], database: str, owner: str, *, opened: bool
) -> tuple[bool, str]:
    """Whether it is there, and which was before it.

    That it was made is noted in the data, and so goes with each copy and backup of it; where there is no note, as in
    data of earlier releases, `opened` says it."""
    note, former = f"{_MADE}{database}", ""
    noted = await session.fetchval(
        "SELECT shobj_description(oid, 'pg_authid') FROM pg_roles WHERE rolname = $1", BACKUP_ROLE
    )
    exists = bool(await session.fetchval("SELECT true FROM pg_database WHERE datname = $1", database))
    if not exists and noted != note and not (noted is None and opened):
        await session.execute(f"CREATE DATABASE {_name(database)} OWNER {_name(owner)}")
        exists, other = True, (noted or "").removeprefix(_MADE)
        if await session.fetchval("SELECT true FROM pg_database WHERE datname = $1", other):
            former = other
    if noted != note:
        await session.execute(
            await session.fetchval(f"SELECT format('COMMENT ON ROLE {BACKUP_ROLE} IS %L', $1::text)", note)
        )
    return exists, former


async def _ensure_password(session: asyncpg.Connection[asyncpg.Record], role: str, password: str | None) -> None:
    stored = await session.fetchval("SELECT rolpassword FROM pg_authid WHERE rolname = $1", role)
    if password is None:
        if stored is not None:
            await session.execute(f"ALTER ROLE {_name(role)} PASSWORD NULL")
    elif not matches(password, stored):
        await session.execute(f"ALTER ROLE {_name(role)} PASSWORD '{verifier(password, os.urandom(16))}'")


def _name(identifier: str) -> str:
    return '"' + identifier.replace('"', '""') + '"'
