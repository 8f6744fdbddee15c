"""List the application's tables, sequences and materialized views."""

from __future__ import annotations

from dataclasses import dataclass

from matriarch.postgres.sql import quote
from matriarch.sql.server import Session

GUARD = "matriarch_import_guard"
USER_SCHEMAS = "(SELECT oid FROM pg_namespace WHERE nspname !~ '^(pg_|information_schema$|matriarch_import$)')"


def user_object(alias: str, namespace: str = "") -> str:
    """Return an SQL condition: this catalog row is the application's, and not PostgreSQL's or an extension's."""
    return (
        f"{alias}.oid >= 16384 AND ({alias}.tableoid, {alias}.oid) NOT IN (SELECT classid, objid FROM pg_depend "
        "WHERE deptype = 'e' OR deptype = 'i' AND classid <> 'pg_class'::regclass)"
    ) + (f" AND {alias}.{namespace} IN {USER_SCHEMAS}" if namespace else "")


USER_RELATION = user_object("c", "relnamespace")
USER_TABLE = f"c.relkind IN ('r', 'p') AND {USER_RELATION}"
COLUMNS = "pg_attribute a WHERE attrelid = c.oid AND attnum > 0 AND NOT attisdropped"

# The binary form of these types is the same in every version, and contains no OID.
_BINARY_TYPES = (
    "{bool,int2,int4,int8,float4,float8,numeric,text,varchar,bpchar,bytea,uuid,date,timestamp,timestamptz,json,jsonb}"
)
_GENERATED_KEY = f"EXISTS (SELECT FROM {COLUMNS} AND attgenerated <> '' AND attnum = ANY (indkey))"
_TABLES = f"""
    SELECT nspname AS schema, relname AS name, pg_get_userbyid(relowner) AS owner,
        array(SELECT attname::text FROM {COLUMNS} AND attgenerated = '' ORDER BY attnum) AS columns,
        coalesce(pg_table_size(c.oid), 0) AS size, greatest(reltuples, 0)::bigint AS rows,
        NOT EXISTS (SELECT FROM {COLUMNS} AND atttypid <> ALL ('{_BINARY_TYPES}'::regtype[])) AS binary,
        relreplident::text AS replica_identity,
        EXISTS (SELECT FROM pg_index WHERE indrelid = c.oid AND indisvalid AND indimmediate AND NOT {_GENERATED_KEY}
                AND CASE relreplident WHEN 'd' THEN indisprimary WHEN 'i' THEN indisreplident END) AS has_key,
        (SELECT i.relname FROM pg_index JOIN pg_class i ON i.oid = indexrelid
         WHERE indrelid = c.oid AND indisvalid AND indisunique AND indimmediate AND indpred IS NULL AND indexprs IS NULL
           AND NOT {_GENERATED_KEY} AND NOT EXISTS (SELECT FROM {COLUMNS} AND NOT attnotnull AND attnum = ANY (indkey))
         ORDER BY NOT indisprimary, indnatts, 1 LIMIT 1) AS unique_index,
        EXISTS (SELECT FROM pg_index WHERE indrelid = c.oid AND indisprimary AND indimmediate) AS has_primary_key,
        EXISTS (SELECT FROM {COLUMNS} AND attgenerated <> '') AS has_generated_column
    FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace WHERE relkind = 'r' AND {USER_RELATION}
    ORDER BY size DESC, 1, 2
"""
_MATERIALIZED_VIEWS = f"""
    WITH RECURSIVE reads (view, relation) AS (
        SELECT c.oid, c.oid FROM pg_class c WHERE relkind = 'm' AND relispopulated AND {USER_RELATION}
        UNION
        SELECT view, refobjid FROM reads JOIN pg_rewrite r ON ev_class = relation
        JOIN pg_depend ON (classid, objid) = (r.tableoid, r.oid) AND refclassid = 'pg_class'::regclass)
    SELECT view::regclass::text FROM reads GROUP BY view ORDER BY count(*), view
"""


@dataclass(frozen=True, slots=True)
class ImportedTable:
    """A table that stores rows. Partitions and inheriting tables are listed individually."""

    schema: str
    name: str
    owner: str
    columns: list[str]  # without generated ones
    size: int
    rows: int  # an estimate
    binary: bool
    replica_identity: str
    has_key: bool  # Its replica identity is a usable index.
    unique_index: str | None  # an index that could be its replica identity
    has_primary_key: bool
    has_generated_column: bool

    @property
    def identifier(self) -> str:
        """Return the name for SQL. It is always quoted, because the keywords differ between versions."""
        return quote(self.schema, self.name)

    def __str__(self) -> str:
        return f"{self.schema}.{self.name}"

    @property
    def needs_identity(self) -> bool:
        """Return whether UPDATE and DELETE would fail once the table is published."""
        # PostgreSQL 18 rejects them if the identity includes a generated column.
        return not self.has_key and (self.replica_identity != "f" or self.has_generated_column)


async def names(session: Session, query: str, *arguments: object) -> list[str]:
    return [row[0] for row in await session.fetch(query, *arguments)]


async def read_tables(session: Session) -> list[ImportedTable]:
    """Return the tables, the largest first."""
    return [ImportedTable(**dict(row)) for row in await session.fetch(_TABLES)]


async def relations(session: Session, condition: str) -> list[str]:
    query = f"SELECT c.oid::regclass::text FROM pg_class c WHERE {USER_RELATION} AND ({condition}) ORDER BY 1"
    return await names(session, query)


async def materialized_views(session: Session) -> list[str]:
    """Return the populated materialized views, each after those that it reads."""
    return await names(session, _MATERIALIZED_VIEWS)
