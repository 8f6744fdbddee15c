"""Read a database's pg_cron jobs, and the code and the policies that they meet. No query runs a user's code."""

from __future__ import annotations

from collections.abc import Sequence

import asyncpg

from matriarch.decide.conditions import Condition
from matriarch.decide.database.cron_jobs import CronJob, cron_warnings, names_in
from matriarch.decide.database.desired import TableName
from matriarch.sql.sessions import Connection

_MAX_DEPTH = 10  # of functions and views that use each other

_JOBS = """
    SELECT coalesce(jobname, jobid::text), username, left(command, 10000) FROM cron.job
    WHERE active AND database = $1 ORDER BY jobid LIMIT 500
"""
# The tables with the schemas $1 and the names $2.
_LISTED = """
    SELECT c.*, nspname FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
    WHERE (nspname, relname) IN (SELECT * FROM unnest($1::name[], $2::name[]))
"""
# Each of the roles $3, with the listed tables of which it cannot see all rows. `applicable` has a row for each role,
# policy and command (r, w and d in pg_policy). Role 0 is PUBLIC.
# A role sees all rows if, for SELECT, UPDATE and DELETE, a policy allows them all and no restrictive one applies.
_FILTERED = f"""
    WITH applicable AS (
        SELECT r.oid AS role, polrelid, command, polpermissive, pg_get_expr(polqual, polrelid) = 'true' AS allows_all
        FROM pg_roles r, pg_policy, unnest(ARRAY['r', 'w', 'd']) command
        WHERE rolname = ANY ($3) AND polcmd::text IN (command, '*') AND polrelid IN (SELECT oid FROM ({_LISTED}) t)
          AND EXISTS (SELECT FROM unnest(polroles) id WHERE id = 0 OR pg_has_role(r.oid, id, 'USAGE')))
    SELECT rolname, nspname, relname FROM pg_roles r, ({_LISTED}) t
    WHERE rolname = ANY ($3) AND NOT rolsuper AND NOT rolbypassrls AND NOT (
        SELECT count(DISTINCT command) FILTER (WHERE polpermissive AND allows_all) = 3
               AND count(*) FILTER (WHERE NOT polpermissive AND NOT allows_all) = 0
        FROM applicable WHERE role = r.oid AND polrelid = t.oid)
    ORDER BY nspname, relname
"""  # noqa: S608 - made of constants
_POLICY_CODE = f"""
    SELECT pg_get_expr(polqual, polrelid) FROM pg_policy WHERE polrelid IN (SELECT oid FROM ({_LISTED}) t)
"""  # noqa: S608 - made of constants
# The custom variables, such as app.tenant, that each of the roles $1 gets at login, as `; SET name`.
_ROLE_SETTINGS = """
    SELECT rolname, string_agg('; SET ' || split_part(item, '=', 1), '') FROM pg_db_role_setting
    JOIN pg_roles r ON setrole IN (0, r.oid), unnest(setconfig) item
    WHERE rolname = ANY ($1) AND item ~ '^[^=]+[.][^=]+=.'
      AND setdatabase IN (0, (SELECT oid FROM pg_database WHERE datname = current_database()))
    GROUP BY rolname
"""
# The code of the user-defined functions and views with the names $1. A function's settings follow as SET statements.
# Code that runs as an owner who bypasses the policies is left out, and so is that of extensions.
_DEFINITIONS = """
    WITH exempt AS (SELECT oid FROM pg_roles WHERE rolsuper OR rolbypassrls), objects (name, class, id, code) AS (
        SELECT lower(proname), tableoid, oid, concat(
            coalesce(pg_get_function_sqlbody(oid), prosrc), '; SET ' || array_to_string(proconfig, '; SET '))
        FROM pg_proc
        WHERE lower(proname) = ANY ($1) AND oid >= 16384 AND NOT (prosecdef AND proowner IN (TABLE exempt))
        UNION ALL
        SELECT lower(relname), tableoid, oid, pg_get_viewdef(oid) FROM pg_class
        WHERE lower(relname) = ANY ($1) AND oid >= 16384 AND relkind IN ('v', 'm') AND relowner NOT IN (TABLE exempt))
    SELECT name, left(string_agg(code, ';'), 50000) FROM objects
    WHERE NOT EXISTS (SELECT FROM pg_depend WHERE (classid, objid, deptype) = (class, id, 'e'))
    GROUP BY name LIMIT 200
"""


async def read_jobs(connection: Connection, database: str) -> list[asyncpg.Record]:
    """Return the active jobs that run in `database`. The connection is to the database that pg_cron serves."""
    is_installed = await connection.fetchval("SELECT true FROM pg_extension WHERE extname = 'pg_cron'")
    return await connection.fetch(_JOBS, database) if is_installed else []


async def check_jobs(
    connection: Connection, jobs: Sequence[asyncpg.Record], tables: Sequence[TableName]
) -> list[Condition]:
    """Return a condition if the policies of `tables` hide rows from any of the jobs."""
    names = ([table.schema for table in tables], [table.name for table in tables])
    roles = [role for _, role, _ in jobs]
    filtered = await connection.fetch(_FILTERED, *names, roles)
    settings = {row[0]: row[1] for row in await connection.fetch(_ROLE_SETTINGS, roles)}
    cron_jobs = []
    for name, role, command in jobs:
        filtered_tables = [TableName(row["nspname"], row["relname"]) for row in filtered if row["rolname"] == role]
        cron_jobs.append(CronJob(name, command + settings.get(role, ""), filtered_tables))
    policies = [row[0] or "" for row in await connection.fetch(_POLICY_CODE, *names)]
    policies += (await _read_definitions(connection, policies)).values()
    definitions = await _read_definitions(connection, [job.code for job in cron_jobs])
    return cron_warnings(cron_jobs, definitions, ";".join(policies))


async def _read_definitions(connection: Connection, code: Sequence[str]) -> dict[str, str]:
    """Return the code of the functions and views that `code` names, directly or through others."""
    definitions: dict[str, str] = {}
    for _ in range(_MAX_DEPTH):
        names = {name for text in code for name in names_in(text)}
        rows = await connection.fetch(_DEFINITIONS, list(names - definitions.keys()))
        definitions |= {row[0]: row[1] for row in rows}
        code = [definition for _, definition in rows]
        if not code:
            break
    return definitions
