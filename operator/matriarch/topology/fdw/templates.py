"""Read the definitions of the sharded tables from the coordinator's catalog."""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from matriarch.jobs.topology_spec import Table
from matriarch.postgres.sql import quote
from matriarch.sql.sessions import Connection
from matriarch.topology.fdw.dependencies import search_path
from matriarch.topology.fdw.installation import TEMPLATES


@dataclass(frozen=True, slots=True)
class Column:
    number: int  # survives a rename
    name: str
    type: str  # with its collation
    not_null: bool
    default: str | None  # or the expression of a generated column
    generated: bool
    identity: str
    is_enum: bool


@dataclass(frozen=True, slots=True)
class Constraint:
    """A constraint or an index. Its definition names sharded tables without a schema."""

    id: str  # survives a rename
    name: str
    kind: str  # pg_constraint.contype, or `i` for an index
    definition: str
    validated: bool
    enforced: bool  # it holds for the whole table if it holds in each bucket
    references: int  # the OID of a foreign key's table, or 0


@dataclass(frozen=True, slots=True)
class Template:
    schema: str  # of the router
    name: str
    key: str
    id: int
    is_plain: bool  # it has no property that this description leaves out
    has_primary_key: bool
    columns: tuple[Column, ...]
    constraints: tuple[Constraint, ...]

    @property
    def router(self) -> str:
        return quote(self.schema, self.name)


_TEMPLATES = """
WITH sharded AS (
    SELECT t.*, (SELECT attnum FROM pg_attribute WHERE attrelid = t.oid AND attname = t.key) AS key_number
    FROM unnest($1::oid[], $2::text[], $3::text[], $4::text[]) AS t(oid, schema, name, key)
)
SELECT s.schema, s.name, s.key, s.oid,
    (c.relkind, c.relpersistence, c.relreplident, c.reltablespace, c.reloftype) = ('r', 'p', 'd', 0, 0)
        AND c.reloptions IS NULL
        AND NOT ((c.relrowsecurity OR c.relforcerowsecurity) AND pg_table_is_visible(c.oid))  -- belongs on the router
        AND NOT EXISTS (SELECT FROM pg_inherits WHERE c.oid IN (inhrelid, inhparent))
        AND NOT EXISTS (
            SELECT FROM pg_attribute a JOIN pg_type y ON y.oid = atttypid WHERE attrelid = c.oid AND attnum > 0
            AND (attstorage <> typstorage OR attcompression <> '' OR attstattarget >= 0
                OR attoptions::text ~ 'n_distinct')),
    EXISTS (SELECT FROM pg_index WHERE indrelid = c.oid AND indisprimary AND indimmediate),
    (SELECT json_agg(json_build_array(
            attnum, attname, format_type(atttypid, atttypmod)
                || CASE WHEN attcollation <> typcollation THEN ' COLLATE ' || attcollation::regcollation ELSE '' END,
            attnotnull, pg_get_expr(adbin, adrelid), attgenerated <> '', attidentity, typtype = 'e') ORDER BY attnum)
        FROM pg_attribute JOIN pg_type y ON y.oid = atttypid
        LEFT JOIN pg_attrdef ON (adrelid, adnum) = (attrelid, attnum) WHERE attrelid = c.oid AND attnum > 0),
    (SELECT json_agg(json_build_array(id, name, kind, definition, validated, enforced, other) ORDER BY name) FROM (
        SELECT concat(oid, condeferrable, condeferred), conname, contype, pg_get_constraintdef(oid), convalidated,
            CASE WHEN contype IN ('p', 'u') THEN s.key_number = ANY(conkey)
                WHEN contype = 'f' THEN EXISTS (
                    SELECT FROM sharded other, unnest(conkey, confkey) AS pair(own, referenced)
                    WHERE (other.oid, s.key_number, other.key_number) = (confrelid, own, referenced))
                ELSE contype <> 'x' END, confrelid::bigint
        FROM pg_constraint WHERE conrelid = c.oid AND contype IN ('p', 'u', 'f', 'c', 'x')
        UNION ALL
        SELECT indexrelid::text, relname, 'i',
            regexp_replace(pg_get_indexdef(indexrelid), ' ON matriarch_templates[.]', ' ON '), true,
            NOT indisunique OR s.key_number = ANY((indkey::int2[])[0:indnkeyatts - 1]), 0
        FROM pg_index JOIN pg_class i ON i.oid = indexrelid WHERE indrelid = c.oid
            AND NOT EXISTS (SELECT FROM pg_constraint WHERE conindid = indexrelid AND contype <> 'f')
    ) AS constraints(id, name, kind, definition, validated, enforced, other))
FROM sharded s JOIN pg_class c USING (oid) ORDER BY s.name
"""
_SHARDED = """
SELECT c.oid, schema, name, key FROM matriarch_fdw.tables
JOIN pg_class c ON c.relname = name AND c.relnamespace = 'matriarch_templates'::regnamespace
"""
_UNSHARDED = """
SELECT c.oid, nspname, relname FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
WHERE relname = ANY($1) AND relkind IN ('r', 'p')
    AND NOT EXISTS (SELECT FROM pg_trigger WHERE tgrelid = c.oid AND tgname = 'matriarch_guard_truncate')
ORDER BY 2, 3
"""


async def read_unsharded(session: Connection, declared: Sequence[Table]) -> dict[int, Table]:
    """Return the listed tables that exist and are not sharded, by OID."""
    by_name = {(table.schema, table.name): table for table in declared}
    rows = await session.fetch(_UNSHARDED, [table.name for table in declared])
    return {oid: by_name[schema, name] for oid, schema, name in rows if (schema, name) in by_name}


async def read_sharded(session: Connection) -> dict[int, Table]:
    """Return the sharded tables, by the OID of their template."""
    return {oid: Table(schema=schema, name=name, key=key) for oid, schema, name, key in await session.fetch(_SHARDED)}


async def read_templates(session: Connection) -> dict[str, Template]:
    """Return the templates by name. The session must be the owner's, because the owner controls the search path."""
    tables = await read_sharded(session)
    return {template.name: template for template in await describe_tables(session, tables)}


async def describe_tables(session: Connection, tables: Mapping[int, Table]) -> list[Template]:
    """Describe the tables with these OIDs as if exactly they were sharded."""
    if not tables:
        return []
    arrays = zip(*((oid, table.schema, table.name, table.key) for oid, table in tables.items()), strict=True)
    async with search_path(session, TEMPLATES):
        rows = await session.fetch(_TEMPLATES, *arrays)
    return [
        Template(
            schema,
            name,
            key,
            oid,
            is_plain,
            has_primary_key,
            tuple(Column(*column) for column in json.loads(columns or "[]")),
            tuple(Constraint(*constraint) for constraint in json.loads(constraints or "[]")),
        )
        for schema, name, key, oid, is_plain, has_primary_key, columns, constraints in rows
    ]
