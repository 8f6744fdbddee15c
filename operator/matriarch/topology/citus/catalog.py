"""Read tables and foreign keys, from a coordinator or from an ordinary database that is to become one."""

from __future__ import annotations

from collections.abc import Sequence
from typing import cast

from matriarch.jobs.topology_spec import Topology
from matriarch.sql import keys
from matriarch.sql.catalog import read_tables_by_oid
from matriarch.sql.sequences import SequenceUse, read_sequence_uses
from matriarch.sql.sessions import Connection
from matriarch.sql.user_objects import USER_TABLE
from matriarch.topology.citus.schema import ForeignKey, Kind, Relation

_RELATIONS = f"""
    SELECT c.oid, nspname, relname, relkind = 'p' AS is_partitioned, pg_has_role($1, relowner, 'USAGE') AS is_owned,
           ARRAY(SELECT ARRAY[attname::text, format_type(atttypid, NULL)] FROM pg_attribute
                 WHERE attrelid = c.oid AND attnum > 0 AND NOT attisdropped) AS columns,
           ARRAY(SELECT attname::text FROM pg_attribute JOIN pg_type t ON t.oid = atttypid
                 LEFT JOIN pg_collation l ON l.oid = attcollation
                 WHERE attrelid = c.oid AND (attgenerated <> '' OR NOT collisdeterministic
                       OR typcategory IN ('G', 'V') OR typname IN ('json', 'xml', 'money', 'tsvector'))) AS unhashable,
           EXISTS (SELECT FROM pg_inherits JOIN pg_class child ON child.oid = inhrelid
                   WHERE c.oid IN (inhrelid, inhparent) AND (c.relkind = 'r' OR child.relkind <> 'r')) AS inherits,
           ARRAY(SELECT tgname::text FROM pg_trigger
                 WHERE tgrelid = ANY(c.oid || ARRAY(SELECT inhrelid FROM pg_inherits WHERE inhparent = c.oid))
                   AND NOT tgisinternal AND tgparentid = 0
                   AND current_setting('citus.enable_unsafe_triggers', true) IS DISTINCT FROM 'on') AS triggers,
           ARRAY(SELECT polname::text FROM pg_policy
                 WHERE polrelid = c.oid AND concat(polqual, polwithcheck) LIKE '%{{SUBLINK %') AS subquery_policies,
           ARRAY(SELECT DISTINCT pg_describe_object(classid, objid, objsubid) FROM pg_depend
                 WHERE refclassid IN ('pg_class'::regclass, 'pg_type'::regclass) AND refobjid IN (c.oid, reltype)
                   AND deptype = 'n' AND CASE classid
                       WHEN 'pg_proc'::regclass THEN true
                       WHEN 'pg_policy'::regclass THEN (SELECT polrelid <> c.oid FROM pg_policy WHERE oid = objid)
                       WHEN 'pg_rewrite'::regclass THEN (SELECT ev_type <> '1' FROM pg_rewrite WHERE oid = objid)
                       WHEN 'pg_class'::regclass THEN refobjid = reltype END) AS dependents
    FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
    WHERE {USER_TABLE} AND NOT relispartition ORDER BY 2, 3
"""  # noqa: S608
_DISTRIBUTED = """
    SELECT logicalrelid::oid,
           CASE WHEN repmodel = 't' THEN 'reference' WHEN partmethod = 'h' THEN 'sharded' ELSE 'managed' END,
           column_to_column_name(logicalrelid, partkey)
    FROM pg_dist_partition
"""


async def read_row_key(session: Connection, table: int, *, without: Sequence[str] = ()) -> list[str]:
    """Return columns that identify a row, if the table has any."""
    usable = (key.columns for key in (await keys.read_keys(session, [table]))[table] if key.can_be_replica_identity)
    return next((columns for columns in usable if set(columns).isdisjoint(without)), [])


async def read_relations(session: Connection, topology: Topology, *, has_citus: bool = True) -> list[Relation]:
    distributed = {oid: (kind, key) for oid, kind, key in await session.fetch(_DISTRIBUTED)} if has_citus else {}
    rows = {row["oid"]: row for row in await session.fetch(_RELATIONS, topology.owner)}
    unique_keys = await keys.read_keys(session, rows)
    uses = await read_sequence_uses(session, rows)
    relations = []
    for oid, row in rows.items():
        kind, shard_key = distributed.get(oid, ("local", None))
        serials = [use for use in uses[oid] if _is_serial(use)]
        can_be_sharded = row["is_owned"] and not row["inherits"]
        relation = Relation(
            name=(row["nspname"], row["relname"]),
            kind=cast("Kind", kind),
            key=shard_key,
            columns=dict(row["columns"]),
            unhashable=tuple(row["unhashable"]),
            unique_keys={key.name: key.columns for key in unique_keys[oid]},
            serials=tuple((use.column_type, use.sequence.printed_name) for use in serials),
            is_partitioned=row["is_partitioned"],
            can_be_sharded=can_be_sharded,
            can_be_reference=can_be_sharded and not row["is_partitioned"],
            triggers=tuple(row["triggers"]),
            subquery_policies=tuple(row["subquery_policies"]),
            dependents=tuple(row["dependents"]),
        )
        relations.append(relation)
    return relations


def _is_serial(use: SequenceUse) -> bool:
    return use.is_owned and not use.is_identity and use.column_type == use.sequence.type


async def read_foreign_keys(session: Connection) -> list[ForeignKey]:
    found = await keys.read_foreign_keys(session)
    roots = await read_tables_by_oid(session, (key.child.root for key in found))
    return [
        ForeignKey(
            name=key.name,
            table=(root.schema, root.name),
            partition=None if key.child.oid == root.oid else (key.child.schema, key.child.name),
            columns=tuple(key.columns),
            target=(key.parent.schema, key.parent.name),
            target_columns=tuple(key.parent_columns),
            definition=key.definition,
        )
        for key in found
        if (root := roots.get(key.child.root))
    ]
