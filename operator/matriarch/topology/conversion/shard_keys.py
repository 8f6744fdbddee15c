"""Propose which tables to shard, and by which columns.

Rows that reference one parent row, such as a tenant, belong on its shard. The proposal is the largest such family.
A development database has too few tenants to tell them from a list of states, so there the tables' names count too.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from typing import TypeAlias

from matriarch.jobs.topology_spec import Table
from matriarch.sql.sessions import Connection
from matriarch.sql.user_objects import USER_RELATION

TableName: TypeAlias = tuple[str, str]  # schema and table
ColumnName: TypeAlias = tuple[TableName, str]

_SMALL_DATABASE_ROWS = 100_000
_TENANT_NAME = re.compile(
    r"(^|_)(tenant|org|organi[sz]ation|company|companies|workspace|team|account|customer|user)s?$", re.IGNORECASE
)

_TABLES = f"""
SELECT nspname, relname, pg_catalog.pg_relation_size(c.oid),
       greatest(reltuples::bigint, pg_catalog.pg_stat_get_live_tuples(c.oid)),
       (SELECT attname FROM pg_catalog.pg_index
          JOIN pg_catalog.pg_attribute ON (attrelid, attnum) = (indrelid, indkey[0])
         WHERE indrelid = c.oid AND indisprimary)
  FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = relnamespace
 WHERE relkind = 'r' AND NOT relispartition AND {USER_RELATION}
   AND nspname !~ '^matriarch_' AND relname !~* 'migration|schema_history'
"""  # noqa: S608 - made of constants
# A column would not spread the rows if most have one value, or if it names a kind, as with django_content_type. Of two
# columns that reference one table, the one in the primary key comes first.
_REFERENCES = """
WITH columns AS NOT MATERIALIZED (
    SELECT attrelid, attnum, attnotnull, atttypid, nspname, relname, attname,
           ROW(ROW(nspname, relname), attname) AS name
      FROM pg_catalog.pg_attribute JOIN pg_catalog.pg_class c ON c.oid = attrelid
      JOIN pg_catalog.pg_namespace n ON n.oid = relnamespace)
SELECT child.name, parent.name
  FROM pg_catalog.pg_constraint, unnest(conkey, confkey) AS pair(own, other), columns child, columns parent
 WHERE contype = 'f' AND (child.attrelid, child.attnum, parent.attrelid, parent.attnum)
                       = (conrelid, own, confrelid, other)
   AND child.attnotnull AND child.atttypid = parent.atttypid
   AND parent.relname !~* '(^|_)(type|kind|status|language|locale)(s|es)?$'
   AND NOT EXISTS (SELECT FROM pg_catalog.pg_stats s
                    WHERE (schemaname, tablename, s.attname) = (child.nspname, child.relname, child.attname)
                      AND most_common_freqs[1] > 0.5 AND parent.relname <> ALL ($1::text[]))
 ORDER BY EXISTS (SELECT FROM pg_catalog.pg_index
                   WHERE indrelid = conrelid AND indisprimary AND own = ANY (indkey)) DESC, own
"""


@dataclass(frozen=True, slots=True)
class TableSize:
    size_bytes: int
    rows: int
    first_key_column: str | None


async def read_proposal(session: Connection, buckets: int, *, expect_tenants: bool = False) -> tuple[Table, ...]:
    """With `expect_tenants`, a small database's table with a name such as `team` is expected to grow."""
    tables = {(row[0], row[1]): TableSize(*row[2:]) for row in await session.fetch(_TABLES)}
    tenants = []
    if expect_tenants and sum(table.rows for table in tables.values()) < _SMALL_DATABASE_ROWS:
        tenants = [name for _, name in tables if _TENANT_NAME.search(name)]
    references = [(child, parent) for child, parent in await session.fetch(_REFERENCES, tenants)]
    return propose_tables(tables, references, buckets, tenants)


def propose_tables(
    tables: Mapping[TableName, TableSize],
    references: Sequence[tuple[ColumnName, ColumnName]],
    buckets: int,
    tenants: Collection[str] = (),
) -> tuple[Table, ...]:
    """Return the best family, with its root first. `references` pairs each child column with its parent. Pure."""
    children: dict[ColumnName, list[ColumnName]] = {}
    for child, parent in references:
        if child[0] in tables and parent[0] in tables and child != parent:
            children.setdefault(parent, []).append(child)
    keys = {(name, table.first_key_column) for name, table in tables.items() if table.first_key_column}
    roots = (keys | children.keys()) - {child for each in children.values() for child in each}

    def family(root: ColumnName) -> list[ColumnName]:
        found = [root]
        seen = {root[0]}
        for parent in found:  # The list grows meanwhile.
            for child in children.get(parent, ()):
                if child[0] not in seen:
                    seen.add(child[0])
                    found.append(child)
        return found

    def merit(columns: list[ColumnName]) -> tuple[bool, int, int]:
        root, _ = columns[0]
        is_tenant = root[1] in tenants and len(columns) > 1
        fills_buckets = is_tenant or tables[root].rows >= buckets  # unlike a list of states or languages
        return fills_buckets, sum(tables[name].size_bytes for name, _ in columns), len(columns)

    best = max(map(family, sorted(roots)), key=merit, default=[])
    return tuple(Table(schema=schema, name=name, key=key) for (schema, name), key in best)
