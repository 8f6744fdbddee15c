"""Create the roles and the extension that the monitor process uses. Every statement is idempotent."""

from __future__ import annotations

from matriarch.agent.postgres.session import Sessions
from matriarch.postgres.monitoring import INSIGHTS_ROLE, MONITOR_ROLE, MONITOR_SCHEMA

_ROLE_SETTINGS = {
    "event_triggers": "off",  # a login trigger could fail, block or write
    "default_transaction_isolation": "'read committed'",  # standbys reject `serializable`
    "pg_stat_statements.track": "none",  # the monitor's own statements are not part of the workload
}

_SET_UP = (
    f"CREATE SCHEMA IF NOT EXISTS {MONITOR_SCHEMA}",
    f"CREATE EXTENSION IF NOT EXISTS pg_stat_statements SCHEMA {MONITOR_SCHEMA}",
)

# Generates the grants that are missing: CONNECT where it was revoked from PUBLIC, the schema of pg_stat_statements
# wherever it is installed, and the owner's privileges. Without SET, the role cannot gain the owner's attributes.
_MISSING_GRANTS = f"""
SELECT format('GRANT CONNECT ON DATABASE %I TO {MONITOR_ROLE}', datname) FROM pg_database
 WHERE datallowconn AND NOT datistemplate AND NOT has_database_privilege('{MONITOR_ROLE}', oid, 'CONNECT')
UNION ALL
SELECT format('GRANT USAGE ON SCHEMA %s TO {MONITOR_ROLE}', extnamespace::regnamespace) FROM pg_extension
 WHERE extname = 'pg_stat_statements' AND NOT has_schema_privilege('{MONITOR_ROLE}', extnamespace, 'USAGE')
UNION ALL
SELECT format('GRANT %I TO {INSIGHTS_ROLE} WITH INHERIT TRUE, SET FALSE', rolname) FROM pg_roles
 WHERE rolname = $1 AND NOT pg_has_role('{INSIGHTS_ROLE}', oid, 'USAGE')
"""  # noqa: S608 - only constants are interpolated


async def create_monitor_roles(sessions: Sessions, *, timeout: float = 30.0) -> None:
    """Create both roles and install pg_stat_statements in the database `postgres`. Raises Unavailable."""
    async with sessions.new("create the monitor's roles", timeout) as session:
        # A monitor that logged in before it had pg_monitor would report a busy server as idle.
        async with session.transaction():
            for role in (MONITOR_ROLE, INSIGHTS_ROLE):
                exists = await session.fetchval("SELECT true FROM pg_roles WHERE rolname = $1", role)
                await session.execute(
                    f"{'ALTER' if exists else 'CREATE'} ROLE {role} WITH LOGIN NOSUPERUSER NOCREATEDB NOCREATEROLE "
                    "NOREPLICATION NOBYPASSRLS PASSWORD NULL"
                )
                for name, value in _ROLE_SETTINGS.items():
                    await session.execute(f"ALTER ROLE {role} SET {name} = {value}")
            await session.execute(f"GRANT pg_monitor, pg_use_reserved_connections TO {MONITOR_ROLE}")
        for statement in _SET_UP:
            await session.execute(statement)


async def grant_monitor_privileges(sessions: Sessions, owner: str, *, timeout: float = 10.0) -> None:
    """Grant what the roles lack, also on databases that were created since the last call. Raises Unavailable."""
    async with sessions.new("grant the monitor's privileges", timeout) as session:
        for (statement,) in await session.fetch(_MISSING_GRANTS, owner):
            await session.execute(statement)
