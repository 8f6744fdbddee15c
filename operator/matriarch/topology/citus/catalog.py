"""Read tables and foreign keys, from a coordinator or from an ordinary database that is to become one."""

from __future__ import annotations

from collections.abc import Sequence

from matriarch.jobs.topology_spec import Topology
from matriarch.sql.sessions import Connection
from matriarch.topology.citus.schema import ForeignKey, Relation

_COLUMNS = """ARRAY(SELECT attname::text FROM unnest({numbers}) WITH ORDINALITY k (number, place)
                    JOIN pg_attribute ON (attrelid, attnum) = ({table}, number) ORDER BY place)"""
_RELATIONS = f"""
    SELECT c.oid, nspname, relname, relkind = 'p' AS is_partitioned, pg_has_role($1, relowner, 'USAGE') AS is_owned,
           ARRAY(SELECT ROW(attname::text, format_type(atttypid, NULL)) FROM pg_attribute
                 WHERE attrelid = c.oid AND attnum > 0 AND NOT attisdropped) AS columns,
           ARRAY(SELECT attname::text FROM pg_attribute JOIN pg_type t ON t.oid = atttypid
                 LEFT JOIN pg_collation l ON l.oid = attcollation
                 WHERE attrelid = c.oid AND (attgenerated <> '' OR NOT collisdeterministic
                       OR typcategory IN ('G', 'V') OR typname IN ('json', 'xml', 'money', 'tsvector'))) AS unhashable,
           ARRAY(SELECT ROW({_COLUMNS.format(numbers="indkey[:indnkeyatts - 1]", table="c.oid")})
                 FROM pg_index WHERE indrelid = c.oid AND (indisunique OR indisexclusion)) AS unique_keys,
           ARRAY(SELECT ROW(atttypid::regtype::text, objid::regclass::text)
                 FROM pg_attribute JOIN pg_depend ON (refobjid, refobjsubid) = (attrelid, attnum)
                 JOIN pg_sequence ON seqrelid = objid AND seqtypid = atttypid
                 WHERE attrelid = c.oid AND refclassid = c.tableoid AND classid = c.tableoid AND deptype = 'a'
           ) AS serials,
           EXISTS (SELECT FROM pg_inherits JOIN pg_class child ON child.oid = inhrelid
                   WHERE c.oid IN (inhrelid, inhparent) AND (c.relkind = 'r' OR child.relkind <> 'r')) AS inherits,
           ARRAY(SELECT 'the trigger ' || tgname FROM pg_trigger
                 WHERE tgrelid = ANY(c.oid || ARRAY(SELECT inhrelid FROM pg_inherits WHERE inhparent = c.oid))
                   AND NOT tgisinternal AND tgparentid = 0
                   AND current_setting('citus.enable_unsafe_triggers', true) IS DISTINCT FROM 'on'
                 UNION ALL SELECT 'a subquery in the policy ' || polname FROM pg_policy
                 WHERE polrelid = c.oid AND concat(polqual, polwithcheck) LIKE '%{{SUBLINK %') AS unsupported
    FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
    WHERE relkind IN ('r', 'p') AND NOT relispartition AND nspname !~ '^(pg_|information_schema$)'
      AND NOT EXISTS (SELECT FROM pg_depend WHERE classid = 'pg_class'::regclass AND objid = c.oid AND deptype = 'e')
    ORDER BY 2, 3
"""  # noqa: S608
_DISTRIBUTED = """
    SELECT logicalrelid::oid, CASE repmodel WHEN 't' THEN 'reference' ELSE 'sharded' END,
           column_to_column_name(logicalrelid, partkey)
    FROM pg_dist_partition WHERE repmodel = 't' OR partmethod = 'h'
"""
_FOREIGN_KEYS = f"""
    SELECT conname, sn.nspname, s.relname, {_COLUMNS.format(numbers="conkey", table="conrelid")},
           tn.nspname, t.relname, {_COLUMNS.format(numbers="confkey", table="confrelid")}, pg_get_constraintdef(k.oid),
           (SELECT ARRAY[nspname, relname]::text[] FROM pg_class r JOIN pg_namespace n ON n.oid = relnamespace
            WHERE s.relispartition AND r.oid = pg_partition_root(s.oid))
    FROM pg_constraint k
    JOIN pg_class s ON s.oid = conrelid JOIN pg_namespace sn ON sn.oid = s.relnamespace
    JOIN pg_class t ON t.oid = confrelid JOIN pg_namespace tn ON tn.oid = t.relnamespace
    WHERE contype = 'f' AND conparentid = 0 ORDER BY k.oid
"""  # noqa: S608
_ROW_KEY = """
    SELECT array_agg(attname::text) FROM pg_index JOIN pg_attribute ON attrelid = indrelid AND attnum = ANY(indkey)
    WHERE indrelid = $1 AND indisunique AND indimmediate AND indisvalid AND indpred IS NULL AND indexprs IS NULL
    GROUP BY indexrelid HAVING bool_and(attnotnull AND attgenerated = '' AND attname <> ALL($2)) ORDER BY indexrelid
"""


async def read_row_key(session: Connection, table: int, *, without: Sequence[str] = ()) -> list[str]:
    """Return columns that identify a row, if the table has any."""
    return await session.fetchval(_ROW_KEY, table, without) or []


async def read_relations(session: Connection, topology: Topology, *, has_citus: bool = True) -> list[Relation]:
    distributed = {oid: (kind, key) for oid, kind, key in await session.fetch(_DISTRIBUTED)} if has_citus else {}
    return [
        Relation(
            name=(row["nspname"], row["relname"]),
            kind=distributed[row["oid"]][0] if row["oid"] in distributed else "local",
            key=distributed[row["oid"]][1] if row["oid"] in distributed else None,
            columns=dict(row["columns"]),
            unhashable=tuple(row["unhashable"]),
            unique_keys=tuple(tuple(key[0]) for key in row["unique_keys"]),
            serials=tuple(map(tuple, row["serials"])),
            can_be_sharded=row["is_owned"] and not row["inherits"],
            can_be_reference=row["is_owned"] and not (row["inherits"] or row["is_partitioned"]),
            unsupported=tuple(row["unsupported"]),
        )
        for row in await session.fetch(_RELATIONS, topology.owner)
    ]


async def read_foreign_keys(session: Connection) -> list[ForeignKey]:
    return [
        ForeignKey(
            name=row[0],
            table=tuple(row[8]) if row[8] else (row[1], row[2]),
            partition=(row[1], row[2]) if row[8] else None,
            columns=tuple(row[3]),
            target=(row[4], row[5]),
            target_columns=tuple(row[6]),
            definition=row[7],
        )
        for row in await session.fetch(_FOREIGN_KEYS)
    ]
