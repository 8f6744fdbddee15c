"""Read the indexes and foreign keys of one database. No query here waits for a lock on a user's table."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, NamedTuple

from matriarch.insights.postgresql.plans import Table
from matriarch.insights.postgresql.statistics import DROPPABLE

if TYPE_CHECKING:
    from matriarch.insights.postgresql.statistics import Connection

_INDEXES = f"""
SELECT n.nspname, t.relname, i.indexrelid::text AS oid, c.relname AS name, m.amname AS method,
       ARRAY(SELECT coalesce(quote_ident(attname), '') FROM unnest(i.indkey) WITH ORDINALITY k (number, position)
               LEFT JOIN pg_attribute ON attrelid = i.indrelid AND attnum = number ORDER BY position) AS columns,
       ARRAY(SELECT k::text FROM unnest(i.indclass::oid[], i.indcollation::oid[], i.indoption::int2[]) k)
           AS key_options,
       regexp_replace(coalesce(i.indexprs::text, ''), ':location -?[0-9]+', '', 'g') AS expressions,
       regexp_replace(coalesce(i.indpred::text, ''), ':location -?[0-9]+', '', 'g') AS predicate,
       c.relkind = 'i' AND {DROPPABLE} AS droppable,
       c.relpages::bigint * current_setting('block_size')::int AS size_bytes,
       pg_stat_get_numscans(i.indexrelid) AS scans,
       pg_stat_get_tuples_returned(i.indexrelid) / greatest(c.reltuples, 1) AS passes,
       ARRAY(SELECT opcname::text FROM unnest(i.indclass::oid[]) WITH ORDINALITY k (class, position)
               JOIN pg_opclass o ON o.oid = class ORDER BY position) AS operator_classes,
       ARRAY(SELECT quote_ident(attname) FROM pg_depend
               JOIN pg_attribute ON (attrelid, attnum) = (refobjid, refobjsubid)
              WHERE i.indexprs IS NOT NULL AND classid = c.tableoid AND objid = c.oid) AS referenced_columns
  FROM pg_index i JOIN pg_class c ON c.oid = i.indexrelid JOIN pg_am m ON m.oid = c.relam
  JOIN pg_class t ON t.oid = i.indrelid JOIN pg_namespace n ON n.oid = t.relnamespace
 WHERE i.indisvalid AND i.indexrelid >= 16384 AND n.nspname !~ '^pg_' ORDER BY t.relpages DESC LIMIT 20000"""  # noqa: S608

_FOREIGN_KEYS = """
SELECT n.nspname, t.relname, rn.nspname, r.relname,
       ARRAY(SELECT quote_ident(attname) FROM pg_attribute WHERE attrelid = k.conrelid AND attnum = ANY (k.conkey))
  FROM pg_constraint k
  JOIN pg_class t ON t.oid = k.conrelid JOIN pg_namespace n ON n.oid = t.relnamespace
  JOIN pg_class r ON r.oid = k.confrelid JOIN pg_namespace rn ON rn.oid = r.relnamespace
 WHERE k.contype = 'f' AND k.conparentid = 0 LIMIT 20000"""

_STANDBYS = """
SELECT application_name FROM pg_stat_replication r
 WHERE application_name <> 'pg_basebackup' AND state IS DISTINCT FROM 'backup'
   AND NOT EXISTS (SELECT FROM pg_replication_slots WHERE active_pid = r.pid AND slot_type = 'logical')"""


@dataclass(frozen=True, slots=True)
class Index:
    """A valid index."""

    table: Table
    oid: str
    name: str
    columns: tuple[str, ...]
    """The quoted key columns, then the included ones. An expression is an empty string."""
    key_options: tuple[str, ...]
    """The operator class, collation and order of each key column."""
    method: str = "btree"
    expressions: str = ""
    """A parse tree that can contain constants. It is only compared, like `predicate`."""
    predicate: str = ""
    droppable: bool = True
    size_bytes: int = 0
    scans: int = 0
    passes: float = 0
    """The entries that all scans have read, as a multiple of the index."""
    operator_classes: tuple[str, ...] = ()
    referenced_columns: tuple[str, ...] = ()
    """For an index with expressions, all columns that it depends on."""

    @property
    def keys(self) -> tuple[tuple[str, str], ...]:
        return tuple(zip(self.columns, self.key_options, strict=False))


class ForeignKey(NamedTuple):
    table: Table
    referenced: Table
    columns: tuple[str, ...]


class Catalog(NamedTuple):
    indexes: list[Index]
    foreign_keys: list[ForeignKey]
    extensions: dict[str, str]
    """The quoted schema of each installed extension."""
    text_search_configuration: str


async def read_catalog(connection: Connection) -> Catalog:
    indexes = [
        Index(Table(schema, table), oid, name, tuple(columns), tuple(options), method, *map(_frozen, rest))
        for schema, table, oid, name, method, columns, options, *rest in await connection.fetch(_INDEXES)
    ]
    keys = [
        ForeignKey(Table(*row[:2]), Table(*row[2:4]), tuple(row[4])) for row in await connection.fetch(_FOREIGN_KEYS)
    ]
    extensions = await connection.fetch("SELECT extname, extnamespace::regnamespace::text FROM pg_extension")
    configuration = await connection.fetchval("SELECT current_setting('default_text_search_config')")
    return Catalog(indexes, keys, {row[0]: row[1] for row in extensions}, configuration.removeprefix("pg_catalog."))


def _frozen(value: Any) -> Any:
    return tuple(value) if isinstance(value, list) else value


async def read_standbys(connection: Connection) -> list[str] | None:
    """Return the application names of the connected standbys, or None if this server is a standby itself."""
    if await connection.fetchval("SELECT pg_is_in_recovery()"):
        return None
    return [name for (name,) in await connection.fetch(_STANDBYS)]
