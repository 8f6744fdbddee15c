"""Describe the relations that plans scan. No query here waits for a lock on a user's table."""

from __future__ import annotations

from collections.abc import Collection
from typing import TYPE_CHECKING

from matriarch.insights.postgresql.plans import Column, Relation, Table

if TYPE_CHECKING:
    from matriarch.insights.postgresql.statistics import Connection

_RELATIONS = r"""
SELECT n.nspname, c.relname, rn.nspname, r.relname,
       CASE WHEN rn.nspname ~ '^(pg_|_timescaledb_|matriarch_|information_schema$)' OR EXISTS (
                SELECT FROM pg_depend WHERE classid = r.tableoid AND objid = r.oid AND deptype = 'e') THEN 'internal'
            WHEN r.relkind = 'p' THEN 'partitioned' WHEN r.oid <> c.oid THEN 'hypertable' ELSE 'table' END,
       c.relpages, greatest(c.reltuples, pg_stat_get_live_tuples(c.oid)), row_security_active(r.oid),
       ARRAY(SELECT format('(%I)::%s', attname, format_type(typbasetype, NULL))
               FROM pg_attribute JOIN pg_type t ON t.oid = atttypid WHERE attrelid = r.oid AND typtype = 'd')
  FROM unnest($1::name[], $2::name[]) scanned (schema, name)
  JOIN pg_namespace n ON n.nspname = scanned.schema
  JOIN pg_class c ON c.relnamespace = n.oid AND c.relname = scanned.name
  JOIN pg_class r ON r.oid = coalesce(pg_partition_root(c.oid)::oid, (
           SELECT min(inhparent) FROM pg_inherits, pg_extension
            WHERE inhrelid = c.oid AND extname = 'timescaledb' AND c.relname LIKE '%\_chunk'), c.oid)
  JOIN pg_namespace rn ON rn.oid = r.relnamespace"""

_COLUMNS = """
SELECT quote_ident(attname), CASE WHEN t.typcategory = 'A' THEN 'array' ELSE t.typname END, atttypmod,
       attlen = -1 AND t.typcategory NOT IN ('N', 'I') AND atttypmod NOT BETWEEN 0 AND 600
  FROM pg_attribute JOIN pg_type declared ON declared.oid = atttypid JOIN pg_class c ON c.oid = attrelid
  JOIN pg_type t ON t.oid = coalesce(nullif(declared.typbasetype, 0), atttypid)
  JOIN pg_namespace n ON n.oid = c.relnamespace
 WHERE n.nspname = $1 AND c.relname = $2 AND attnum > 0"""

_NAMESAKES = """
SELECT n.nspname, c.relname,
       CASE WHEN c.relkind IN ('r', 'm') AND NOT c.relhassubclass THEN pg_stat_get_numscans(c.oid)
            + (SELECT coalesce(sum(pg_stat_get_numscans(indexrelid)), 0) FROM pg_index WHERE indrelid = c.oid)
            ELSE 'Infinity' END::float8
  FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
 WHERE c.relname = ANY ($1::name[]) AND c.relkind IN ('r', 'm', 'p', 'v', 'f')
   AND n.nspname !~ '^(pg_|information_schema$)'
   AND NOT EXISTS (SELECT FROM pg_depend WHERE classid = c.tableoid AND objid = c.oid AND deptype = 'e')
 ORDER BY 3 DESC, 1 LIMIT 5000"""


async def read_relations(connection: Connection, tables: Collection[Table]) -> dict[Table, Relation]:
    rows = await connection.fetch(_RELATIONS, [table.schema for table in tables], [table.name for table in tables])
    return {Table(*row[:2]): Relation(Table(*row[2:4]), *row[4:]) for row in rows}


async def read_columns(connection: Connection, table: Table) -> dict[str, Column]:
    """Return the columns by their quoted names."""
    return {name: Column(*rest) for name, *rest in await connection.fetch(_COLUMNS, *table)}


async def read_namesakes(connection: Connection, names: Collection[str]) -> dict[Table, float]:
    """Return the relations with these names in all schemas, with their scans. Uncounted scans are infinite."""
    return {Table(schema, name): scans for schema, name, scans in await connection.fetch(_NAMESAKES, list(names))}
