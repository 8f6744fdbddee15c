"""Create the roles and the application database of a new cluster.

Every statement is idempotent, so an agent that crashes halfway can start over. Passwords are sent to the server only as
SCRAM verifiers.
"""

from __future__ import annotations

import os

import asyncpg

from matriarch.agent.postgres.handle import ServerHandle
from matriarch.decide.role.rotation import login_of, login_roles
from matriarch.postgres.backup_privileges import BACKUP_MODE_FUNCTIONS, CONNECTION_FUNCTIONS, VOLUME_FUNCTIONS
from matriarch.postgres.config.pgbouncer import LOOKUP, LOOKUP_SCHEMA, POOLER_ROLE
from matriarch.postgres.conninfo import CLONE_ROLE, REWIND_ROLE, STREAM_ROLE
from matriarch.postgres.scram import matches, verifier
from matriarch.postgres.source_conninfo import SOURCE_ROLE
from matriarch.postgres.sql import literal, quote

BACKUP_ROLE = "matriarch_backup"

_ROLES = {
    STREAM_ROLE: "LOGIN REPLICATION",
    CLONE_ROLE: "LOGIN REPLICATION",
    REWIND_ROLE: "LOGIN",
    # pg_dump needs BYPASSRLS for tables with row security. A physical backup needs REPLICATION to retain its WAL with a
    # temporary slot.
    BACKUP_ROLE: "LOGIN BYPASSRLS REPLICATION",
    POOLER_ROLE: "LOGIN",
    SOURCE_ROLE: "LOGIN REPLICATION",
}

# The function behind PgBouncer's `auth_query`. It returns one verifier at a time, by role name, and never that of a
# superuser, a replication role or a Matriarch role.
_LOOKUP = (
    f"CREATE SCHEMA IF NOT EXISTS {LOOKUP_SCHEMA}",
    f"REVOKE ALL ON SCHEMA {LOOKUP_SCHEMA} FROM PUBLIC",
    f"GRANT USAGE ON SCHEMA {LOOKUP_SCHEMA} TO {POOLER_ROLE}",
    f"""
    CREATE OR REPLACE FUNCTION {LOOKUP}(login text) RETURNS TABLE (usename name, passwd text)
    LANGUAGE sql STABLE STRICT SECURITY DEFINER SET search_path = pg_catalog, pg_temp
    AS $$
        SELECT rolname, rolpassword FROM pg_authid
        WHERE rolname = login AND rolcanlogin AND NOT rolsuper AND NOT rolreplication
          AND rolname !~ '^matriarch_' AND (rolvaliduntil IS NULL OR rolvaliduntil > now())
    $$
    """,  # noqa: S608 - only constants are interpolated
    f"REVOKE ALL ON FUNCTION {LOOKUP}(text) FROM PUBLIC",
    f"GRANT EXECUTE ON FUNCTION {LOOKUP}(text) TO {POOLER_ROLE}",
)

# The functions that pg_rewind calls on its source (PostgreSQL manual, pg_rewind, Notes).
_REWIND_FUNCTIONS = (
    "pg_ls_dir(text, boolean, boolean)",
    "pg_stat_file(text, boolean)",
    "pg_read_binary_file(text)",
    "pg_read_binary_file(text, bigint, bigint, boolean)",
)

_BACKUP_FUNCTIONS = (*BACKUP_MODE_FUNCTIONS, *VOLUME_FUNCTIONS, *CONNECTION_FUNCTIONS)


# Grants CONNECT where it has been revoked from PUBLIC. The backup role needs every database, and the other roles need
# only `postgres`.
_ADMIT = f"""
SELECT format('GRANT CONNECT ON DATABASE %I TO %I', d.datname, r.rolname) FROM pg_database d CROSS JOIN pg_roles r
 WHERE d.datallowconn AND d.datname NOT IN ('template0', 'template1')
   AND NOT has_database_privilege(r.oid, d.oid, 'CONNECT')
   AND (r.rolname = '{BACKUP_ROLE}' OR
        d.datname = 'postgres' AND r.rolname IN ('{STREAM_ROLE}', '{REWIND_ROLE}', '{POOLER_ROLE}', '{SOURCE_ROLE}'))
"""  # noqa: S608 - only constants are interpolated


