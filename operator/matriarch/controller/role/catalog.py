"""Read roles and privileges from PostgreSQL's catalogs, with a fixed number of queries."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection

from matriarch.decide.role.facts import ActualRole, DatabaseCatalog, Membership, Relation, Target
from matriarch.postgres.extension_objects import EXTENSION_RELATIONS, EXTENSION_SCHEMAS
from matriarch.postgres.partitions import UNPROTECTED_PARTITIONS
from matriarch.sql import roles as server_roles
from matriarch.sql.sessions import Connection

_DATABASE = """
SELECT pg_get_userbyid(datdba),
       ARRAY(SELECT rolname FROM pg_roles r WHERE rolname = ANY($1) AND has_database_privilege(r.oid, d.oid, 'CONNECT'))
FROM pg_database d WHERE datname = current_database()
"""

_SCHEMAS = "SELECT nspname, pg_get_userbyid(nspowner) FROM pg_namespace WHERE nspname = ANY($1)"

# The last column is the table that owns a sequence.
_RELATIONS = """
SELECT c.oid, CASE relkind WHEN 'S' THEN 'SEQUENCE' ELSE 'TABLE' END, nspname, relname, pg_get_userbyid(relowner),
       (SELECT min(t.relname) FROM pg_depend JOIN pg_class t ON t.oid = refobjid
        WHERE c.relkind = 'S' AND classid = 'pg_class'::regclass AND objid = c.oid
          AND refclassid = 'pg_class'::regclass AND deptype IN ('a', 'i'))
FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
WHERE nspname = ANY($1) AND relkind IN ('r', 'p', 'v', 'm', 'f', 'S')
"""

_PARTITIONS = f"""
SELECT c.oid, n.nspname, c.relname, tn.nspname, t.relname FROM ({UNPROTECTED_PARTITIONS}) found
JOIN pg_class c ON c.oid = partition JOIN pg_namespace n ON n.oid = c.relnamespace
JOIN pg_class t ON t.oid = protected JOIN pg_namespace tn ON tn.oid = t.relnamespace
WHERE n.nspname = ANY($1) OR tn.nspname = ANY($1)
"""  # noqa: S608 - made of constants

# A superuser grants and revokes in the name of the object's owner, so only the owner's grants count. Relations with the
# same privileges share a row, which keeps the response small.
_RELATION_PRIVILEGES = """
SELECT rolname, privileges, array_agg(oid) FROM (
    SELECT rolname, c.oid, array_agg(privilege_type ORDER BY privilege_type) AS privileges
    FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace, aclexplode(relacl) JOIN pg_roles r ON r.oid = grantee
    WHERE nspname = ANY($1) AND rolname = ANY($2) AND grantor = relowner AND grantee <> relowner
    GROUP BY rolname, c.oid
) held GROUP BY rolname, privileges
"""

# Privileges on schemas, and default privileges in them. For the latter, `name` is the role that creates the objects.
_OTHER_PRIVILEGES = """
SELECT rolname, kind, nspname, name, array_agg(privilege_type) FROM (
    SELECT 'SCHEMA' AS kind, nspname, '' AS name, nspowner AS owner, nspacl AS acl FROM pg_namespace
    UNION ALL
    SELECT CASE defaclobjtype WHEN 'S' THEN 'SEQUENCES' ELSE 'TABLES' END, nspname, pg_get_userbyid(defaclrole)::text,
           defaclrole, defaclacl
    FROM pg_default_acl JOIN pg_namespace n ON n.oid = defaclnamespace WHERE defaclobjtype IN ('r', 'S')
) objects, aclexplode(acl) JOIN pg_roles r ON r.oid = grantee
WHERE nspname = ANY($1) AND rolname = ANY($2) AND grantor = owner AND grantee <> owner
GROUP BY rolname, kind, nspname, name
"""


async def read_roles(connection: Connection) -> dict[str, ActualRole]:
    settings: dict[str, dict[tuple[str, str], str]] = defaultdict(dict)
    for stored in await server_roles.read_stored_settings(connection):
        settings[stored.role][stored.database, stored.name] = stored.value
    return {
        name: ActualRole(
            attributes=role.attributes,
            connection_limit=role.connection_limit,
            verifier=role.verifier,
            expires=role.expires,
            comment=role.comment,
            memberships=tuple(Membership(*membership) for membership in role.memberships),
            settings=settings[name],
        )
        for name, role in (await server_roles.read_roles(connection, passwords=True)).items()
    }


async def read_database(connection: Connection, roles: Collection[str], schemas: Collection[str]) -> DatabaseCatalog:
    """Read the objects in `schemas` of the connection's database, and the privileges of `roles` on them."""
    async with connection.transaction(isolation="repeatable_read", readonly=True):
        await connection.execute("SET LOCAL jit = off")  # compiling takes longer than these queries do
        ((owner, may_connect),) = await connection.fetch(_DATABASE, roles)
        schema_owners = await connection.fetch(_SCHEMAS, schemas)
        relation_rows = await connection.fetch(_RELATIONS, schemas)
        partition_rows = await connection.fetch(_PARTITIONS, schemas)
        with_partitions = {*schemas, *(row[1] for row in partition_rows)}
        on_relations = await connection.fetch(_RELATION_PRIVILEGES, with_partitions, roles)
        on_others = await connection.fetch(_OTHER_PRIVILEGES, schemas, roles)
        delegated = {oid: frozenset(held) for oid, held in await connection.fetch(EXTENSION_RELATIONS)}
        extension_schemas = await connection.fetch(EXTENSION_SCHEMAS)

    targets = {row[0]: Target("TABLE", *row[1:3]) for row in partition_rows}
    relations: dict[str, list[Relation]] = defaultdict(list)
    for oid, kind, schema, name, relation_owner, table in relation_rows:
        targets[oid] = Target(kind, schema, name)
        relations[schema].append(Relation(targets[oid], relation_owner, table, delegated.get(oid)))

    privileges: dict[str, dict[Target, frozenset[str]]] = defaultdict(dict)
    for role, held, oids in on_relations:
        privileges[role] |= dict.fromkeys((targets[oid] for oid in oids if oid in targets), frozenset(held))
    for role, kind, schema, name, held in on_others:
        privileges[role][Target(kind, schema, name)] = frozenset(held)
    return DatabaseCatalog(
        owner=owner,
        may_connect=frozenset(may_connect),
        schema_owners={row[0]: row[1] for row in schema_owners},
        relations=relations,
        privileges=privileges,
        extension_schemas=frozenset(row[0] for row in extension_schemas),
        unprotected_partitions={targets[row[0]]: Target("TABLE", *row[3:]) for row in partition_rows},
    )
