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


@dataclass(frozen=True, slots=True)
class Policies:
    condition: str  # true for the rows that every command with a policy may use
    allow_all: bool
    settings: frozenset[str]  # the custom settings that they read, such as app.tenant
    columns: frozenset[str]  # those that they read, in lower case


async def read_policies(session: Session, oid: int) -> Policies:
    rows = await session.fetch(_POLICIES, oid)
    required = [[row["condition"]] for row in rows if not row["permissive"]]
    permissive = [row for row in rows if row["permissive"]]
    required += [[row["condition"] for row in permissive if row["command"] in (command, "*")] for command in "rwd"]
    condition = " AND ".join(f"({' OR '.join(options)})" for options in required if options)
    code = condition + "".join(row[0] for row in await session.fetch(_FUNCTIONS, oid))
    settings = frozenset(re.findall(r"current_setting\s*\(\s*'(\w+\.[\w.]+)'", code.lower()))
    columns = frozenset(row[0] for row in await session.fetch(_COLUMNS, oid))
    return Policies(condition or "false", all("true" in options for options in required), settings, columns)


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
