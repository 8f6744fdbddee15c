"""Read a table's definition, and decide whether it can be published without breaking the application's writes."""

from __future__ import annotations

import hashlib
from dataclasses import dataclass

from matriarch.common.errors import Refused, Unavailable
from matriarch.search.config import Source
from matriarch.search.mappings import Fields, field_type
from matriarch.sql.sessions import Connection

# pg_partition_tree() would lock the partitions, and so wait for a migration.
_TABLE = """
WITH RECURSIVE root AS (
    SELECT c.* FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
     WHERE nspname = $1 AND relname = $2 AND relkind IN ('r', 'p')
), tree(oid) AS (
    SELECT oid FROM root UNION SELECT inhrelid FROM pg_inherits JOIN tree ON inhparent = tree.oid
), parts AS (
    SELECT c.* FROM pg_class c JOIN tree USING (oid)
), attributes AS (
    SELECT a.* FROM pg_attribute a JOIN root ON attrelid = root.oid WHERE attnum > 0 AND NOT attisdropped
), key AS (
    SELECT attname, place, indimmediate AND attgenerated = '' AND opcnamespace = 'pg_catalog'::regnamespace AS is_plain
      FROM root JOIN pg_index ON indrelid = root.oid AND indisprimary
     CROSS JOIN unnest(indkey::int2[], indclass::oid[]) WITH ORDINALITY k(number, class, place)
      JOIN attributes ON attnum = number JOIN pg_opclass o ON o.oid = class
)
SELECT ARRAY(SELECT attname::text FROM attributes ORDER BY attnum) AS columns,
       ARRAY(SELECT concat_ws(':', attnum, atttypid, atttypmod) FROM attributes ORDER BY attnum) AS types,
       ARRAY(SELECT attname::text FROM key ORDER BY place) AS key,
       (SELECT bool_and(is_plain) FROM key) AS has_plain_key,
       (SELECT bool_and(CASE relreplident
                WHEN 'd' THEN true
                WHEN 'f' THEN NOT EXISTS (SELECT FROM pg_attribute WHERE attrelid = p.oid AND attgenerated <> '')
                ELSE EXISTS (SELECT FROM pg_index WHERE indrelid = p.oid AND indisprimary AND indisreplident) END)
          FROM parts p WHERE relkind = 'r') IS NOT FALSE AS logs_key,
       (SELECT bool_and(relpersistence = 'p') FROM parts) AS is_logged,
       relkind = 'r' AND (SELECT count(*) FROM parts) > 1 AS has_children,
       relrowsecurity AS has_row_security,
       (SELECT sum(reltuples)::bigint FROM parts WHERE relkind = 'r' AND reltuples >= 0) AS estimated_rows,
       concat_ws(' ', (SELECT system_identifier FROM pg_control_system()),
                 (SELECT oid FROM pg_database WHERE datname = current_database()),
                 (SELECT string_agg(relfilenode::text, ',' ORDER BY oid) FROM parts)) AS storage,
       (SELECT r.oid FROM pg_publication_rel r JOIN pg_publication p ON p.oid = prpubid
         WHERE pubname = $3 AND prrelid = root.oid) AS membership
  FROM root
"""
# Resolves domains and arrays to the type that decides how `to_json` writes a value.
_BASE_TYPES = """
WITH RECURSIVE types(name, type, modifier, depth) AS (
    SELECT attname, atttypid, atttypmod, 0
      FROM pg_attribute JOIN pg_class c ON c.oid = attrelid JOIN pg_namespace n ON n.oid = relnamespace
     WHERE nspname = $1 AND relname = $2 AND attname = ANY($3)
    UNION ALL
    SELECT name, CASE typtype WHEN 'd' THEN typbasetype ELSE typelem END, greatest(modifier, typtypmod), depth + 1
      FROM types JOIN pg_type t ON t.oid = type WHERE typtype = 'd' OR typsubscript = 'array_subscript_handler'::regproc
)
SELECT DISTINCT ON (name) name, modifier,
       CASE WHEN typtype = 'c' OR t.oid IN (SELECT castsource FROM pg_cast WHERE casttarget = 'json'::regtype
                                               AND castmethod = 'f' AND castsource >= 16384) THEN 'json'
            WHEN typnamespace = 'pg_catalog'::regnamespace THEN typname ELSE 'text' END
  FROM types JOIN pg_type t ON t.oid = type ORDER BY name, depth DESC
"""


@dataclass(frozen=True, slots=True)
class Table:
    columns: tuple[str, ...]  # those of the documents
    key: tuple[str, ...]
    is_published: bool
    estimated_rows: int | None
    fingerprint: str
    """Changes when documents can change without a row change in the slot: after TRUNCATE, a rewrite, a change of the
    columns or partitions, a logical restore, or a new publication."""


async def read_table(connection: Connection, source: Source) -> Table:
    """Raises Unavailable while the table or a column is missing, and Refused if the table is not supported."""
    name = f"{source.schema}.{source.table}"
    row = await connection.fetchrow(_TABLE, source.schema, source.table, source.slot)
    if row is None:
        message = f"Database {source.database} has no table {name}. Names are case-sensitive, and views do not count."
        raise Unavailable(message, reason="TableMissing")
    if not row["key"]:
        raise Refused(
            f"Table {name} has no primary key, which identifies the documents. Add one.", reason="NoPrimaryKey"
        )
    for is_refused, cause in (
        (not row["has_plain_key"], "its primary key is deferrable, generated, or has an extension's type"),
        (not row["logs_key"], "it or a partition needs ALTER TABLE ... REPLICA IDENTITY DEFAULT"),
        (not row["is_logged"], "it or a partition is unlogged"),
        (row["has_children"], "other tables inherit from it, as from a hypertable"),
    ):
        if is_refused:
            raise Refused(f"Table {name} cannot be indexed: {cause}.", reason="UnsupportedTable")
    if row["has_row_security"] and not source.bypass_row_security:
        message = (
            f"Table {name} has row-level security, and its policies would not apply in the index. To index every row "
            "anyway, set bypassRowSecurity: true."
        )
        raise Refused(message, reason="RowSecurity")
    types = dict(zip(row["columns"], row["types"], strict=True))
    columns = source.columns or tuple(types)
    if missing := [column for column in columns if column not in types]:
        message = f"Table {name} has no column {', '.join(missing)}. Add it, or correct spec.columns."
        raise Unavailable(message, reason="ColumnMissing")
    shape = [(column, types[column]) for column in (*row["key"], *columns)], row["storage"], row["membership"]
    fingerprint = hashlib.sha256(repr(shape).encode()).hexdigest()[:16]
    return Table(columns, tuple(row["key"]), row["membership"] is not None, row["estimated_rows"], fingerprint)


async def read_fields(connection: Connection, source: Source, table: Table) -> Fields:
    rows = await connection.fetch(_BASE_TYPES, source.schema, source.table, table.columns)
    return {column: field_type(type_name, modifier) for column, modifier, type_name in rows}
