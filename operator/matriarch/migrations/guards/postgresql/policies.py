"""Read what a table's row policies mean for the current role and settings."""
# ruff: noqa: S608 - only names and expressions that PostgreSQL has printed are interpolated

from __future__ import annotations

import re
from dataclasses import dataclass

from matriarch.sql.server import Session

_POLICIES = """
    SELECT polcmd::text AS command, polpermissive AS permissive, pg_get_expr(polqual, polrelid) AS condition
    FROM pg_policy WHERE polrelid = $1 AND polqual IS NOT NULL
      AND EXISTS (SELECT FROM unnest(polroles) role WHERE role = 0 OR pg_has_role(role, 'USAGE'))
"""
_COLUMNS = """
    SELECT lower(attname) FROM pg_policy p JOIN pg_depend ON (classid, objid, refobjid) = (p.tableoid, p.oid, polrelid)
    JOIN pg_attribute ON (attrelid, attnum) = (refobjid, refobjsubid) WHERE polrelid = $1
"""
# A policy's functions may call any other function.
_FUNCTIONS = """
    SELECT pg_get_functiondef(oid) FROM pg_proc
    WHERE oid >= 16384 AND prokind = 'f' AND (prosrc = '' OR prosrc ~* 'current_setting') AND EXISTS (
        SELECT FROM pg_policy p JOIN pg_depend ON (classid, objid) = (p.tableoid, p.oid)
        WHERE polrelid = $1 AND refclassid = 'pg_proc'::regclass)
"""
_COMMANDS = ("r", "w", "d")  # pg_policy.polcmd for SELECT, UPDATE and DELETE; "*" stands for all
_READS_CUSTOM_SETTING = re.compile(r"current_setting\s*\(\s*'(\w+\.[\w.]+)'")


@dataclass(frozen=True, slots=True)
class Policies:
    condition: str  # true for the rows that every command with a policy may use
    allow_all: bool
    settings: frozenset[str]  # the custom settings that they read, such as app.tenant
    columns: frozenset[str]  # those that they read, in lower case


async def read_policies(session: Session, oid: int) -> Policies:
    rows = await session.fetch(_POLICIES, oid)
    # A row must pass every restrictive policy, and for each command one of the permissive ones.
    required = [[row["condition"]] for row in rows if not row["permissive"]]
    permissive = [row for row in rows if row["permissive"]]
    for command in _COMMANDS:
        alternatives = [row["condition"] for row in permissive if row["command"] in (command, "*")]
        required.append(alternatives)
    clauses = [" OR ".join(alternatives) for alternatives in required if alternatives]
    condition = " AND ".join(f"({clause})" for clause in clauses)

    code = condition + "".join(definition for (definition,) in await session.fetch(_FUNCTIONS, oid))
    return Policies(
        condition=condition or "false",
        allow_all=all("true" in alternatives for alternatives in required),
        settings=frozenset(_READS_CUSTOM_SETTING.findall(code.lower())),
        columns=frozenset(name for (name,) in await session.fetch(_COLUMNS, oid)),
    )


async def was_set(session: Session, setting: str) -> bool:
    """Return whether the session has changed a setting from its value at login. Needs a transaction."""
    if not (value := await session.fetchval("SELECT current_setting($1, true)", setting)):
        return False
    await session.execute("SAVEPOINT matriarch_setting")
    default = await session.fetchval("SELECT set_config($1, NULL, true)", setting)
    await session.execute("ROLLBACK TO matriarch_setting; RELEASE matriarch_setting")
    return bool(value != default)


async def has_rows_outside(session: Session, oid: int, condition: str) -> bool:
    name = await session.fetchval("SELECT $1::oid::regclass::text", oid)
    return bool(await session.fetchval(f"SELECT EXISTS (SELECT 1 FROM {name} WHERE ({condition}) IS NOT TRUE)"))
