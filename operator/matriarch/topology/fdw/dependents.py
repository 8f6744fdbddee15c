"""Carry what depends on a table over to the router that replaces it.

Views, functions, triggers and policies refer to a table by its OID, so they are dropped and created again. Nothing is
dropped with CASCADE, and a kind of object that this module does not know is an obstacle. The session's search path
must be pg_catalog.
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass

from matriarch.sql.grants import ON_RELATIONS, ON_ROUTINES, read_default_grants, read_grants
from matriarch.sql.sessions import Connection
from matriarch.topology.fdw.dependencies import Dependencies, ObjectId, reachable

_FIRING = "CASE {} WHEN 'D' THEN 'DISABLE' WHEN 'R' THEN 'ENABLE REPLICA' WHEN 'A' THEN 'ENABLE ALWAYS' END"
# Each query returns the keyword, the owner and the definition, or no row if the object cannot be created again.
_DEFINITIONS = {
    "pg_class": """
        SELECT kind, relowner, CASE relkind WHEN 'i' THEN pg_get_indexdef(oid) ELSE concat(
            'CREATE ', kind, ' ', oid::regclass, ' WITH (' || array_to_string(reloptions, ', ') || ')',
            ' AS ', rtrim(pg_get_viewdef(oid), ';'), CASE relkind WHEN 'm' THEN ' WITH NO DATA' END) END
        FROM pg_class JOIN (VALUES ('v', 'VIEW'), ('m', 'MATERIALIZED VIEW'), ('i', 'INDEX')) kinds(code, kind)
            ON code = relkind::text WHERE oid = $1""",
    "pg_proc": "SELECT 'ROUTINE', proowner, pg_get_functiondef(oid) FROM pg_proc WHERE oid = $1 AND prokind <> 'a'",
    "pg_statistic_ext": """
        SELECT 'STATISTICS', stxowner, pg_get_statisticsobjdef(oid) FROM pg_statistic_ext WHERE oid = $1""",
    # Foreign tables cannot have constraint triggers or transition tables.
    "pg_trigger": f"""
        SELECT 'TRIGGER', relowner, concat(pg_get_triggerdef(t.oid),
            ';ALTER TABLE ' || c.oid::regclass || ' ' || {_FIRING.format("tgenabled")}
            || ' TRIGGER ' || quote_ident(tgname))
        FROM pg_trigger t JOIN pg_class c ON c.oid = tgrelid
        WHERE t.oid = $1 AND tgconstraint = 0 AND tgoldtable IS NULL AND tgnewtable IS NULL
            AND has_function_privilege(relowner, tgfoid, 'EXECUTE')""",  # noqa: S608
    "pg_rewrite": f"""
        SELECT 'RULE', relowner, concat(pg_get_ruledef(r.oid),
            'ALTER TABLE ' || c.oid::regclass || ' ' || {_FIRING.format("ev_enabled")}
            || ' RULE ' || quote_ident(rulename))
        FROM pg_rewrite r JOIN pg_class c ON c.oid = ev_class WHERE r.oid = $1""",  # noqa: S608
    "pg_policy": """
        SELECT 'POLICY', relowner, concat(
            format('CREATE POLICY %I ON %s AS %s FOR %s TO ', polname, polrelid::regclass, permissive, cmd),
            (SELECT string_agg(quote_ident(role), ', ') FROM unnest(roles) role),
            ' USING (' || qual || ')', ' WITH CHECK (' || with_check || ')')
        FROM pg_policy p JOIN pg_class c ON c.oid = polrelid JOIN pg_namespace n ON n.oid = relnamespace
        JOIN pg_policies ON (schemaname, tablename, policyname) = (nspname, relname, polname) WHERE p.oid = $1""",
}
_GRANTS = {"pg_class": (ON_RELATIONS, "c.oid = $1"), "pg_proc": (ON_ROUTINES, "p.oid = $1")}
_IDENTITY = "SELECT identity FROM pg_identify_object($1::text::regclass, $2, 0)"
# Dependents that are not carried over: foreign keys, TOAST tables and the operator's own trigger.
_STAYS = """
SELECT 'pg_constraint', oid FROM pg_constraint WHERE contype = 'f'
UNION ALL SELECT 'pg_class', oid FROM pg_class WHERE relnamespace = 'pg_toast'::regnamespace
UNION ALL SELECT 'pg_trigger', oid FROM pg_trigger WHERE tgname = 'matriarch_guard'
"""
# The numbered statements that restore the properties of the object with catalog $1, OID $2, name $3 and keyword $4. $5
# lists the grantees of default privileges. `object` has a row only if the object can have privileges.
# Default privileges apply to the new object, so they are revoked before the old privileges are granted.
_PROPERTIES = """
WITH object(kind, owner) AS (
    SELECT CASE relkind WHEN 'S' THEN 'SEQUENCE' ELSE 'TABLE' END, relowner
    FROM pg_class WHERE $1::text = 'pg_class' AND oid = $2 AND relkind <> 'i'
    UNION ALL SELECT 'ROUTINE', proowner FROM pg_proc WHERE $1 = 'pg_proc' AND oid = $2
), columns AS (SELECT * FROM pg_attribute WHERE $1 = 'pg_class' AND attrelid = $2 AND NOT attisdropped)
SELECT 1, format('ALTER %s %s OWNER TO %s', kind, $3::text, owner::regrole) FROM object WHERE kind <> 'SEQUENCE'
UNION ALL SELECT 2, format('REVOKE ALL ON %s %s FROM %s, %s', kind, $3, owner::regrole, $5::text) FROM object
UNION ALL SELECT 3, format('COMMENT ON %s %s%s IS %L', CASE objsubid WHEN 0 THEN $4::text ELSE 'COLUMN' END, $3,
    '.' || quote_ident(attname), description)
