"""Give a joining writer the roles and their settings, which are not part of the copied database."""

from __future__ import annotations

from matriarch.sql.sessions import Connection

# $1 lists the roles that the target has. Matriarch's own roles are created by each instance's agent.
_MISSING = """
WITH missing AS (SELECT * FROM pg_authid WHERE rolname <> ALL ($1::name[]) AND rolname !~ '^(pg|matriarch)_')
SELECT 1, format('CREATE ROLE %I %sSUPERUSER %sINHERIT %sCREATEROLE %sCREATEDB %sLOGIN %sREPLICATION %sBYPASSRLS',
                 VARIADIC rolname::text || ARRAY(
                     SELECT CASE WHEN NOT has THEN 'NO' END
                       FROM unnest(ARRAY[rolsuper, rolinherit, rolcreaterole, rolcreatedb, rolcanlogin, rolreplication,
                                         rolbypassrls]) has))
          || format(' CONNECTION LIMIT %s PASSWORD %L', rolconnlimit, rolpassword)
          || coalesce(' VALID UNTIL ' || quote_literal(rolvaliduntil), '')
          || format('; COMMENT ON ROLE %I IS %L', rolname, shobj_description(oid, 'pg_authid'))
  FROM missing
UNION ALL
SELECT 2, format('GRANT %s TO %s WITH ADMIN %s, INHERIT %s, SET %s', roleid::regrole, member::regrole,
                 admin_option::text, inherit_option::text, set_option::text)
  FROM pg_auth_members
 WHERE EXISTS (SELECT FROM missing WHERE oid IN (roleid, member)) AND member::regrole::text !~ '^matriarch_'
ORDER BY 1
"""
# The statements contain password verifiers.
_NO_LOGGING = """
SET LOCAL log_statement = none; SET LOCAL log_min_duration_statement = -1; SET LOCAL log_min_error_statement = panic;
SET LOCAL pg_stat_statements.track_utility = off
"""
_SETTINGS = """
SELECT rolname, setdatabase <> 0, setconfig FROM pg_db_role_setting LEFT JOIN pg_roles r ON r.oid = setrole
 WHERE setdatabase IN (0, (SELECT oid FROM pg_database WHERE datname = current_database()))
   AND (setrole = 0 OR rolname !~ '^matriarch_')
"""
# ALTER ... SET would need each parameter's own quoting rules.
_SAVE_SETTINGS = """
WITH key AS (SELECT CASE WHEN $2 THEN d.oid ELSE 0 END AS database, coalesce(r.oid, 0) AS role
               FROM pg_database d LEFT JOIN pg_roles r ON rolname = $1
              WHERE datname = current_database() AND rolname IS NOT DISTINCT FROM $1),
     updated AS (UPDATE pg_db_role_setting SET setconfig = $3 FROM key
                  WHERE (setdatabase, setrole) = (database, role) RETURNING 1)
INSERT INTO pg_db_role_setting SELECT database, role, $3 FROM key WHERE NOT EXISTS (TABLE updated)
"""


async def copy_settings(source: Connection, target: Connection) -> None:
    """Copy ALTER DATABASE ... SET and ALTER ROLE ... SET, such as the application's search path."""
    await target.executemany(_SAVE_SETTINGS, [tuple(row) for row in await source.fetch(_SETTINGS)])


async def copy_roles(source: Connection, target: Connection) -> None:
    """Create the missing roles with their passwords and memberships. Existing roles are left as they are."""
    existing = await target.fetchval("SELECT array_agg(rolname) FROM pg_roles")
    if statements := await source.fetch(_MISSING, existing):
        async with target.transaction():
            await target.execute(_NO_LOGGING)
            await target.execute(";".join(statement for _, statement in statements))
