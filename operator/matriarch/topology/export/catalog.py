"""Describe the application's tables and sequences in a database, without the objects of a topology engine."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

from matriarch.sql.catalog import Table, read_tables
from matriarch.sql.sequences import (
    Position,
    SequenceFacts,
    SequenceUse,
    read_positions,
    read_sequence_uses,
    read_sequences,
)
from matriarch.sql.server import Session
from matriarch.sql.user_objects import USER_RELATION

_EXPORTED = f"{USER_RELATION} AND n.nspname !~ '^matriarch(_fdw|_templates|_scratch|_b[0-9]+)?$'"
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
    tables: Mapping[str, Table]  # by quoted name
    sequences: Mapping[SequenceFacts, Position]
    uses: Mapping[str, list[SequenceUse]]  # by the table's quoted name

    @property
    def column_sequences(self) -> dict[tuple[str, str], SequenceFacts]:
        """The sequence of each table's column. Of several, the one that the column owns counts."""
        return {(table, use.column): use.sequence for table, uses in self.uses.items() for use in reversed(uses)}


async def read_catalog(session: Session) -> Catalog:
    tables = await read_tables(session, f"c.relkind IN ('r', 'p') AND NOT c.relispartition AND {_EXPORTED}")
    uses = await read_sequence_uses(session, (table.oid for table in tables))
    (facts,) = await session.fetch(_DATABASE)
    return Catalog(
        **facts,
        tables={table.identifier: table for table in tables},
        sequences=await read_positions(session, await read_sequences(session, _EXPORTED)),
        uses={table.identifier: uses[table.oid] for table in tables},
    )
