"""Find, copy and drop the objects that an owner's restore replaces, inside the restore's transaction.

The schemas themselves stay, because the provider may own them or have extensions in them.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import dataclass

from matriarch.backup.postgresql.databases import REPLACED
from matriarch.backup.postgresql.load.batches import MAX_STATEMENTS
from matriarch.backup.postgresql.load.target import names_for
from matriarch.backup.postgresql.owner.privileges import revoke_schema_grants
from matriarch.common.errors import Refused
from matriarch.common.reasons import Reason
from matriarch.postgres.sql import literal, quote
from matriarch.sql.row_security import all_rows_visible
from matriarch.sql.server import Session

# pg_shdepend has no rows for the bootstrap superuser, whose OID is 10.
_OBJECTS = """
    SELECT d.classid, d.objid, o.type, o.identity, n.nspname, pg_get_userbyid(coalesce(s.refobjid, 10)),
           pg_has_role(coalesce(s.refobjid, 10), 'USAGE')
    FROM pg_depend d JOIN pg_namespace n ON (d.refclassid, d.refobjid) = (n.tableoid, n.oid)
    LEFT JOIN pg_shdepend s ON (s.classid, s.objid, s.deptype) = (d.classid, d.objid, 'o')
         AND s.dbid = (SELECT oid FROM pg_database WHERE datname = current_database()),
    pg_identify_object(d.classid, d.objid, 0) o
    WHERE n.nspname = ANY ($1) AND d.deptype = 'n' AND d.classid <> 'pg_extension'::regclass
      AND NOT EXISTS (SELECT FROM pg_depend part WHERE (part.classid, part.objid, part.objsubid) =
                      (d.classid, d.objid, 0) AND part.deptype IN ('e', 'i'))
    ORDER BY d.objid
"""

# Whatever DROP … CASCADE would reach besides the objects and their parts, such as indexes and triggers. A partition or
# a statistics object is no such part, because it has a schema and an owner of its own. Nor is a table's entry in the
# EXCEPT clause of a publication FOR ALL TABLES (PostgreSQL 19): without it, the restored rows would be published.
_WITH_REPLACED = """
    WITH RECURSIVE replaced(classid, objid) AS (
        SELECT * FROM unnest($1::oid[], $2::oid[])
        UNION
        SELECT d.classid, d.objid FROM replaced r JOIN pg_depend d ON (d.refclassid, d.refobjid) = (r.classid, r.objid)
        WHERE d.deptype = 'i' OR d.classid = 'pg_cast'::regclass AND d.refclassid = 'pg_type'::regclass
           OR d.deptype = 'a'
              AND NOT EXISTS (SELECT FROM pg_depend s WHERE (s.classid, s.objid) = (d.classid, d.objid)
                              AND s.refclassid = 'pg_namespace'::regclass)
              AND NOT EXISTS (SELECT FROM pg_publication_rel m JOIN pg_publication p ON p.oid = m.prpubid
                              WHERE (m.tableoid, m.oid) = (d.classid, d.objid)
                                AND (NOT pg_has_role(p.pubowner, 'USAGE') OR p.puballtables)))
"""
_DEPENDENTS = f"""{_WITH_REPLACED}
    SELECT DISTINCT pg_describe_object(d.classid, d.objid, d.objsubid) AS dependent,
           (SELECT oid FROM pg_proc WHERE (tableoid, oid) = (d.refclassid, d.refobjid)
            AND prorettype IN ('trigger'::regtype, 'event_trigger'::regtype)) AS trigger_function
    FROM replaced r JOIN pg_depend d ON (d.refclassid, d.refobjid) = (r.classid, r.objid)
    WHERE NOT EXISTS (SELECT FROM replaced own WHERE (own.classid, own.objid) = (d.classid, d.objid))
    UNION ALL  -- A subscription forgets a dropped table, and then discards its changes.
    SELECT format('subscription %I', subname), NULL FROM pg_subscription WHERE oid IN (
        SELECT srsubid FROM pg_subscription_rel JOIN replaced ON (classid, objid) = ('pg_class'::regclass, srrelid))
    ORDER BY 1
