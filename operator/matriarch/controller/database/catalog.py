"""Read the facts about a database from PostgreSQL's catalogs. None of these queries runs a user's code."""

from __future__ import annotations

import json
from collections import defaultdict
from collections.abc import Collection, Mapping
from dataclasses import replace

from matriarch.api.role import is_superuser_equivalent
from matriarch.decide.database import audit, partitions, redaction
from matriarch.decide.database.desired import Audit, DesiredDatabase, TableName
from matriarch.decide.database.facts import (
    AuditLog,
    AuditTrigger,
    AvailableExtension,
    DatabaseFacts,
    ExistingDatabase,
    ExistingPolicy,
    Role,
    ServerFacts,
    Table,
)
from matriarch.decide.database.row_security import DEFINITION
from matriarch.postgres.config.preload import libraries
from matriarch.postgres.extension_objects import EXTENSION_SCHEMAS
from matriarch.postgres.managed_objects import (
    AUDIT_OWNER,
    AUDIT_WRITER,
    MARK_HOLDER,
    ROW_SECURITY_SCHEMA,
    existence_mark,
)
from matriarch.sql.sessions import Connection

_ROLES = """
    SELECT rolname, rolcanlogin,
           rolsuper OR EXISTS (SELECT FROM pg_roles s WHERE s.rolsuper AND pg_has_role(r.oid, s.oid, 'MEMBER')),
           ARRAY(SELECT DISTINCT pg_get_userbyid(roleid) FROM pg_auth_members WHERE member = r.oid)
    FROM pg_roles r
"""
_MEMBERS = """
    SELECT DISTINCT r.rolname FROM pg_roles r, pg_roles g
    WHERE g.rolname = ANY($1) AND pg_has_role(r.oid, g.oid, 'MEMBER')
"""
_DATABASE = """
    SELECT pg_get_userbyid(datdba), coalesce(datlocale, datcollate), datlocprovider = 'i'
    FROM pg_database WHERE datname = $1
"""
_MARK = """
    SELECT split_part(item, '=', 2) FROM pg_roles, unnest(rolconfig) item
    WHERE rolname = $1 AND split_part(item, '=', 1) = $2
"""
_SETTINGS = """
    SELECT current_setting('shared_preload_libraries'), current_setting('session_preload_libraries'),
           current_setting('cron.database_name', true),
           (SELECT split_part(item, '=', 2) FROM pg_db_role_setting, unnest(setconfig) item, pg_database d
            WHERE setrole = 0 AND setdatabase = d.oid AND datname = current_database() AND item LIKE 'pgaudit.log=%'),
           EXISTS (SELECT FROM pg_database WHERE datname = current_setting('cron.database_name', true) AND datallowconn)
"""
_EXTENSIONS = """
    WITH versions AS MATERIALIZED (SELECT * FROM pg_available_extension_versions)
    SELECT e.name, ARRAY(SELECT version FROM versions WHERE name = e.name ORDER BY 1), v.requires, v.schema,
           v.relocatable, e.installed_version,
           (SELECT nspname FROM pg_extension JOIN pg_namespace n ON n.oid = extnamespace WHERE extname = e.name),
           v.trusted
    FROM pg_available_extensions e JOIN versions v ON (v.name, v.version) = (e.name, e.default_version)
"""
# The schemas in which only superusers can create objects, and only they own functions, operators and types.
_PRIVATE_SCHEMAS = """
    WITH superusers AS (SELECT oid FROM pg_roles WHERE rolsuper)
    SELECT nspname FROM pg_namespace WHERE nspowner IN (TABLE superusers)
    AND NOT EXISTS (SELECT FROM aclexplode(nspacl)
                    WHERE privilege_type = 'CREATE' AND grantee NOT IN (TABLE superusers))
    AND oid NOT IN (SELECT pronamespace FROM pg_proc WHERE proowner NOT IN (TABLE superusers)
              UNION SELECT oprnamespace FROM pg_operator WHERE oprowner NOT IN (TABLE superusers)
              UNION SELECT typnamespace FROM pg_type WHERE typowner NOT IN (TABLE superusers))
"""
# The columns of table `c` with one of the audit's marks, each of which is a grantable column privilege.
_MARKED = f"""ARRAY(
    SELECT attname FROM pg_attribute, aclexplode(attacl) WHERE attrelid = c.oid AND NOT attisdropped
       AND grantee = to_regrole('{AUDIT_OWNER}') AND is_grantable AND privilege_type = '{{}}')
"""  # noqa: S608 - made of constants
_TABLES = f"""
    SELECT c.oid, nspname, relname, relrowsecurity, relforcerowsecurity,
           ARRAY(SELECT attname FROM pg_attribute WHERE attrelid = c.oid AND attnum > 0 AND NOT attisdropped),
           ARRAY(SELECT attname FROM pg_constraint, unnest(conkey) WITH ORDINALITY k (number, position), pg_attribute
                 WHERE conrelid = c.oid AND contype = 'p' AND attrelid = c.oid AND attnum = number ORDER BY position),
           {_MARKED.format(redaction.LOGGED)}, {_MARKED.format(redaction.REDACTED)},
           {_MARKED.format(redaction.WATCHED)}
    FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
    WHERE relkind IN ('r', 'p') AND (nspname, relname) IN (SELECT * FROM unnest($1::name[], $2::name[]))
"""  # noqa: S608 - made of constants
_POLICIES = f"""
    SELECT polrelid, polname, coalesce(obj_description(oid, 'pg_policy'), ''), {DEFINITION}
    FROM pg_policy WHERE polrelid = ANY ($1)
"""  # noqa: S608 - made of constants
# The functions' sources, provided that their owner and settings ($1) are intact and the event triggers $2 are enabled.
_PARTITION_FUNCTIONS = f"""
    SELECT proname, prosrc FROM pg_proc JOIN pg_namespace n ON n.oid = pronamespace JOIN pg_roles r ON r.oid = proowner
    WHERE nspname = '{ROW_SECURITY_SCHEMA}' AND rolsuper AND nspowner = proowner AND proconfig = $1
      AND $2::name[] <@ ARRAY(SELECT evtname FROM pg_event_trigger WHERE evtenabled = 'A')
"""  # noqa: S608 - made of constants
_PARENTS = """
    SELECT c.oid, nspname, relname FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
    WHERE format('%s.%s', nspname, relname) = ANY ($1) AND (relhassubclass OR c.oid = ANY ($2))
"""
# For each table: whether a partition needs a repair that the owner can make, and the partitions that it cannot alter.
_REPAIRS = f"""
    SELECT root, bool_or(is_alterable), array_agg(DISTINCT oid::regclass::text) FILTER (WHERE NOT is_alterable)
    FROM ({partitions.REPAIRS}) repairs GROUP BY root
"""  # noqa: S608 - made of constants
# In tgargs, each argument is in the database's encoding and ends with a zero byte.
_TRIGGERS = """
    SELECT n.nspname, relname, tgname, f.nspname, tgtype,
           ARRAY(SELECT convert_from(decode(hex[1], 'hex'), getdatabaseencoding())
                 FROM regexp_matches(encode(tgargs, 'hex'), '((?:..)*?)00', 'g') hex),
           tgenabled IN ('O', 'A') AND tgqual IS NULL AND cardinality(tgattr::int2[]) = 0 AND proname = $2,
           tgparentid <> 0 OR n.nspname = '_timescaledb_internal'
    FROM pg_trigger JOIN pg_class c ON c.oid = tgrelid JOIN pg_namespace n ON n.oid = relnamespace
    JOIN pg_proc p ON p.oid = tgfoid JOIN pg_namespace f ON f.oid = pronamespace
    WHERE tgname = ANY ($1) AND relpersistence <> 't'
"""
# One row if the log exists in schema $1. Its columns are:
#   1. the trigger function's source, or NULL if that function or the redacting one is not as it was installed
#   2. whether the log has the right owner, the writer can insert, and the role $2 can read
#   3. the other roles that can change the log
#   4. the log's comment
_AUDIT_LOG = f"""
    SELECT (SELECT prosrc FROM pg_proc WHERE pronamespace = n.oid AND proname = '{audit.FUNCTION}' AND pronargs = 0
              AND prosecdef AND proconfig = $3 AND proowner = '{AUDIT_WRITER}'::regrole AND EXISTS (
                  SELECT FROM pg_proc p JOIN pg_roles r ON r.oid = proowner
                  WHERE pronamespace = n.oid AND proname = '{audit.REDACT_FUNCTION}' AND prosrc = $4 AND prosecdef
                    AND proconfig = $3 AND rolsuper AND has_function_privilege('{AUDIT_WRITER}', p.oid, 'EXECUTE'))),
           relowner = nspowner AND has_column_privilege('{AUDIT_WRITER}', c.oid, 'action', 'INSERT')
               AND has_schema_privilege('{AUDIT_WRITER}', n.oid, 'USAGE') AND has_table_privilege($2, c.oid, 'SELECT'),
           ARRAY(SELECT DISTINCT CASE grantee WHEN 0 THEN 'PUBLIC' ELSE grantee::regrole::text END
                 FROM aclexplode(relacl)
                 WHERE grantee <> relowner AND privilege_type IN ('INSERT', 'UPDATE', 'DELETE', 'TRUNCATE', 'TRIGGER')),
           coalesce(obj_description(c.oid, 'pg_class'), '')
    FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
    WHERE nspname = $1 AND nspowner = '{AUDIT_OWNER}'::regrole AND relname = '{audit.LOG}' AND relkind = 'r'
"""  # noqa: S608 - made of constants


