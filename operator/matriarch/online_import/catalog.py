"""List the application's tables, sequences and materialized views."""

from __future__ import annotations

from dataclasses import dataclass

from matriarch.sql import catalog
from matriarch.sql.keys import UniqueKey, read_keys, replica_identity_key
from matriarch.sql.server import Session
from matriarch.sql.user_objects import USER_RELATION, USER_SCHEMA

GUARD = "matriarch_import_guard"
IMPORTED_SCHEMAS = f"(SELECT oid FROM pg_namespace n WHERE {USER_SCHEMA} AND n.nspname <> 'matriarch_import')"


def user_object(alias: str, namespace: str = "") -> str:
    """Return an SQL condition: this catalog row is the application's, and not PostgreSQL's or an extension's."""
    return (
        f"{alias}.oid >= 16384 AND ({alias}.tableoid, {alias}.oid) NOT IN (SELECT classid, objid FROM pg_depend "
        "WHERE deptype = 'e' OR deptype = 'i' AND classid <> 'pg_class'::regclass)"
    ) + (f" AND {alias}.{namespace} IN {IMPORTED_SCHEMAS}" if namespace else "")


IMPORTED_RELATION = f"{USER_RELATION} AND c.relnamespace IN {IMPORTED_SCHEMAS}"
IMPORTED_TABLE = f"c.relkind IN ('r', 'p') AND {IMPORTED_RELATION}"
STORES_ROWS = f"c.relkind = 'r' AND {IMPORTED_RELATION}"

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
        return min(usable, key=lambda key: (not key.is_primary, len(key.columns), key.name)).name if usable else None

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
    sizes, keys = await catalog.read_sizes(session, tables), await read_keys(session, (table.oid for table in tables))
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