"""  # noqa: S608 - made of constants
# Every dropped part is locked. Of the new parts, only relations, constraints and functions are.
_LOCKS = f"""{_WITH_REPLACED}
    SELECT count(*) + count(*) FILTER (WHERE classid::regclass::text IN ('pg_class', 'pg_constraint', 'pg_proc'))
    FROM replaced
"""  # noqa: S608 - made of constants
_LOCKS_PER_TABLE = 5  # its new row type, and the table that keeps its rows, with a type, a TOAST table and its index
_CATALOG_LOCKS = 100

# A copy must not depend on a type or collation that is about to be dropped. OIDs from 16384 are user-defined.
_COLUMNS = """
    SELECT n.nspname, c.relname, c.relrowsecurity, array_to_string(array(
        SELECT format(CASE WHEN greatest(atttypid, attcollation) < 16384 THEN '%I'
                           ELSE '%1$I::text COLLATE "default" AS %1$I' END, attname)
        FROM pg_attribute WHERE attrelid = c.oid AND attnum > 0 AND NOT attisdropped ORDER BY attnum), ', ')
    FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
    WHERE c.oid = ANY ($1) AND c.relkind = 'r' ORDER BY c.oid
"""
# A bytea is smaller than a large object can be, so each row has 1 MiB. The mode 262144 opens for reading.
_LARGE_OBJECTS = """
    SELECT loid, start, lo_get(loid, start, 1048576) AS data
    FROM unnest($1::oid[]) loid, generate_series(0, lo_lseek64(lo_open(loid, 262144), 0, 2), 1048576) start
"""
_SELF_REVOKED = """
    SELECT oid::regclass::text, relowner::regrole::text FROM pg_class
    WHERE oid = ANY ($1) AND NOT (has_table_privilege(oid, 'SELECT') AND has_table_privilege(oid, 'UPDATE'))