async def read_server(connection: Connection, database: str) -> ServerFacts:
    rows = await connection.fetch(_ROLES)
    equivalents = [row[0] for row in rows if is_superuser_equivalent(row[0])]
    in_control = {row[0] for row in await connection.fetch(_MEMBERS, equivalents)}
    roles = {row[0]: Role(row[1], row[2], tuple(row[3]), row[0] in in_control) for row in rows}
    database_row = await connection.fetchrow(_DATABASE, database)
    marked_by = await connection.fetchval(_MARK, MARK_HOLDER, existence_mark(database))
    return ServerFacts(roles, ExistingDatabase(*database_row) if database_row else None, marked_by or "")


async def read_database(connection: Connection, desired: DesiredDatabase, owner: str) -> DatabaseFacts:
    ((at_start, at_login, cron_database, pgaudit_log, cron_is_open),) = await connection.fetch(_SETTINGS)
    schemas = await connection.fetch("SELECT nspname, pg_get_userbyid(nspowner) FROM pg_namespace")
    extensions = await connection.fetch(_EXTENSIONS)
    triggers = await connection.fetch(_TRIGGERS, list(audit.TRIGGERS), audit.FUNCTION)
    tables = await _read_tables(connection, desired.tables, {entry.table for entry in desired.row_security})
    settings = [f"{name}={value}" for name, value in partitions.SETTINGS.items()]
    functions = await connection.fetch(_PARTITION_FUNCTIONS, settings, list(partitions.EVENT_TRIGGERS))
    return DatabaseFacts(
        schemas={row[0]: row[1] for row in schemas},
        extensions={
            name: AvailableExtension(tuple(versions), tuple(requires or ()), *others)
            for name, versions, requires, *others in extensions
        },
        private_schemas=frozenset(row[0] for row in await connection.fetch(_PRIVATE_SCHEMAS)),
        extension_schemas=frozenset(row[0] for row in await connection.fetch(EXTENSION_SCHEMAS)),
        libraries=libraries(at_start),
        session_libraries=libraries(at_login),
        cron_database=cron_database,
        pgaudit_log=pgaudit_log,
        cron_database_is_open=cron_is_open,
        tables=tables | await _read_partitions(connection, desired, owner, tables),
        partition_functions={row[0]: row[1] for row in functions},
        audit_triggers=tuple(
            AuditTrigger(TableName(schema, table), name, function_schema, events, tuple(arguments), fires, inherited)
            for schema, table, name, function_schema, events, arguments, fires, inherited in triggers
        ),
        audit_log=await _read_audit_log(connection, desired.audit, owner) if desired.audit.tables else None,
    )


