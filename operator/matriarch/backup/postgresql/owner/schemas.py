"""Tell the current role's schemas from those of the provider and of other roles."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from matriarch.backup.postgresql.databases import BEFORE, REPLACED
from matriarch.backup.postgresql.logical.fingerprint import DUMPED_RELATION
from matriarch.sql.server import Session
from matriarch.sql.user_objects import USER_SCHEMA

# Providers often own `public` and only grant CREATE on it, so a schema's tables count as well as its owner.
_SCHEMAS = f"""
    SELECT n.nspname,
           pg_has_role(n.nspowner, 'USAGE') OR coalesce(
               (SELECT bool_or(pg_has_role(c.relowner, 'USAGE')) FROM pg_class c
                WHERE c.relnamespace = n.oid AND c.relkind IN ('r', 'p') AND {DUMPED_RELATION}),
               has_schema_privilege(n.oid, 'CREATE')),
           NOT EXISTS (
               SELECT FROM pg_class c
               WHERE c.relnamespace = n.oid AND c.relkind IN ('r', 'p', 'S')
                 AND ({DUMPED_RELATION} OR c.oid IN (SELECT unnest(extconfig) FROM pg_extension))
                 AND (NOT has_schema_privilege(n.oid, 'USAGE') OR NOT has_table_privilege(c.oid, 'SELECT')
                      OR row_security_active(c.oid))),
           strpos(n.nspname, $1) > 0 AND starts_with(coalesce(obj_description(n.oid, 'pg_namespace'), ''), $2),
           EXISTS (SELECT FROM pg_extension WHERE extnamespace = n.oid)
    FROM pg_namespace n WHERE {USER_SCHEMA} ORDER BY 1
"""  # noqa: S608 - made of constants


@dataclass(frozen=True, slots=True)
class SchemaAccess:
    name: str
    own: bool
    readable: bool  # The role sees every row that pg_dump would read.
    kept: bool  # It holds the rows that an earlier restore replaced.
    has_extension: bool


async def read_schemas(session: Session) -> list[SchemaAccess]:
    return [SchemaAccess(*row) for row in await session.fetch(_SCHEMAS, BEFORE, REPLACED)]


def schemas_to_omit(schemas: Sequence[SchemaAccess]) -> list[SchemaAccess]:
    """Return the schemas that an owner's backup leaves out.

    A role without a schema of its own is a backup role. If it lacks a privilege, the backup must fail instead.
    """
    if not any(schema.own for schema in schemas):
        return []
    return [schema for schema in schemas if not schema.own and not schema.readable]
