"""The rules for a table of a multi-primary cluster, as one query that reads only PostgreSQL's catalogs.

A writer has it as the function `matriarch.judge_tables`. A conversion runs it on an ordinary database.
"""

from __future__ import annotations

import json
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Any

from matriarch.jobs.topology_spec import Topology
from matriarch.sql.sessions import Connection

_MAX_LIST_LENGTH = 2400  # characters of table names for one problem; a Job's result has 4 KiB

RELATIONS = """
SELECT c.oid::regclass AS id, n.nspname::text AS schema, c.relname::text AS name, c.relkind AS kind,
       c.relpersistence = 'u' AS unlogged, c.relreplident AS identity_kind, c.reltoastrelid <> 0 AS has_toast
  FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
 WHERE c.relkind IN ('r', 'p', 'S') AND n.nspname !~ '^pg_'
   AND n.nspname NOT IN ('information_schema', 'pglogical', 'matriarch')
   AND NOT EXISTS (SELECT FROM pg_depend WHERE classid = 'pg_class'::regclass AND objid = c.oid AND deptype = 'e')
"""
# $1 has the tables' settings, and $2 is the default home. No setting helps a table that is not `replicable`.
RULES = f"""
WITH relations AS ({RELATIONS}), settings AS MATERIALIZED (
    SELECT id, home_writer FROM relations
      JOIN jsonb_to_recordset($1) AS s(schema text, name text, home_writer text, random_keys boolean)
     USING (schema, name) WHERE home_writer IS NOT NULL OR random_keys)
SELECT t.id, t.schema, t.name, t.kind, t.has_toast, CASE WHEN needs_home THEN $2::text ELSE s.home_writer END AS home,
       CASE WHEN NOT (k.indisprimary OR k.indisreplident) THEN k.relname END AS new_identity,
       s.id IS NOT NULL AS has_setting, t.kind = 'p' OR faults = '' AS replicable,
       CASE WHEN t.kind = 'r' THEN nullif(concat_ws(' ', nullif(faults, ''), CASE WHEN needs_home AND $2 IS NULL THEN
           'Two writers could accept the same value for a further unique key. Set '
           'spec.replication.multiPrimary.homeWriter, which covers all such tables, or give each a homeWriter or '
           'uniqueKeys: random in multiPrimary.tables.' END), '') END AS problem
  FROM relations t
  -- A partition has the settings of its closest ancestor that has any.
  LEFT JOIN LATERAL (
       SELECT s.* FROM settings s
         JOIN (SELECT t.id, 0 UNION ALL SELECT * FROM pg_partition_ancestors(t.id) WITH ORDINALITY) a(id, depth)
        USING (id) ORDER BY a.depth LIMIT 1) s ON true
  -- The replica identity, or the narrowest index that can serve as one.
  LEFT JOIN LATERAL (
       SELECT i.*, c.relname, (i.indkey::int2[])[0:i.indnkeyatts - 1] AS columns
         FROM pg_index i JOIN pg_class c ON c.oid = i.indexrelid
        WHERE i.indrelid = t.id AND i.indisunique AND i.indisvalid AND i.indpred IS NULL AND i.indexprs IS NULL
          AND NOT EXISTS (SELECT FROM pg_attribute
                           WHERE attrelid = t.id AND attnum = ANY (i.indkey) AND NOT attnotnull)
        ORDER BY i.indisreplident DESC, i.indisprimary DESC, i.indnkeyatts, c.relname LIMIT 1) k ON true,
  -- A key that contains the identity cannot conflict on its own.
  LATERAL (
       SELECT s.id IS NULL AND count(*) > 0 AS needs_home FROM pg_index i
        WHERE i.indrelid = t.id AND (i.indisunique OR i.indisexclusion)
          AND (i.indisexclusion OR ((i.indkey::int2[])[0:i.indnkeyatts - 1] @> k.columns) IS NOT TRUE)) other,
  concat_ws(' ',
       CASE WHEN t.unlogged THEN 'Unlogged tables are not replicated. Run SET LOGGED in a new migration.' END,
       CASE WHEN EXISTS (SELECT FROM pg_index WHERE indrelid = t.id AND NOT indimmediate)
            THEN 'A key is deferrable. Replace it with one that is NOT DEFERRABLE in a new migration.' END,
       CASE WHEN t.identity_kind IN ('f', 'n')
            THEN 'REPLICA IDENTITY is FULL or NOTHING. Set it to DEFAULT in a new migration.' END,
       CASE WHEN k.indexrelid IS NULL THEN 'No key identifies the rows. Add a primary key in a new migration.' END,
       CASE WHEN EXISTS (SELECT FROM pg_attribute WHERE attrelid = t.id AND attgenerated <> '' AND NOT attisdropped)
            THEN 'pglogical cannot copy a generated column. Replace its expression with a trigger in a new migration.'
       END) faults
 WHERE t.kind <> 'S'
 ORDER BY t.schema, t.name
"""  # noqa: S608 - constants


@dataclass(frozen=True, slots=True)
class TableSettings:
    """The part of the spec that a writer stores."""

    tables: tuple[dict[str, Any], ...] = ()
    default_home: str | None = None

    @classmethod
    def of(cls, topology: Topology) -> TableSettings:
        keys = ("schema", "name", "home_writer", "random_keys")
        return cls(tuple({key: getattr(table, key) for key in keys} for table in topology.tables), topology.home_writer)

    @property
    def homes(self) -> set[str]:
        return {home for home in (self.default_home, *(table["home_writer"] for table in self.tables)) if home}

    @property
    def arguments(self) -> tuple[str, str | None]:
        """The parameters of RULES."""
        return json.dumps(self.tables), self.default_home


@dataclass(frozen=True, slots=True)
class TableVerdict:
    schema: str
    name: str
    home: str | None
    problem: str | None


async def check_tables(session: Connection, topology: Topology) -> list[TableVerdict]:
    """Judge all tables of any database. This changes nothing, and needs no privileges."""
    rows = await session.fetch(RULES, *TableSettings.of(topology).arguments)
    return [TableVerdict(row["schema"], row["name"], row["home"], row["problem"]) for row in rows]


def describe_problems(problems: Iterable[tuple[str, str]]) -> str:
    """Turn pairs of a table and its problem into one message, which states each problem once."""
    tables: dict[str, list[str]] = {}
    for table, problem in sorted(set(problems)):
        tables.setdefault(problem, []).append(table.removeprefix("public."))
    parts = []
    for problem, names in tables.items():
        shown = ", ".join(names)
        if len(shown) > _MAX_LIST_LENGTH:
            shown = f"{shown[:_MAX_LIST_LENGTH].rpartition(', ')[0]} and others ({len(names)} in all)"
        parts.append(f"Table{'s' if names[1:] else ''} {shown}: {problem}")
    return " ".join(parts)