async def _read_tables(
    connection: Connection, names: Collection[TableName], with_policies: Collection[TableName]
) -> dict[TableName, Table]:
    rows = await connection.fetch(_TABLES, [name.schema for name in names], [name.name for name in names])
    oids = [row[0] for row in rows if TableName(row[1], row[2]) in with_policies]
    policies: dict[int, dict[str, ExistingPolicy]] = defaultdict(dict)
    for oid, name, comment, definition in await connection.fetch(_POLICIES, oids):  # waits for exclusive table locks
        policies[oid][name] = ExistingPolicy(comment, definition)
    return {
        TableName(schema, name): Table(
            enabled,
            forced,
            policies[oid],
            tuple(columns),
            tuple(key),
            frozenset(logged),
            frozenset(redacted),
            frozenset(watched),
        )
        for oid, schema, name, enabled, forced, columns, key, logged, redacted, watched in rows
    }


async def _read_partitions(
    connection: Connection, desired: DesiredDatabase, owner: str, tables: Mapping[TableName, Table]
) -> dict[TableName, Table]:
    """Return those of the tables with row security that have partitions or chunks, with the facts about these."""
    if not desired.has_policies:
        return {}
    names = partitions.listed_tables(desired)
    has_timescaledb = await connection.fetchval(f"SELECT {partitions.HAS_TIMESCALEDB}")
    hypertables = await connection.fetchval(f"SELECT {partitions.HYPERTABLES}") if has_timescaledb else []
    parents = {row[0]: TableName(*row[1:]) for row in await connection.fetch(_PARENTS, names, hypertables)}
    if not parents:
        return {}

    async with connection.transaction():
        set_statements = [f"SET LOCAL {name} = {value}" for name, value in partitions.SETTINGS.items()]
        await connection.execute("; ".join(set_statements))
        rows = await connection.fetch(_REPAIRS, list(parents), names, hypertables, owner)
    outdated = {root for root, is_repairable, _ in rows if is_repairable}
    unprotectable = {root: unalterable for root, _, unalterable in rows}
    return {
        name: replace(
            tables[name],
            is_hypertable=oid in hypertables,
            has_partitions=oid not in hypertables,
            has_outdated_partitions=oid in outdated,
            unprotectable_partitions=tuple(unprotectable.get(oid) or ()),
        )
        for oid, name in parents.items()
        if name in tables
    }


async def _read_audit_log(connection: Connection, settings: Audit, owner: str) -> AuditLog | None:
    options = list(audit.FUNCTION_SETTINGS)
    row = await connection.fetchrow(_AUDIT_LOG, settings.schema, owner, options, audit.REDACT_SOURCE)
    if row is None:
        return None
    expired = settings.retention_days > 0 and bool(await connection.fetch(audit.expired_entries(settings, 1)))
    function_source, has_privileges, writers, comment = row
    _, _, recorded = comment.partition(audit.EXPECTED_PREFIX)
    return AuditLog(function_source, has_privileges, tuple(writers), expired, json.loads(recorded or "{}"))
