"""Read the facts of the security audit from PostgreSQL's catalogs. What cannot be read becomes a note."""

from __future__ import annotations

import asyncio
import time
from dataclasses import replace

from matriarch.insights.postgresql.reader import Reader
from matriarch.insights.security.facts import (
    DatabaseUser,
    DefinerFunction,
    HbaRule,
    PlainSessions,
    PublicDefault,
    PublicGrant,
    Role,
    ServerSettings,
    UnprotectedPartitions,
)
from matriarch.insights.security.passwords import is_guessable
from matriarch.postgres.partitions import UNPROTECTED_PARTITIONS

PASSWORD_SECONDS = 30.0  # for testing all verifiers

_SETTINGS = """
    SELECT current_setting('server_version_num')::int, current_setting('ssl')::bool, current_setting('listen_addresses')
"""
_HBA = """
    SELECT line_number, type, database, user_name, address, netmask, auth_method, error IS NOT NULL
    FROM pg_hba_file_rules
"""
_PLAIN_SESSIONS = """
    SELECT a.usename, host(a.client_addr), count(*)
    FROM pg_stat_activity a JOIN pg_stat_ssl s USING (pid) LEFT JOIN pg_stat_gssapi g USING (pid)
    WHERE NOT s.ssl AND g.encrypted IS NOT TRUE AND a.client_addr IS NOT NULL AND a.usename IS NOT NULL
    GROUP BY a.usename, host(a.client_addr) ORDER BY count(*) DESC, a.usename, host(a.client_addr)
"""
# OID 10 is the bootstrap superuser. `groups` has the role itself and all roles of which it is a member, at any depth.
_ROLES = """
    SELECT rolname, rolsuper, rolcanlogin, oid = 10,
           ARRAY(WITH RECURSIVE held (id) AS (
                     SELECT r.oid UNION SELECT roleid FROM pg_auth_members JOIN held ON member = id)
                 SELECT pg_get_userbyid(id) FROM held) AS groups,
           oid IN (SELECT usesysid FROM pg_stat_activity WHERE pid <> pg_backend_pid()) IS TRUE AS is_connected
    FROM pg_roles r WHERE rolcanlogin OR rolsuper ORDER BY rolname
"""
# A rotation's login role has the setting `role`, and uses only the privileges of that role.
_DATABASE_USERS = """
    SELECT rolname, r.oid = datdba FROM pg_roles r, pg_database d
    WHERE datname = current_database() AND NOT rolsuper AND rolname !~ '^matriarch_' AND (r.oid = datdba OR rolname IN (
        SELECT coalesce((SELECT substr(item, 6) FROM unnest(rolconfig) item WHERE item ^@ 'role='), rolname)
        FROM pg_stat_activity JOIN pg_roles login ON login.oid = usesysid
        WHERE datid = d.oid AND pid <> pg_backend_pid()))
    ORDER BY rolname
"""
_VERIFIERS = "SELECT rolname, rolpassword FROM pg_authid WHERE rolcanlogin"

