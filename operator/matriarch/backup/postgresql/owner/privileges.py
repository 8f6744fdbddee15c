"""Reset privileges in a live database to PostgreSQL's defaults, which the GRANT statements of a dump start from.

Otherwise the role's default privileges would apply to every restored table, including those that they were revoked on.
"""

from __future__ import annotations

from collections.abc import Collection

from matriarch.postgres.sql import quote
from matriarch.sql.server import Session

_GRANTEE = "CASE grantee WHEN 0 THEN 'PUBLIC' ELSE grantee::regrole::text END"
_KINDS = {"r": "TABLES", "S": "SEQUENCES", "f": "FUNCTIONS", "T": "TYPES", "n": "SCHEMAS", "L": "LARGE OBJECTS"}
_DEFAULTS = f"""
    SELECT defaclrole::regrole::text AS role, nspname AS schema, defaclobjtype::text AS kind, built_in,
           {_GRANTEE} AS grantee, privilege_type AS privilege, is_grantable
    FROM pg_default_acl LEFT JOIN pg_namespace n ON n.oid = defaclnamespace, LATERAL (
        SELECT false AS built_in, * FROM aclexplode(nullif(defaclacl, '{{}}'))
        UNION ALL
        SELECT true, * FROM aclexplode(acldefault(replace(defaclobjtype::text, 'S', 's')::"char", defaclrole))
        WHERE defaclnamespace = 0) acl
    WHERE pg_has_role(defaclrole, 'USAGE') AND (defaclnamespace = 0 OR nspname = ANY ($1))
    ORDER BY built_in
"""  # noqa: S608 - made of constants
_SCHEMA_GRANTEES = f"""
    SELECT DISTINCT {_GRANTEE} FROM pg_namespace, aclexplode(nullif(nspacl, '{{}}'))
    WHERE nspname = $1 AND grantee <> nspowner
"""  # noqa: S608 - made of constants
_OBJECT_GRANTS = f"""
    SELECT DISTINCT o.kind, (pg_identify_object(o.tableoid, o.oid, 0)).identity, {_GRANTEE} FROM (
        SELECT 'TABLE', tableoid, oid, relnamespace, relowner, relacl FROM pg_class
        UNION ALL
        SELECT 'ROUTINE', tableoid, oid, pronamespace, proowner, proacl FROM pg_proc WHERE oid <> ALL ($2::oid[])
    ) o (kind, tableoid, oid, namespace, owner, acl) JOIN pg_namespace n ON n.oid = o.namespace,
    aclexplode(nullif(o.acl, '{{}}'))
    WHERE nspname = ANY ($1) AND pg_has_role(o.owner, 'USAGE') AND grantee <> o.owner
      AND (o.kind, grantee) <> ('ROUTINE', 0)
      AND NOT EXISTS (SELECT FROM pg_depend WHERE (classid, objid, deptype) = (o.tableoid, o.oid, 'e'))
"""  # noqa: S608 - made of constants


async def reset_object_grants(session: Session, schemas: Collection[str], kept_functions: Collection[int]) -> None:
    """Revoke what a provider's event triggers granted on the restored relations and functions."""
    for kind, identity, grantee in await session.fetch(_OBJECT_GRANTS, list(schemas), list(kept_functions)):
        await session.execute(f"REVOKE ALL ON {kind} {identity} FROM {grantee} CASCADE")


async def suspend_defaults(session: Session, schemas: Collection[str], *, discard_in_schemas: bool) -> list[str]:
    """Remove the default privileges that apply in the schemas, and return the statements that put them back."""
    undo = []
    for row in await session.fetch(_DEFAULTS, list(schemas)):
        alter = f"ALTER DEFAULT PRIVILEGES FOR ROLE {row['role']}"
        alter += f" IN SCHEMA {quote(row['schema'])}" if row["schema"] else ""
        privilege = f"{row['privilege']} ON {_KINDS[row['kind']]}"
        grant = f"{alter} GRANT {privilege} TO {row['grantee']}{' WITH GRANT OPTION' if row['is_grantable'] else ''}"
        revoke = f"{alter} REVOKE {privilege} FROM {row['grantee']}"
        await session.execute(grant if row["built_in"] else revoke)
        if not (row["schema"] and discard_in_schemas):
            undo.append(revoke if row["built_in"] else grant)
    return undo[::-1]


async def revoke_schema_grants(session: Session, schema: str) -> None:
    for (grantee,) in await session.fetch(_SCHEMA_GRANTEES, schema):
        await session.execute(f"REVOKE ALL ON SCHEMA {quote(schema)} FROM {grantee} CASCADE")


async def reset_schema_grants(session: Session, schemas: Collection[str]) -> None:
    """Reset the privileges on those of the schemas that the role owns."""
    owned = "SELECT nspname FROM pg_namespace WHERE nspname = ANY ($1) AND pg_has_role(nspowner, 'USAGE')"
    for (schema,) in await session.fetch(owned, list(schemas)):
        if schema != "public":
            await revoke_schema_grants(session, schema)
        elif session.get_server_version().major >= 15:  # Before, the starting point depends on pg_dump's version.
            await revoke_schema_grants(session, schema)
            await session.execute("GRANT USAGE ON SCHEMA public TO PUBLIC")
