"""Reset privileges in a live database to PostgreSQL's defaults, which the GRANT statements of a dump start from.

Otherwise the role's default privileges would apply to every restored table, including those that they were revoked on.
"""

from __future__ import annotations

from collections.abc import Collection

from matriarch.sql.grants import ON_RELATIONS, ON_ROUTINES, ON_SCHEMAS, read_default_grants, revoke_grants
from matriarch.sql.server import Session
from matriarch.sql.user_objects import outside_extensions


async def reset_object_grants(session: Session, schemas: Collection[str], kept_functions: Collection[int]) -> None:
    """Revoke what a provider's event triggers granted on the restored relations and functions."""
    owned = "nspname = ANY ($1) AND pg_has_role(owner, 'USAGE')"
    await revoke_grants(session, ON_RELATIONS, f"{owned} AND {outside_extensions('c')}", list(schemas))
    restored = f"{owned} AND {outside_extensions('p')} AND p.oid <> ALL ($2::oid[]) AND grantee <> 0"
    await revoke_grants(session, ON_ROUTINES, restored, list(schemas), list(kept_functions))


async def suspend_defaults(session: Session, schemas: Collection[str], *, discard_in_schemas: bool) -> list[str]:
    """Remove the default privileges that apply in the schemas, and return the statements that put them back."""
    applying = "pg_has_role(defaclrole, 'USAGE') AND (defaclnamespace = 0 OR nspname = ANY ($1))"
    defaults = await read_default_grants(session, applying, list(schemas))
    for default in defaults:
        await session.execute(default.reset_sql())
    return [default.restore_sql() for default in reversed(defaults) if not (default.schema and discard_in_schemas)]


async def revoke_schema_grants(session: Session, schema: str) -> None:
    await revoke_grants(session, ON_SCHEMAS, "nspname = $1", schema)


async def reset_schema_grants(session: Session, schemas: Collection[str]) -> None:
    """Reset the privileges on those of the schemas that the role owns."""
    owned = "SELECT nspname FROM pg_namespace WHERE nspname = ANY ($1) AND pg_has_role(nspowner, 'USAGE')"
    for (schema,) in await session.fetch(owned, list(schemas)):
        if schema != "public":
            await revoke_schema_grants(session, schema)
        elif session.get_server_version().major >= 15:  # Before, the starting point depends on pg_dump's version.
            await revoke_schema_grants(session, schema)
            await session.execute("GRANT USAGE ON SCHEMA public TO PUBLIC")