# `objects` has the ACL of each relation, column and routine. `grants` has what PUBLIC (grantee 0) was granted on them
# after their installation, and its CREATE privilege on schemas and on the database.
# pg_init_privs has the privileges that initdb and extensions set. Functions are executable by PUBLIC by default, so
# only those that started with other privileges are of interest.
_PUBLIC_GRANTS = """
    WITH objects (kind, name, schema, class, oid, part, acl, owner, columns) AS (
        SELECT 'TABLE', oid::regclass::text, relnamespace, tableoid, oid, 0, relacl, relowner, '' FROM pg_class
        UNION ALL
        SELECT 'TABLE', c.oid::regclass::text, relnamespace, c.tableoid, c.oid, attnum, attacl, relowner,
               format(' (%I)', attname)
        FROM pg_attribute JOIN pg_class c ON c.oid = attrelid WHERE attacl IS NOT NULL AND NOT attisdropped
        UNION ALL
        SELECT 'ROUTINE', p.oid::regprocedure::text, pronamespace, p.tableoid, p.oid, 0, proacl, proowner, ''
        FROM pg_proc p JOIN pg_init_privs ON (classoid, objoid) = (p.tableoid, p.oid)
    ), grants AS (
        SELECT kind, name, privilege_type, schema = 'pg_catalog'::regnamespace AS is_catalog, owner, columns
        FROM objects o, aclexplode(acl) a
        WHERE acl IS NOT NULL AND grantee = 0 AND schema IS DISTINCT FROM to_regnamespace('information_schema')
          AND NOT EXISTS (
            SELECT FROM pg_init_privs, aclexplode(initprivs) i
            WHERE (classoid, objoid, objsubid) = (o.class, o.oid, o.part)
              AND i.grantee = 0 AND i.privilege_type = a.privilege_type)
        UNION ALL
        SELECT 'SCHEMA', quote_ident(nspname), 'CREATE', false, nspowner, '' FROM pg_namespace
        WHERE nspname !~ '^pg_(toast_)?temp_' AND has_schema_privilege('public', oid, 'CREATE')
        UNION ALL
        SELECT 'DATABASE', quote_ident(datname), 'CREATE', false, datdba, '' FROM pg_database
        WHERE datname = current_database() AND has_database_privilege('public', oid, 'CREATE')
    )
    SELECT kind, name, array_agg(DISTINCT privilege_type), is_catalog, pg_get_userbyid(owner),
           array_agg(DISTINCT privilege_type || columns)
    FROM grants GROUP BY kind, name, is_catalog, pg_get_userbyid(owner) ORDER BY kind, name
"""
_PUBLIC_DEFAULTS = """
    SELECT defaclrole::regrole::text AS creator, nullif(defaclnamespace, 0)::regnamespace::text AS schema_name,
           CASE defaclobjtype WHEN 'r' THEN 'TABLES' WHEN 'S' THEN 'SEQUENCES' ELSE 'SCHEMAS' END AS kind,
           array_agg(DISTINCT privilege_type)
    FROM pg_default_acl, aclexplode(defaclacl) WHERE grantee = 0 AND defaclobjtype IN ('r', 'S', 'n')
    GROUP BY creator, schema_name, kind ORDER BY creator, schema_name, kind
"""
# The columns are the fields of DefinerFunction. `substr(setting, 13)` is the value after `search_path=`.
_DEFINER_FUNCTIONS = """
    SELECT p.oid::regprocedure::text, quote_ident(nspname), rolname, rolsuper,
           has_function_privilege('public', p.oid, 'EXECUTE')
               AND prorettype NOT IN ('trigger'::regtype, 'event_trigger'::regtype),
           (SELECT substr(setting, 13) FROM unnest(proconfig) setting WHERE setting ^@ 'search_path='),
           lanname NOT IN ('c', 'internal') AND prosrc <> '',
           ARRAY(SELECT substr(setting, 13) FROM pg_db_role_setting, unnest(setconfig) setting
                 WHERE setting ^@ 'search_path=' AND setrole IN (0, proowner)
                   AND setdatabase IN (0, (SELECT oid FROM pg_database WHERE datname = current_database()))
                 ORDER BY setrole DESC, setdatabase DESC)
    FROM pg_proc p JOIN pg_namespace n ON n.oid = pronamespace JOIN pg_roles r ON r.oid = proowner
         JOIN pg_language l ON l.oid = prolang
    WHERE prosecdef AND NOT EXISTS (SELECT FROM pg_depend WHERE (classid, objid, deptype) = (p.tableoid, p.oid, 'e'))
    ORDER BY 1
"""
_PROTECTED_TABLES = """
    SELECT c.oid::regclass::text FROM pg_class c
    WHERE relrowsecurity AND EXISTS (SELECT FROM pg_policy WHERE polrelid = c.oid)
      AND NOT EXISTS (SELECT FROM pg_depend WHERE (classid, objid, deptype) = (c.tableoid, c.oid, 'e'))
    ORDER BY 1
"""
# The owner cannot do without its partitions. A member of a role with BYPASSRLS, such as its rotated login, is exempt.
_UNPROTECTED_PARTITIONS = f"""
    SELECT protected::regclass::text AS table_name, count(DISTINCT c.oid), min(c.oid::regclass::text),
           array_agg(DISTINCT rolname)
    FROM ({UNPROTECTED_PARTITIONS}) found JOIN pg_class c ON c.oid = partition, pg_roles r
    WHERE rolname !~ '^(pg|matriarch)_' AND NOT pg_has_role(r.oid, relowner, 'MEMBER')
      AND NOT EXISTS (SELECT FROM pg_roles exempt WHERE rolbypassrls AND pg_has_role(r.oid, exempt.oid, 'MEMBER'))
      AND has_schema_privilege(r.oid, relnamespace, 'USAGE')
      AND (has_any_column_privilege(r.oid, c.oid, 'SELECT, INSERT, UPDATE')
           OR has_table_privilege(r.oid, c.oid, 'DELETE'))
    GROUP BY table_name ORDER BY table_name
"""  # noqa: S608 - made of constants
_EXTENSIONS = """
    SELECT extname, coalesce(default_version, extversion), extversion
    FROM pg_extension LEFT JOIN pg_available_extensions ON name = extname ORDER BY 1
"""