"""


@dataclass(frozen=True, slots=True)
class SchemaObject:
    catalog: int
    oid: int
    kind: str
    identity: str  # qualified and quoted by the server
    schema: str
    owner: str
    own: bool


async def read_objects(session: Session, schemas: Collection[str]) -> list[SchemaObject]:
    """Return the objects in the schemas, except those of extensions."""
    return [SchemaObject(*row) for row in await session.fetch(_OBJECTS, list(schemas))]


async def lock_tables(session: Session, objects: Sequence[SchemaObject]) -> None:
    for name, owner in await session.fetch(_SELF_REVOKED, [o.oid for o in objects if o.kind == "table"]):
        await session.execute(f"GRANT SELECT, UPDATE ON {name} TO {owner}")  # to copy and to lock it
    if tables := [f"ONLY {table.identity}" for table in objects if table.kind == "table"]:
        await session.execute(f"LOCK TABLE {', '.join(tables)}")


async def estimate_locks(session: Session, objects: Sequence[SchemaObject]) -> int:
    """Return about how many locks one transaction holds after it has kept, dropped and recreated the objects."""
    parts: int = await session.fetchval(_LOCKS, [o.catalog for o in objects], [o.oid for o in objects])
    tables = sum(o.kind == "table" for o in objects)
    return parts + tables * _LOCKS_PER_TABLE + _CATALOG_LOCKS


async def read_dependents(session: Session, objects: Sequence[SchemaObject]) -> tuple[list[str], dict[str, int]]:
    """Return what depends on the objects from outside: all but triggers, and the triggers with their functions."""
    rows = await session.fetch(_DEPENDENTS, [o.catalog for o in objects], [o.oid for o in objects])
    others = [name.removeprefix("rule _RETURN on ") for name, function in rows if not function]
    return others, {name: function for name, function in rows if function}


async def check_dependents(session: Session, objects: Sequence[SchemaObject]) -> list[SchemaObject]:
    """Raise Refused if dropping the objects would drop anything else.

    Triggers on a provider's tables commonly call the application's functions. Those functions are returned, so that the
    caller can redefine them without dropping them.
    """
    dependents, triggers = await read_dependents(session, objects)
    if dependents:
        raise Refused(
            f"Nothing was restored, because objects that the restore cannot recreate depend on what it replaces: "
            f"{'; '.join(dependents)}. Drop them first and recreate them afterwards, or restore into another database.",
            reason=Reason.TARGET_NOT_EMPTY,
        )
    return [o for o in objects if o.kind == "function" and o.oid in triggers.values()]


async def keep_rows(
    session: Session, objects: Sequence[SchemaObject], large_objects: Collection[int], restore_id: str
) -> tuple[str, ...]:
    """Copy the tables and large objects into new schemas that only the current role can use, and return those."""
    tables = [table for table in objects if table.kind == "table"]
    existing = "SELECT array_agg(oid) FROM pg_largeobject_metadata WHERE oid = ANY ($1)"
    overwritten = await session.fetchval(existing, list(large_objects))
    kept_schemas = {table.schema: names_for(restore_id, table.schema, 0)[1] for table in tables}
    if overwritten:
        kept_schemas["large_objects"] = names_for(restore_id, "large_objects", 0)[1]
    if kept_schemas:
        await _check_can_keep(session)
    for name in kept_schemas.values():
        await session.execute(f"CREATE SCHEMA {quote(name)}")
        await session.execute(f"COMMENT ON SCHEMA {quote(name)} IS {literal(REPLACED + restore_id)}")
        await revoke_schema_grants(session, name)  # A provider's event trigger may have added some.
    oids = [table.oid for table in tables]
    statements = []
    for schema, name, protected, columns in await session.fetch(_COLUMNS, oids):
        copy = quote(kept_schemas[schema], name)
        statements.append(f"CREATE TABLE {copy} AS SELECT {columns} FROM ONLY {quote(schema, name)}")  # noqa: S608
        if protected:
            statements.append(_protect_sql(copy))
    async with all_rows_visible(session, oids):
        await _execute_all(session, statements)
    if overwritten:
        copy = quote(kept_schemas["large_objects"], "large_objects")
        await session.execute(f"CREATE TABLE {copy} AS {_LARGE_OBJECTS}", overwritten)
        await session.execute(_protect_sql(copy))
    return tuple(sorted(kept_schemas.values()))


async def _check_can_keep(session: Session) -> None:
    if not await session.fetchval("SELECT has_database_privilege(current_database(), 'CREATE')"):
        obstacle = "this role may not create a schema"
        reason = Reason.PERMISSION_DENIED
    elif name := await session.fetchval("SELECT pubname FROM pg_publication WHERE puballtables"):
        obstacle = f"the publication {name} would send the copies to its subscribers"
        reason = Reason.TARGET_NOT_EMPTY
    else:
        return
    raise Refused(
        f"The replaced rows cannot be kept, because {obstacle}. Take a backup of the current state, then restore the "
        "earlier one with --backup and --drop-old.",
        reason=reason,
    )


def _protect_sql(table: str) -> str:
    """Members of pg_read_all_data need no grant."""
    return f"ALTER TABLE {table} ENABLE ROW LEVEL SECURITY"


async def drop(session: Session, objects: Sequence[SchemaObject]) -> None:
    statements = [f"DROP {item.kind.removesuffix(' object')} IF EXISTS {item.identity} CASCADE" for item in objects]
    await _execute_all(session, statements)


async def _execute_all(session: Session, statements: Sequence[str]) -> None:
    for start in range(0, len(statements), MAX_STATEMENTS):
        await session.execute("; ".join(statements[start : start + MAX_STATEMENTS]))
