"""Read unique keys and foreign keys. Like `catalog.py`, this needs no privilege and takes no lock on a table.

Catalog columns that only newer versions have are read through `to_jsonb`.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from matriarch.postgres.sql import literal, quote
from matriarch.sql.catalog import Table, read_tables_by_oid
from matriarch.sql.sessions import Connection

# The fields of a `Comparison`, for the row `part`. A value cannot be cast to a pseudo-type such as anyenum.
_COMPARISON = """
    SELECT json_build_array(
        format('OPERATOR(%s.%s)', oprnamespace::regnamespace, oprname),
        concat((SELECT format('::%s.%I', typnamespace::regnamespace, typname) FROM pg_type
                WHERE oid = oprleft AND typtype <> 'p')),
        concat((SELECT format('::%s.%I', typnamespace::regnamespace, typname) FROM pg_type
                WHERE oid = oprright AND typtype <> 'p')),
        concat((SELECT format(' COLLATE %s.%I', collnamespace::regnamespace, collname) FROM pg_collation
                WHERE oid = part.collation)))
    FROM pg_operator WHERE oid = part.operator
"""
# Strategy 3 of a B-tree is equality. Since PostgreSQL 18, a NOT NULL constraint can be NOT VALID.
# The planner expects 1,000 rows from generate_subscripts(), and would start the JIT compiler for a few tables.
_KEYS = """
    SELECT indrelid AS table, indexrelid AS oid, (SELECT relname FROM pg_class WHERE oid = indexrelid) AS name,
           indisprimary AS is_primary, indisreplident AS is_replica_identity, indisexclusion AS is_exclusion,
           indisvalid AS is_valid, indimmediate AS is_immediate, indexprs IS NULL AND indpred IS NULL AS is_plain,
           to_jsonb(i) ->> 'indnullsnotdistinct' = 'true' IS TRUE AS nulls_are_equal, parts.*
    FROM pg_index i, LATERAL (
        SELECT array_remove(array_agg(attname::text ORDER BY n), NULL) AS columns,
               json_agg(({comparison}) ORDER BY n) AS comparisons,
               json_agg((SELECT opcnamespace = 'pg_catalog'::regnamespace FROM pg_opclass WHERE oid = indclass[n])
                        ORDER BY n) AS built_in,
               bool_or(attgenerated <> '') IS TRUE AS has_generated_column,
               bool_and(attnotnull IS TRUE AND NOT EXISTS (
                   SELECT FROM pg_constraint
                   WHERE (conrelid, contype, conkey[1]) = (indrelid, 'n', attnum) AND NOT convalidated)) AS not_null
        FROM (SELECT place::int - 1 FROM unnest(indclass) WITH ORDINALITY classes (class, place)) subscripts (n)
        LEFT JOIN pg_attribute ON (attrelid, attnum) = (indrelid, indkey[n]), LATERAL (
            SELECT indcollation[n] AS collation, CASE WHEN indisexclusion
                THEN (SELECT conexclop[n + 1] FROM pg_constraint
                      WHERE (conrelid, conindid) = (indrelid, indexrelid) AND conexclop IS NOT NULL)
                ELSE (SELECT amopopr FROM pg_opclass o JOIN pg_amop ON amopfamily = opcfamily
                      WHERE o.oid = indclass[n]
                        AND (amoplefttype, amoprighttype, amopstrategy) = (opcintype, opcintype, 3))
                END AS operator) part) parts
    WHERE indrelid = ANY ($1::oid[]) AND (indisunique OR indisexclusion)
    ORDER BY indisprimary DESC, indisreplident DESC, indexrelid
"""
_FOREIGN_KEYS = """
    SELECT conname AS name, conrelid AS child, confrelid AS parent, parts.*,
           pg_get_constraintdef(k.oid) AS definition, obj_description(k.oid, 'pg_constraint') AS comment,
           CASE confdeltype WHEN 'c' THEN 'CASCADE' WHEN 'n' THEN 'SET NULL' WHEN 'd' THEN 'SET DEFAULT'
                            WHEN 'r' THEN 'RESTRICT' ELSE 'NO ACTION' END AS on_delete,
           to_jsonb(k) ->> 'conenforced' = 'true' IS NOT FALSE AS is_enforced,
           to_jsonb(k) ->> 'conperiod' = 'true' IS TRUE AS is_temporal,
           EXISTS (SELECT FROM pg_index WHERE indrelid = conrelid AND indisvalid AND indpred IS NULL
                   AND (indkey::int2[])[0:cardinality(conkey) - 1] @> conkey) AS is_indexed
    FROM pg_constraint k, LATERAL (
        SELECT array_agg(child.attname::text ORDER BY n) AS columns,
               array_agg(parent.attname::text ORDER BY n) AS parent_columns,
               json_agg(({comparison}) ORDER BY n) AS comparisons
        FROM generate_subscripts(conkey, 1) n
        JOIN pg_attribute child ON (child.attrelid, child.attnum) = (conrelid, conkey[n])
        JOIN pg_attribute parent ON (parent.attrelid, parent.attnum) = (confrelid, confkey[n]),
        LATERAL (SELECT conpfeqop[n] AS operator, parent.attcollation AS collation) part) parts
    WHERE contype = 'f' AND ({condition})
    ORDER BY k.oid
