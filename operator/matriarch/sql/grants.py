"""Read the privileges on objects, and write the statements that grant or revoke them."""

from __future__ import annotations

from typing import NamedTuple

from matriarch.postgres.managed_objects import MARK_HOLDER
from matriarch.postgres.sql import quote
from matriarch.sql.sessions import Connection

# Each of these FROM lists ends with the values of `object` in _GRANTS. A NULL ACL stands for the built-in privileges.
ON_DATABASES = """
    pg_database d, LATERAL (
        SELECT 'DATABASE', quote_ident(datname), '', datdba, coalesce(datacl, acldefault('d', datdba)))
"""
ON_SCHEMAS = """
    pg_namespace n, LATERAL (
        SELECT 'SCHEMA', quote_ident(nspname), '', nspowner, coalesce(nspacl, acldefault('n', nspowner)))
"""
# Without OFFSET, PostgreSQL 18.6 crashes if it eliminates a self-join on pg_namespace that the condition adds.
ON_RELATIONS = """
    pg_class c JOIN pg_namespace n ON n.oid = relnamespace AND relkind IN ('r', 'p', 'v', 'm', 'f', 'S'), LATERAL (
        SELECT CASE relkind WHEN 'S' THEN 'SEQUENCE' ELSE 'TABLE' END, format('%I.%I', nspname, relname), '', relowner,
               coalesce(relacl, acldefault(CASE relkind WHEN 'S' THEN 's' ELSE 'r' END::"char", relowner))
        UNION ALL
        SELECT 'TABLE', format('%I.%I', nspname, relname), attname::text, relowner, attacl
        FROM pg_attribute WHERE attrelid = c.oid AND attacl IS NOT NULL AND NOT attisdropped OFFSET 0)
"""
ON_ROUTINES = """
    pg_proc p JOIN pg_namespace n ON n.oid = pronamespace, LATERAL (
        SELECT 'ROUTINE', (pg_identify_object(p.tableoid, p.oid, 0)).identity, '', proowner,
               coalesce(proacl, acldefault('f', proowner)))
"""
ON_PARAMETERS = """
    pg_parameter_acl, LATERAL (SELECT 'PARAMETER', '"' || replace(parname, '.', '"."') || '"', '', 0, paracl)
"""  # since PostgreSQL 15

# Several grantors can have given the same privilege.
_GRANTS = """
    SELECT kind || ' ' || name AS granted_on, pg_get_userbyid(nullif(grantee, 0)) AS grantee_name, privilege_type,
           bool_or(is_grantable), column_name
    FROM {objects} object (kind, name, column_name, owner, acl),
         aclexplode(nullif(acl, '{{}}'))
    WHERE {condition}
    GROUP BY granted_on, grantee_name, privilege_type, column_name
    ORDER BY granted_on, grantee_name NULLS FIRST, privilege_type, column_name
"""
# An entry for all schemas replaces PostgreSQL's own defaults, so those are listed too, with `is_built_in`.
_DEFAULT_GRANTS = """
    SELECT CASE defaclobjtype WHEN 'r' THEN 'TABLES' WHEN 'S' THEN 'SEQUENCES' WHEN 'f' THEN 'FUNCTIONS'
                              WHEN 'T' THEN 'TYPES' WHEN 'n' THEN 'SCHEMAS' WHEN 'L' THEN 'LARGE OBJECTS' END,
           pg_get_userbyid(nullif(grantee, 0)), privilege_type, is_grantable,
           pg_get_userbyid(defaclrole), nspname, is_built_in
    FROM pg_default_acl LEFT JOIN pg_namespace n ON n.oid = defaclnamespace, LATERAL (
        SELECT false AS is_built_in, * FROM aclexplode(nullif(defaclacl, '{{}}'))
        UNION ALL
        SELECT true, * FROM aclexplode(acldefault(replace(defaclobjtype::text, 'S', 's')::"char", defaclrole))
        WHERE defaclnamespace = 0) acl
    WHERE {condition}
    ORDER BY is_built_in
"""
MANAGED_DEFAULT_PRIVILEGES = f"""(
    to_regrole('{MARK_HOLDER}') IS NOT NULL AND defaclnamespace <> 0 AND defaclobjtype IN ('r', 'S')
    AND pg_has_role(defaclrole, 'USAGE')
    AND NOT EXISTS (SELECT FROM aclexplode(nullif(defaclacl, '{{}}')) item WHERE item.grantee = 0))"""
"""The rows of pg_default_acl that a DatabaseRole creates, on a server of the operator: grants to roles on the future
tables and sequences of one schema.
"""


class Grant(NamedTuple):
    on: str  # as in SQL, such as `SCHEMA public`
    grantee: str | None  # None for PUBLIC
    privilege: str
    grantable: bool
    column: str = ""

    @property
    def grantee_sql(self) -> str:
        return "PUBLIC" if self.grantee is None else quote(self.grantee)

    def grant_sql(self) -> str:
        column = f" ({quote(self.column)})" if self.column else ""
        option = " WITH GRANT OPTION" if self.grantable else ""
        return f"GRANT {self.privilege}{column} ON {self.on} TO {self.grantee_sql}{option}"


class DefaultGrant(NamedTuple):
    """A privilege on the objects that `role` will create."""

    grant: Grant
    role: str
    schema: str | None
    is_built_in: bool  # It is PostgreSQL's own default, which the role's defaults for all schemas have replaced.

    def reset_sql(self) -> str:
        """Return a statement towards PostgreSQL's own defaults. Run these in the order of `read_default_grants`."""
        return self._alter(grant=self.is_built_in)

    def restore_sql(self) -> str:
        """Return the statement that undoes `reset_sql`. Run these in the reverse order."""
        return self._alter(grant=not self.is_built_in)

    def _alter(self, *, grant: bool) -> str:
        scope = f"FOR ROLE {quote(self.role)}" + (f" IN SCHEMA {quote(self.schema)}" if self.schema else "")
        revoke = f"REVOKE {self.grant.privilege} ON {self.grant.on} FROM {self.grant.grantee_sql}"
        return f"ALTER DEFAULT PRIVILEGES {scope} {self.grant.grant_sql() if grant else revoke}"


async def read_grants(session: Connection, objects: str, condition: str = "true", *arguments: object) -> list[Grant]:
    """`objects` is one of the ON_ constants. The condition can use its catalogs, and the OIDs `owner` and `grantee`."""
    query = _GRANTS.format(objects=objects, condition=condition)
    return [Grant(*row) for row in await session.fetch(query, *arguments)]


async def revoke_grants(session: Connection, objects: str, condition: str, *arguments: object) -> None:
    """Revoke the privileges that `read_grants` selects, except the owner's."""
    grants = await read_grants(session, objects, f"grantee <> owner AND ({condition})", *arguments)
    for on, grantee in dict.fromkeys((grant.on, grant.grantee_sql) for grant in grants):
        await session.execute(f"REVOKE ALL ON {on} FROM {grantee} CASCADE")


async def read_default_grants(session: Connection, condition: str = "true", *arguments: object) -> list[DefaultGrant]:
    """Return the default privileges that meet a condition on pg_default_acl and pg_namespace."""
    rows = await session.fetch(_DEFAULT_GRANTS.format(condition=condition), *arguments)
    return [DefaultGrant(Grant(*row[:4]), *row[4:]) for row in rows]