class Bootstrap:
    """Create the roles and the application database."""

    def __init__(self, handle: ServerHandle) -> None:
        self._handle = handle

    async def grant_connect(self, *, timeout: float = 10.0) -> None:
        """Grant CONNECT to Matriarch's roles wherever they lack it, including in new or newly restricted databases."""
        async with self._handle.sessions.new("grant CONNECT", timeout) as session:
            for (statement,) in await session.fetch(_ADMIT):
                await session.execute(statement)

    async def verifiers(self, role: str, *, timeout: float = 10.0) -> dict[str, str]:
        """Return the stored passwords of the role and its login roles, by name."""
        async with self._handle.sessions.new("bootstrap", timeout) as session:
            rows = await session.fetch(_VERIFIERS, [role, *login_roles(role)])
        return {row["rolname"]: row["rolpassword"] for row in rows}

    async def bootstrap_sql(
        self,
        database: str,
        owner: str,
        owner_password: str | None,
        superuser_password: str | None,
        *,
        username: str | None = None,
        opened: bool = False,
        promoted: bool = False,
        timeout: float = 60.0,
    ) -> str:
        """Create missing roles and the database owner, and update passwords that differ.

        The database is created only once. If it is missing later, it was renamed or dropped, and an empty replacement
        would silently take the application's writes. `opened` means that the cluster has already admitted clients, so
        the database has existed. If `superuser_password` is None, password login as `postgres` is disabled.
        `username` is from the application's Secret. After a rotation, `owner_password` belongs to that login role.
        A restored copy loses the owner's other passwords. A `promoted` replica cluster keeps them for its clients.
        If `owner_password` is None, the owner and its login roles keep the passwords that they have.

        If this call created an empty database next to the differently named one that the data was bootstrapped with,
        return the name of that earlier database. Otherwise return an empty string.
        """
        async with self._handle.sessions.new("bootstrap", timeout) as session:
            for role, attributes in _ROLES.items():
                await _ensure_role(session, role, f"{attributes} NOSUPERUSER NOCREATEDB NOCREATEROLE PASSWORD NULL")
                # A login trigger could lock these roles out by failing, blocking or writing. Most cannot write.
                await session.execute(f"ALTER ROLE {role} SET event_triggers = off")
                # A user may have made `serializable` the default, and standbys reject queries at that level.
                await session.execute(f"ALTER ROLE {role} SET default_transaction_isolation = 'read committed'")
            # Physical WAL senders ignore role settings, so members keep the 5 s timeout from
            # `matriarch.postgres.config.settings`. Logical consumers need longer, because they send nothing while they
            # apply changes.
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
            # No privilege grants read access to all large objects. This setting does, but it also allows writes, so the
            # role defaults to read-only transactions.
            await session.execute(f"ALTER ROLE {BACKUP_ROLE} SET lo_compat_privileges = on")
            await session.execute(f"ALTER ROLE {BACKUP_ROLE} SET default_transaction_read_only = on")
            for statement in _LOOKUP:
                await session.execute(statement)
            await _ensure_role(session, owner, "LOGIN")
            if owner_password is not None:
                login = login_of(owner, username)
                await _ensure_login(session, owner, login, owner_password, is_copy=not opened and not promoted)
            await _ensure_password(session, "postgres", superuser_password)
            exists, former = await _ensure_database(session, database, owner, opened=opened)
        await self.grant_connect(timeout=timeout)
        # Catalog privileges are per database. Databases created later inherit them from template1.
        for database_name in dict.fromkeys(("postgres", "template1", *([database] if exists else []))):
            async with self._handle.sessions.new("bootstrap", timeout, database=database_name) as session:
                await session.execute(f"GRANT SELECT ON pg_catalog.pg_authid TO {BACKUP_ROLE}")
        return former


_VERIFIER = "SELECT rolpassword FROM pg_authid WHERE rolname = $1"
_VERIFIERS = "SELECT rolname, rolpassword FROM pg_authid WHERE rolname = ANY($1) AND rolpassword IS NOT NULL"
_MADE = "made database "


async def _ensure_login(
    session: asyncpg.Connection[asyncpg.Record], owner: str, login: str, password: str, *, is_copy: bool
) -> None:
    """Make the application's Secret work. If that changes the password of a copy, revoke the owner's other ones."""
    if login != owner:  # restored data may be older than this role
        await _ensure_role(session, login, "LOGIN")
        await session.execute(f"GRANT {quote(owner)} TO {quote(login)}")
        await session.execute(f"ALTER ROLE {quote(login)} SET role = {literal(owner)}")
    if is_copy and not matches(password, await session.fetchval(_VERIFIER, login)):
        for other in {owner, *login_roles(owner)} - {login}:  # first, so that a crash repeats it
            await _ensure_password(session, other, None)
    await _ensure_password(session, login, password)


async def _ensure_role(session: asyncpg.Connection[asyncpg.Record], role: str, attributes: str) -> None:
    exists = await session.fetchval("SELECT true FROM pg_roles WHERE rolname = $1", role)
    await session.execute(f"{'ALTER' if exists else 'CREATE'} ROLE {quote(role)} WITH {attributes}")


async def _ensure_database(
    session: asyncpg.Connection[asyncpg.Record], database: str, owner: str, *, opened: bool
) -> tuple[bool, str]:
    """Create the database unless it was created before. Return whether it exists, and its predecessor's name, if any.

    The creation is recorded in a comment on the backup role, so the record is part of every clone and backup. Data from
    earlier releases has no such comment, and `opened` decides instead.
    """
    note = f"{_MADE}{database}"
    former = ""
    noted = await session.fetchval(
        "SELECT shobj_description(oid, 'pg_authid') FROM pg_roles WHERE rolname = $1", BACKUP_ROLE
    )
    exists = bool(await session.fetchval("SELECT true FROM pg_database WHERE datname = $1", database))
    if not exists and noted != note and not (noted is None and opened):
        await session.execute(f"CREATE DATABASE {quote(database)} OWNER {quote(owner)}")
        exists = True
        other = (noted or "").removeprefix(_MADE)
        if await session.fetchval("SELECT true FROM pg_database WHERE datname = $1", other):
            former = other
    if noted != note:
        await session.execute(
            await session.fetchval(f"SELECT format('COMMENT ON ROLE {BACKUP_ROLE} IS %L', $1::text)", note)
        )
    return exists, former


async def _ensure_password(session: asyncpg.Connection[asyncpg.Record], role: str, password: str | None) -> None:
    stored = await session.fetchval(_VERIFIER, role)
    if password is None:
        if stored is not None:
            await session.execute(f"ALTER ROLE {quote(role)} PASSWORD NULL")
    elif not matches(password, stored):
        await session.execute(f"ALTER ROLE {quote(role)} PASSWORD '{verifier(password, os.urandom(16))}'")
