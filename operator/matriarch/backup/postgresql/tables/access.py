"""Keep a copy away from the application's queries, and from every role that could not read the original.

No grant is carried over: one that was revoked since, or will be, would live on in the copy. Members of
pg_read_all_data need no grant, so a table with row security gets a copy with row security and no policy.
"""

from __future__ import annotations

import re
from dataclasses import dataclass

from matriarch.backup.postgresql.owner.privileges import revoke_schema_grants
from matriarch.backup.postgresql.tables.catalog import SourceTable, read_table
from matriarch.common.errors import Refused
from matriarch.common.reasons import Reason
from matriarch.decide.restore.table_names import COPY_MARK, MAX_NAME_BYTES, TableName
from matriarch.postgres.sql import quote
from matriarch.sql.grants import ON_RELATIONS, read_grants, revoke_grants
from matriarch.sql.roles import read_stored_settings
from matriarch.sql.server import Session

_OTHER_TABLE = """
    SELECT relname FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
    WHERE nspname = $1 AND relkind IN ('r', 'p', 'v', 'm', 'f')
      AND NOT starts_with(coalesce(obj_description(c.oid, 'pg_class'), ''), $2) LIMIT 1
"""
_MAY_CREATE = """
    SELECT coalesce((SELECT has_schema_privilege(oid, 'CREATE') FROM pg_namespace WHERE nspname = $1),
                    has_database_privilege(current_database(), 'CREATE'))
"""
_GRANTED_TO_OTHERS = "c.oid = $1::text::regclass AND grantee <> owner"
_ADDITIONS = """
    SELECT 'trigger' FROM pg_trigger WHERE tgrelid = $1::text::regclass
    UNION ALL SELECT 'policy' FROM pg_policy WHERE polrelid = $1::text::regclass
    UNION ALL SELECT 'publication' FROM pg_publication_rel WHERE prrelid = $1::text::regclass
"""


@dataclass(frozen=True, slots=True)
class CopyAccess:
    owner: str
    row_security: bool
    forced_row_security: bool


async def check_schema(live: Session, schema: str) -> None:
    """Raise Refused unless the schema is free for copies."""
    if not 0 < len(schema.encode()) <= MAX_NAME_BYTES or schema.startswith("pg_"):
        message = f"The schema's name must have 1 to {MAX_NAME_BYTES} bytes, and cannot begin with pg_."
        raise Refused(message, reason=Reason.BAD_SPEC)
    advice = "Choose a new schema, such as restored_1."
    if other := await live.fetchval(_OTHER_TABLE, schema, COPY_MARK):
        message = f"The schema {schema} has live tables such as {other}, whose grants could reach the copies. {advice}"
        raise Refused(message, reason=Reason.TARGET_NOT_EMPTY)
    settings = await read_stored_settings(live, ["", await live.fetchval("SELECT current_database()")])
    paths = ",".join(["public", *(setting.value for setting in settings if setting.name == "search_path")])
    is_role = await live.fetchval("SELECT true FROM pg_roles WHERE rolname = $1", schema)  # "$user"
    if is_role or {schema, quote(schema)} & set(re.split(r",\s*", paths)):
        message = f"The schema {schema} is on a search path, so the application could write to a copy. {advice}"
        raise Refused(message, reason=Reason.BAD_SPEC)
    if not await live.fetchval(_MAY_CREATE, schema):
        message = f"This role may not create tables in the schema {schema}. Connect as the database's owner."
        raise Refused(message, reason=Reason.PERMISSION_DENIED)


async def plan_access(live: Session, table: SourceTable) -> CopyAccess:
    """Take the stricter of the table's protection then and now. Raises Refused for another role's table."""
    old = table.facts
    new = await read_table(live, table.name) or old
    ((user, is_superuser),) = await live.fetch("SELECT rolname, rolsuper FROM pg_roles WHERE rolname = current_user")
    # None if the role no longer exists.
    acts_as_owner = await live.fetchval("SELECT pg_has_role(oid, 'USAGE') FROM pg_roles WHERE rolname = $1", new.owner)
    if acts_as_owner is False:
        message = f"{table.name.sql} belongs to {new.owner}. Connect as that role or as a superuser."
        raise Refused(message, reason=Reason.PERMISSION_DENIED)
    keeps_owner = acts_as_owner and old.owner == new.owner and old.owner_can_read and new.owner_can_read
    return CopyAccess(
        owner=old.owner if is_superuser and keeps_owner else user,
        row_security=any(part.row_security for part in old.parts + new.parts),
        forced_row_security=any(part.forced_row_security for part in old.parts + new.parts),
    )


async def prepare_schema(live: Session, schema: str, owners: set[str]) -> None:
    """Create the schema unless it exists, and let the owners of the copies use it. A sole owner can also drop it."""
    if not await live.fetchval("SELECT true FROM pg_namespace WHERE nspname = $1", schema):
        owner = quote(*owners) if len(owners) == 1 else "CURRENT_USER"
        await live.execute(f"CREATE SCHEMA {quote(schema)} AUTHORIZATION {owner}")
        await revoke_schema_grants(live, schema)
    for owner in sorted(owners):
        if not await live.fetchval("SELECT has_schema_privilege($1::name, $2::text, 'USAGE')", owner, schema):
            await live.execute(f"GRANT USAGE ON SCHEMA {quote(schema)} TO {quote(owner)}")


async def restrict(live: Session, copy: TableName, access: CopyAccess) -> None:
    """Set the owner and row security, and revoke what default privileges have granted."""
    await live.execute(f"ALTER TABLE {copy.sql} OWNER TO {quote(access.owner)}")
    if access.row_security:
        await live.execute(f"ALTER TABLE {copy.sql} ENABLE ROW LEVEL SECURITY")
    if access.forced_row_security:
        await live.execute(f"ALTER TABLE {copy.sql} FORCE ROW LEVEL SECURITY")
    await revoke_grants(live, ON_RELATIONS, _GRANTED_TO_OTHERS, copy.sql)


async def require_private(live: Session, copy: TableName) -> None:
    """Raise Refused if an event trigger has opened a way to the rows. Only a superuser can switch those off."""
    grants = await read_grants(live, ON_RELATIONS, _GRANTED_TO_OTHERS, copy.sql)
    if added := "grant" if grants else await live.fetchval(_ADDITIONS, copy.sql):
        raise Refused(
            f"An event trigger added a {added} to {copy.sql}, which could expose its rows. Connect as a superuser.",
            reason=Reason.PERMISSION_DENIED,
        )
