"""Give a joining writer the roles and their settings, which are not part of the copied database."""

from __future__ import annotations

from matriarch.sql.roles import read_roles, read_stored_settings
from matriarch.sql.sessions import Connection

# The statements contain password verifiers, and settings that may be secrets.
_NO_LOGGING = """
SET LOCAL log_statement = none; SET LOCAL log_min_duration_statement = -1; SET LOCAL log_min_error_statement = panic;
SET LOCAL pg_stat_statements.track_utility = off
"""


async def copy_settings(source: Connection, target: Connection) -> None:
    """Copy ALTER DATABASE ... SET and ALTER ROLE ... SET, such as the application's search path."""
    database = await source.fetchval("SELECT current_database()")
    roles = await read_roles(target, passwords=False)
    settings = [
        setting
        for setting in await read_stored_settings(source, ["", database])
        if not setting.role or (setting.role in roles and not setting.role.startswith("matriarch_"))
    ]
    resets = {f"ALTER {setting.subject} RESET ALL" for setting in settings}
    await _execute_unlogged(target, [*resets, *(setting.set_sql() for setting in settings)])


async def copy_roles(source: Connection, target: Connection) -> None:
    """Create the missing roles with their passwords and memberships. Existing roles are left as they are."""
    existing = await read_roles(target, passwords=False)
    # Matriarch's own roles are created by each instance's agent.
    roles = [r for r in (await read_roles(source, passwords=True)).values() if not r.name.startswith("matriarch_")]
    missing = {role.name: role for role in roles if not role.is_reserved and role.name not in existing}
    statements = [statement for role in missing.values() for statement in role.create_statements()]
    version = source.get_server_version().major
    for role in roles:
        for group, membership in role.groups.items():
            if role.name in missing or group in missing:
                statements.append(membership.grant_sql(role.name, version))
    await _execute_unlogged(target, statements)


async def _execute_unlogged(session: Connection, statements: list[str]) -> None:
    if statements:
        async with session.transaction():
            await session.execute(_NO_LOGGING)
            await session.execute(";".join(statements))
