"""Describe the application's tables and sequences in a database, without the objects of a topology engine."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

from matriarch.backup.postgresql.logical.fingerprint import USER_RELATION, read_sequences
from matriarch.move.target import TargetTable, read_tables
from matriarch.postgres.sql import quote
from matriarch.sql.server import Session

_SCHEMAS = f"""
    SELECT DISTINCT nspname FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
    WHERE relkind IN ('r', 'p', 'S') AND {USER_RELATION}
      AND nspname !~ '^matriarch(_fdw|_templates|_scratch|_b[0-9]+)?$' ORDER BY 1
"""  # noqa: S608 - made of constants
_DATABASE = """
    SELECT pg_postmaster_start_time() || current_database() AS identity,  -- Copies share a system identifier.
           1 + (SELECT count(*) FROM pg_replication_slots
                WHERE plugin ~ '^pglogical' AND database = current_database()) AS writers,
           to_regnamespace('matriarch_fdw') IS NOT NULL OR to_regclass('pg_dist_partition') IS NOT NULL AS is_sharded,
           pg_is_in_recovery() AS is_standby,
           (SELECT count(*) FROM pg_largeobject_metadata) AS large_objects,
           ARRAY(SELECT DISTINCT extname::text FROM pg_extension e
                 JOIN pg_depend ON (refclassid, refobjid, deptype) = (e.tableoid, e.oid, 'e')
                 JOIN pg_class c ON (classid, objid) = (c.tableoid, c.oid)
                 WHERE relkind = 'r' AND extname !~ '^(citus|pglogical)' ORDER BY 1) AS extensions_with_tables
"""


@dataclass(frozen=True, slots=True, kw_only=True)
class Catalog:
    identity: str  # the same through every address of one database
    writers: int
    is_sharded: bool
    is_standby: bool
    large_objects: int
    extensions_with_tables: list[str]
    tables: Mapping[str, TargetTable]  # by quoted name
    sequences: Mapping[str, tuple[int, int, bool]]  # increment, last value and is_called, by name as regclass prints it


async def read_catalog(session: Session) -> Catalog:
    schemas = [row[0] for row in await session.fetch(_SCHEMAS)]
    sequences = await read_sequences(session, lambda schema, _: schema not in schemas)
    names = await session.fetchval("SELECT $1::text[]::regclass[]::text[]", [quote(*name) for name in sequences])
    (facts,) = await session.fetch(_DATABASE)
    return Catalog(
        **facts,
        tables={table.identifier: table for schema in schemas for table in await read_tables(session, schema)},
        sequences=dict(zip(names, sequences.values(), strict=True)),
    )