"""

DECLARED = "conparentid = 0"
"""Selects foreign keys without the copies that PostgreSQL makes for partitions."""
FROM_OR_TO = f"{DECLARED} AND (conrelid = ANY ($1::oid[]) OR confrelid = ANY ($1::oid[]))"
"""Selects the foreign keys from or to a list of tables."""


class Comparison(NamedTuple):
    """The operator of a key's column, with the casts and the collation that select it under any search path."""

    operator: str
    left_cast: str
    right_cast: str
    collation: str

    def sql(self, left: str, right: str) -> str:
        return f"(({left}){self.left_cast}{self.collation}) {self.operator} ({right}){self.right_cast}"


def compare_all(comparisons: Sequence[Comparison], left: Sequence[str], right: Sequence[str]) -> str:
    return " AND ".join(
        comparison.sql(left_value, right_value)
        for comparison, left_value, right_value in zip(comparisons, left, right, strict=True)
    )


@dataclass(frozen=True, kw_only=True)
class UniqueKey:
    """A unique index, or that of an exclusion constraint."""

    table: int
    oid: int
    name: str
    columns: list[str]  # without expressions and INCLUDE columns
    comparisons: list[Comparison]  # of each column or expression
    built_in: list[bool]  # whether each has PostgreSQL's own operators, unlike an extension's type such as citext
    is_primary: bool
    is_replica_identity: bool  # by REPLICA IDENTITY USING INDEX
    is_exclusion: bool
    is_valid: bool
    is_immediate: bool
    is_plain: bool  # It has no expression and no predicate.
    not_null: bool
    nulls_are_equal: bool
    has_generated_column: bool

    @property
    def identifies_rows(self) -> bool:
        """Whether every committed row has its own values in `columns`."""
        return self.is_valid and self.is_plain and self.not_null and not self.is_exclusion

    @property
    def can_be_replica_identity(self) -> bool:
        """Whether replication can find rows by it. A primary key qualifies even WITHOUT OVERLAPS."""
        is_usable = self.identifies_rows or (self.is_valid and (self.is_primary or self.is_replica_identity))
        return is_usable and self.is_immediate and not self.has_generated_column


@dataclass(frozen=True, slots=True, kw_only=True)
class ForeignKey:
    name: str
    child: Table
    parent: Table
    columns: list[str]
    parent_columns: list[str]
    comparisons: list[Comparison]  # with the parent on the left
    definition: str  # under the session's search path
    comment: str | None
    on_delete: str  # as in SQL, such as `SET NULL`
    is_enforced: bool
    is_temporal: bool
    is_indexed: bool  # in the child

    def drop_sql(self) -> str:
        return f"ALTER TABLE {self.child.identifier} DROP CONSTRAINT {quote(self.name)}"

    def add_sql(self) -> str:
        """Return the statements that undo `drop_sql`."""
        name = quote(self.name)
        table = self.child.identifier
        comment = f"; COMMENT ON CONSTRAINT {name} ON {table} IS {literal(self.comment)}" if self.comment else ""
        return f"ALTER TABLE {table} ADD CONSTRAINT {name} {self.definition}{comment}"


async def read_keys(session: Connection, oids: Iterable[int]) -> dict[int, list[UniqueKey]]:
    """Return the keys of each of these tables, the primary key first."""
    keys: dict[int, list[UniqueKey]] = {oid: [] for oid in oids}
    for row in await session.fetch(_KEYS.format(comparison=_COMPARISON), list(keys)):
        fields = dict(row, comparisons=_comparisons(row["comparisons"]), built_in=json.loads(row["built_in"]))
        keys[row["table"]].append(UniqueKey(**fields))
    return keys


def primary_key(keys: Iterable[UniqueKey]) -> UniqueKey | None:
    return next((key for key in keys if key.is_primary), None)


def replica_identity_key(table: Table, keys: Iterable[UniqueKey]) -> UniqueKey | None:
    """Return the key whose columns identify the table's updated and deleted rows in the WAL."""
    if table.replica_identity == "i":
        return next((key for key in keys if key.is_replica_identity), None)
    return primary_key(keys) if table.replica_identity == "d" else None


async def read_foreign_keys(session: Connection, condition: str = DECLARED, *arguments: object) -> list[ForeignKey]:
    """Return the foreign keys that meet a condition on pg_constraint `k`, in the order of their creation."""
    rows = await session.fetch(_FOREIGN_KEYS.format(comparison=_COMPARISON, condition=condition), *arguments)
    tables = await read_tables_by_oid(session, {row[end] for row in rows for end in ("child", "parent")})
    foreign_keys: list[ForeignKey] = []
    for row in rows:
        child = tables.get(row["child"])
        parent = tables.get(row["parent"])
        if child and parent:  # Either may have been dropped since the first query.
            fields = dict(row, child=child, parent=parent, comparisons=_comparisons(row["comparisons"]))
            foreign_keys.append(ForeignKey(**fields))
    return foreign_keys


def _comparisons(text: str) -> list[Comparison]:
    return [Comparison(*fields) for fields in json.loads(text)]