async def read_settings(reader: Reader) -> ServerSettings:
    return ServerSettings(*(await reader.fetch(_SETTINGS))[0])


async def read_hba_rules(reader: Reader) -> list[HbaRule]:
    rows = await reader.try_fetch("the rules of pg_hba.conf", _HBA) or []
    if invalid := [str(row[0]) for row in rows if row[-1]]:
        reader.notes.append(
            f"Not checked: the pg_hba rules in effect. The file is invalid in line {', '.join(invalid)}, so the server "
            "may still use an earlier one."
        )
    return [HbaRule(*row[:-1]) for row in rows if not row[-1]]


async def read_plain_sessions(reader: Reader) -> list[PlainSessions]:
    if not (await reader.fetch("SELECT pg_has_role('pg_read_all_stats', 'USAGE')"))[0][0]:
        reader.notes.append("Not checked: TLS in the sessions of other roles. That needs the role pg_monitor.")
    return [PlainSessions(*row) for row in await reader.try_fetch("sessions without TLS", _PLAIN_SESSIONS) or ()]


async def read_roles(reader: Reader) -> list[Role]:
    """Return superusers and login roles. Their verifiers are tested here, and go no further."""
    roles = [
        Role(row[0], row[1], row[2], row[3], groups=tuple(row["groups"]), is_connected=row["is_connected"])
        for row in await reader.try_fetch("superusers", _ROLES) or ()
    ]
    verifiers = dict(map(tuple, await reader.try_fetch("passwords", _VERIFIERS) or ()))
    deadline = time.monotonic() + PASSWORD_SECONDS
    untested = []
    for index, role in enumerate(roles):
        if stored := verifiers.get(role.name):
            guessable = (
                await asyncio.to_thread(is_guessable, role.name, stored) if time.monotonic() < deadline else None
            )
            if guessable is None:
                untested.append(role.name)
            roles[index] = replace(
                role, password="md5" if stored.startswith("md5") else "scram", is_guessable=bool(guessable)
            )
        elif role.name in verifiers:
            roles[index] = replace(role, password="none")  # noqa: S106 - the kind of verifier
    if untested:
        names = ", ".join(untested[:5]) + (f" and {len(untested) - 5} more" if len(untested) > 5 else "")
        reader.notes.append(f"Not checked: the password strength of {names}. Testing would take too long.")
    return roles


async def read_database_users(reader: Reader) -> list[DatabaseUser]:
    return [DatabaseUser(*row) for row in await reader.try_fetch("connected roles", _DATABASE_USERS) or ()]


async def read_public_grants(reader: Reader) -> list[PublicGrant]:
    return [PublicGrant(*row) for row in await reader.try_fetch("grants to PUBLIC", _PUBLIC_GRANTS) or ()]


async def read_public_defaults(reader: Reader) -> list[PublicDefault]:
    return [PublicDefault(*row) for row in await reader.try_fetch("default privileges", _PUBLIC_DEFAULTS) or ()]


async def read_definer_functions(reader: Reader) -> list[DefinerFunction]:
    rows = await reader.try_fetch("SECURITY DEFINER functions", _DEFINER_FUNCTIONS)
    return [DefinerFunction(*row) for row in rows or ()]


async def read_protected_tables(reader: Reader) -> list[str]:
    return [name for (name,) in await reader.try_fetch("row security", _PROTECTED_TABLES) or ()]


async def read_unprotected_partitions(reader: Reader) -> list[UnprotectedPartitions]:
    rows = await reader.try_fetch("row security of partitions", _UNPROTECTED_PARTITIONS)
    return [UnprotectedPartitions(*row) for row in rows or ()]


async def read_extension_versions(reader: Reader) -> list[tuple[str, str, str]]:
    rows = await reader.try_fetch("the versions of extensions", _EXTENSIONS)
    return [(name, packaged, installed) for name, packaged, installed in rows or ()]
