"""Read a table's definition, and decide whether it can be published without breaking the application's writes."""

from __future__ import annotations

from dataclasses import dataclass

from matriarch.common.digests import short_digest
from matriarch.common.errors import Refused, Unavailable
from matriarch.search.config import Source
from matriarch.search.mappings import Fields, field_type
from matriarch.sql.catalog import Table, find_table, read_trees
from matriarch.sql.keys import UniqueKey, primary_key, read_keys, replica_identity_key
from matriarch.sql.sessions import Connection

_IDENTITY = """
SELECT concat_ws(' ', (SELECT system_identifier FROM pg_control_system()), oid),
       (SELECT r.oid FROM pg_publication_rel r JOIN pg_publication p ON p.oid = prpubid
         WHERE pubname = $1 AND prrelid = $2)
  FROM pg_database WHERE datname = current_database()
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
class IndexedTable:
    columns: tuple[str, ...]  # those of the documents
    key: tuple[str, ...]
    is_published: bool
    estimated_rows: int | None
    fingerprint: str
    """Changes when documents can change without a row change in the slot: after TRUNCATE, a rewrite, a change of the
    columns or partitions, a logical restore, or a new publication."""


async def read_table(connection: Connection, source: Source) -> IndexedTable:
    """Raises Unavailable while the table or a column is missing, and Refused if the table is not supported."""
    name = f"{source.schema}.{source.table}"
    table = await find_table(connection, source.schema, source.table)
    if table is None or table.kind not in ("r", "p"):
        message = f"Database {source.database} has no table {name}. Names are case-sensitive, and views do not count."
        raise Unavailable(message, reason="TableMissing")
    parts = sorted(await read_trees(connection, [table.oid]), key=lambda part: part.oid)
    leaves = [part for part in parts if part.kind == "r"]
    keys = await read_keys(connection, (part.oid for part in (table, *leaves)))
    if (key := primary_key(keys[table.oid])) is None:
        raise Refused(
            f"Table {name} has no primary key, which identifies the documents. Add one.", reason="NoPrimaryKey"
        )
    has_plain_key = key.is_immediate and not key.has_generated_column and all(key.built_in)
    logs_key = all(_logs_primary_key(leaf, keys[leaf.oid]) for leaf in leaves)
    for is_refused, cause in (
        (not has_plain_key, "its primary key is deferrable, generated, or has an extension's type"),
        (not logs_key, "it or a partition needs ALTER TABLE ... REPLICA IDENTITY DEFAULT"),
        (any(part.unlogged for part in parts), "it or a partition is unlogged"),
        (not table.partitioned and len(parts) > 1, "other tables inherit from it, as from a hypertable"),
    ):
        if is_refused:
            raise Refused(f"Table {name} cannot be indexed: {cause}.", reason="UnsupportedTable")
    if table.row_security and not source.bypass_row_security:
        message = (
            f"Table {name} has row-level security, and its policies would not apply in the index. To index every row "
            "anyway, set bypassRowSecurity: true."
        )
        raise Refused(message, reason="RowSecurity")
    types = {column.name: f"{column.number}:{column.type_oid}:{column.modifier}" for column in table.columns}
    columns = source.columns or tuple(types)
    if missing := [column for column in columns if column not in types]:
        message = f"Table {name} has no column {', '.join(missing)}. Add it, or correct spec.columns."
        raise Unavailable(message, reason="ColumnMissing")
    ((database, membership),) = await connection.fetch(_IDENTITY, source.slot, table.oid)
    storage = f"{database} {','.join(str(part.file_number) for part in parts)}"
    shape = [(column, types.get(column)) for column in (*key.columns, *columns)], storage, membership
    fingerprint = short_digest(repr(shape))
    counts = [leaf.estimated_rows for leaf in leaves if leaf.estimated_rows is not None]
    return IndexedTable(columns, tuple(key.columns), bool(membership), sum(counts) if counts else None, fingerprint)


def _logs_primary_key(table: Table, keys: list[UniqueKey]) -> bool:
    if table.replica_identity == "f":
        return not table.has_generated_column
    key = replica_identity_key(table, keys)
    return key is not None and key.is_primary


async def read_fields(connection: Connection, source: Source, table: IndexedTable) -> Fields:
    rows = await connection.fetch(_BASE_TYPES, source.schema, source.table, table.columns)
    return {column: field_type(type_name, modifier) for column, modifier, type_name in rows}
