"""List the application's tables, sequences and materialized views."""

from __future__ import annotations

from dataclasses import dataclass

from matriarch.sql import catalog
from matriarch.sql.keys import UniqueKey, read_keys, replica_identity_key
from matriarch.sql.server import Session
from matriarch.sql.user_objects import USER_RELATION, USER_SCHEMA

GUARD = "matriarch_import_guard"
KEY_WATCH = "matriarch_import_keys"
LEFT_OUT_SETTING = "matriarch.import_left_out"  # see scope.py
LEFT_OUT_IDS = f"SELECT unnest(nullif(current_setting('{LEFT_OUT_SETTING}', true), '')::int8[])"
_FIRST_USER_OID = 16384  # PostgreSQL's FirstNormalObjectId


def object_id(catalog_oid: str, oid: str) -> str:
    return f"({catalog_oid}::int8 << 32 | {oid}::int8)"


def kept(alias: str, catalog_oid: str = "tableoid", oid: str = "oid") -> str:
    """Return an SQL condition: the object of this catalog row is not left out."""
    row_id = object_id(f"{alias}.{catalog_oid}", f"{alias}.{oid}")
    return f"({row_id} NOT IN ({LEFT_OUT_IDS}))"


def type_name(oid: str) -> str:
    """Return SQL for a type's name in the catalog. Its printed name depends on the version."""
    return f"""(SELECT concat(nullif(nspname, 'pg_catalog') || '.', typname)
                FROM pg_type t JOIN pg_namespace n ON n.oid = typnamespace WHERE t.oid = {oid})"""


# OFFSET keeps the planner from eliminating a self-join (see sql/grants.py).
IMPORTED_SCHEMAS = f"""(
    SELECT oid FROM pg_namespace n WHERE {USER_SCHEMA} AND n.nspname <> 'matriarch_import' AND {kept("n")} OFFSET 0)"""
FUNCTION_NAME = f"""format('%s.%s(%s)', (SELECT nspname FROM pg_namespace WHERE oid = pronamespace), proname,
    array_to_string(ARRAY(SELECT {type_name("argument")} FROM unnest(proargtypes) argument), ','))"""


def user_object(alias: str, namespace: str = "") -> str:
    """Return an SQL condition: this catalog row is the application's, and not PostgreSQL's or an extension's."""
    parts_of_other_objects = (
        "SELECT classid, objid FROM pg_depend WHERE deptype = 'e' OR deptype = 'i' AND classid <> 'pg_class'::regclass"
    )
    conditions = [
        f"{alias}.oid >= {_FIRST_USER_OID}",
        f"({alias}.tableoid, {alias}.oid) NOT IN ({parts_of_other_objects})",
        kept(alias),
    ]
    if namespace:
        conditions.append(f"{alias}.{namespace} IN {IMPORTED_SCHEMAS}")
    return " AND ".join(conditions)


IMPORTED_RELATION = f"{USER_RELATION} AND c.relnamespace IN {IMPORTED_SCHEMAS} AND {kept('c')}"
IMPORTED_TABLE = f"c.relkind IN ('r', 'p') AND {IMPORTED_RELATION}"
STORES_ROWS = f"c.relkind = 'r' AND {IMPORTED_RELATION}"
CONFIGURATION = f"c.oid IN (SELECT unnest(extconfig) FROM pg_extension) AND {kept('c')}"
READABLE = "has_table_privilege(c.oid, 'SELECT') AND has_schema_privilege(c.relnamespace, 'USAGE')"
CAN_GUARD = "has_table_privilege(c.oid, 'TRIGGER') AND has_table_privilege(c.oid, 'UPDATE, DELETE, TRUNCATE')"

# The binary form of these types is the same in every version, and contains no OID.
_BINARY_TYPES = (
    "{bool,int2,int4,int8,float4,float8,numeric,text,varchar,bpchar,bytea,uuid,date,timestamp,timestamptz,json,jsonb}"
)
_MATERIALIZED_VIEWS = f"""
    WITH RECURSIVE reads (view, relation) AS (
        SELECT c.oid, c.oid FROM pg_class c WHERE relkind = 'm' AND relispopulated AND {IMPORTED_RELATION}
        UNION
        SELECT view, refobjid FROM reads JOIN pg_rewrite r ON ev_class = relation
        JOIN pg_depend ON (classid, objid) = (r.tableoid, r.oid) AND refclassid = 'pg_class'::regclass)
    SELECT view::regclass::text FROM reads GROUP BY view ORDER BY count(*), view
"""


@dataclass(frozen=True, kw_only=True)
class ImportedTable(catalog.Table):
    """A table that stores rows. Partitions and inheriting tables are listed individually."""

    size: int
    binary: bool
    keys: list[UniqueKey]

    @property
    def has_key(self) -> bool:
        """Return whether its replica identity is a usable index."""
        key = replica_identity_key(self, self.keys)
        return key is not None and key.can_be_replica_identity

    @property
    def unique_index(self) -> str | None:
        """Return the best index that could be its replica identity."""
        usable = [key for key in self.keys if key.can_be_replica_identity]
        if not usable:
            return None
        best = min(usable, key=lambda key: (not key.is_primary, len(key.columns), key.name))
        return best.name

    @property
    def has_primary_key(self) -> bool:
        return any(key.is_primary and key.is_immediate for key in self.keys)

    @property
    def needs_identity(self) -> bool:
        """Return whether UPDATE and DELETE would fail once the table is published."""
        # PostgreSQL 18 rejects them if the identity includes a generated column.
        return not self.has_key and (self.replica_identity != "f" or self.has_generated_column)


async def names(session: Session, query: str, *arguments: object) -> list[str]:
    return [row[0] for row in await session.fetch(query, *arguments)]


async def read_tables(session: Session) -> list[ImportedTable]:
    """Return the tables, the largest first."""
    tables = await catalog.read_tables(session, STORES_ROWS)
    sizes = await catalog.read_sizes(session, tables)
    keys = await read_keys(session, (table.oid for table in tables))
    binary_types = await session.fetchval(f"SELECT '{_BINARY_TYPES}'::regtype[]::oid[]")
    return [
        ImportedTable(
            **vars(table),
            size=sizes[table.oid],
            binary=all(column.type_oid in binary_types for column in table.columns),
            keys=keys[table.oid],
        )
        for table in sorted(tables, key=lambda table: -sizes[table.oid])
    ]


async def relations(session: Session, condition: str) -> list[str]:
    query = f"SELECT c.oid::regclass::text FROM pg_class c WHERE {IMPORTED_RELATION} AND ({condition}) ORDER BY 1"
    return await names(session, query)


async def materialized_views(session: Session) -> list[str]:
    """Return the populated materialized views, each after those that it reads."""
    return await names(session, _MATERIALIZED_VIEWS)