FROM pg_description LEFT JOIN columns ON attnum = objsubid WHERE (classoid, objoid) = ($1::regclass, $2)
UNION ALL SELECT 4, format('ALTER TABLE %s %s ROW LEVEL SECURITY', $3, action)
FROM pg_class, LATERAL (VALUES ('ENABLE', relrowsecurity), ('FORCE', relforcerowsecurity)) flags(action, is_set)
WHERE $1 = 'pg_class' AND oid = $2 AND is_set
ORDER BY 1
"""


@dataclass(frozen=True, slots=True)
class Dependent:
    owner: int
    drop: str
    create: str
    refresh: str | None  # of a materialized view that has rows


async def find_dependents(
    session: Connection, dependencies: Dependencies, tables: Collection[ObjectId]
) -> dict[ObjectId, Dependent | None]:
    """Return all that depends on the tables, in the order for dropping. None stands for what cannot be carried over."""
    parts = {part for table in tables for part in dependencies.parts[table]}
    stays = {ObjectId(*row) for row in await session.fetch(_STAYS)} | parts | set(tables)
    dependent_ids = reachable(tables, lambda object_id: dependencies.users[object_id] - stays)
    return {
        object_id: await _read_dependent(session, object_id) for object_id in dependent_ids if object_id not in stays
    }


async def _read_dependent(session: Connection, object_id: ObjectId) -> Dependent | None:
    catalog, oid = object_id
    row = await session.fetchrow(_DEFINITIONS[catalog], oid) if catalog in _DEFINITIONS else None
    if row is None:
        return None
    kind, owner, definition = row
    name = await session.fetchval(_IDENTITY, catalog, oid)
    populated = "SELECT relispopulated FROM pg_class WHERE oid = $1"
    has_rows = kind == "MATERIALIZED VIEW" and await session.fetchval(populated, oid)
    properties = await read_properties(session, object_id, kind)
    return Dependent(
        owner=owner,
        drop=f"DROP {kind} {name}",
        create=f"{definition};{properties}",
        refresh=f"REFRESH {kind} {name}" if has_rows else None,
    )


async def read_properties(session: Connection, object_id: ObjectId, kind: str) -> str:
    """Return the statements that give a new object of this name the owner, privileges, comments and row security."""
    catalog, oid = object_id
    default_grantees = {"PUBLIC", *(default.grant.grantee_sql for default in await read_default_grants(session))}
    name = await session.fetchval(_IDENTITY, catalog, oid)
    rows = await session.fetch(_PROPERTIES, catalog, oid, name, kind, ", ".join(default_grantees))
    statements = [statement for _, statement in rows]
    if catalog in _GRANTS:
        grants = await read_grants(session, *_GRANTS[catalog], oid)
        statements += [grant.grant_sql() for grant in grants]
    return ";".join(statements)
