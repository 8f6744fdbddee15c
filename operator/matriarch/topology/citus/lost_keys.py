"""Read the keys that the shards do not enforce, and find those that the spec does not name."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import NamedTuple

from matriarch.jobs.topology_spec import Table
from matriarch.sql.sessions import Connection
from matriarch.topology.citus.schema import qualified_key_name
from matriarch.topology.citus.unenforced import MARKER

# The shard key's column number is part of a stored expression. Unlike column_to_column_name(), this takes no lock.
_ON_SHARDS = """
    SELECT logicalrelid::oid, substring(partkey FROM ':varattno ([0-9]+)')::int
    FROM pg_dist_partition WHERE repmodel = 't' OR partmethod = 'h'
"""
# A stored expression lists the bytes of its constants. Searching them takes no lock, unlike pg_get_constraintdef().
_FOREIGN_KEYS = """
    SELECT nspname, relname, conname
    FROM pg_constraint JOIN pg_class c ON c.oid = conrelid JOIN pg_namespace n ON n.oid = relnamespace
    WHERE contype = 'c' AND coninhcount = 0 AND strpos(conbin::text, $1) > 0 ORDER BY 2, 3
"""
# The driver knows oid[], but would look up int[] in each new session, which is slow with many tables.
_UNIQUE_KEYS = """
    SELECT nspname, c.relname, i.relname
    FROM unnest($1::oid[], $2::oid[]::int[]) AS sharded (relation, shard_key)
    JOIN pg_index ON indrelid = relation JOIN pg_class c ON c.oid = indrelid JOIN pg_class i ON i.oid = indexrelid
    JOIN pg_namespace n ON n.oid = c.relnamespace
    WHERE (indisunique OR indisexclusion) AND NOT i.relispartition
      AND shard_key <> ALL ((indkey::int2[])[0:indnkeyatts - 1])
    ORDER BY indisprimary, 2, 3
"""


class LostKey(NamedTuple):
    schema: str
    table: str
    name: str

    @property
    def description(self) -> str:
        return self.name if self.name.startswith(self.table) else f"{self.name} of {self.table}"


async def read_shard_keys(coordinator: Connection) -> dict[int, int | None]:
    """Return each sharded table's OID with the number of its key column, or None for a reference table."""
    return {row[0]: row[1] for row in await coordinator.fetch(_ON_SHARDS)}


async def read_lost_foreign_keys(session: Connection) -> list[LostKey]:
    marker_bytes = " ".join(map(str, MARKER.encode()))
    return [LostKey(*row) for row in await session.fetch(_FOREIGN_KEYS, marker_bytes)]


async def read_lost_unique_keys(session: Connection, shard_keys: Mapping[int, int | None]) -> list[LostKey]:
    return [LostKey(*row) for row in await session.fetch(_UNIQUE_KEYS, list(shard_keys), list(shard_keys.values()))]


async def read_lost_keys(coordinator: Connection) -> list[LostKey]:
    """Return the primary keys last, because their loss is usually harmless."""
    unique_keys = await read_lost_unique_keys(coordinator, await read_shard_keys(coordinator))
    return [*await read_lost_foreign_keys(coordinator), *unique_keys]


def unnamed_keys(keys: Iterable[LostKey], tables: Sequence[Table]) -> list[LostKey]:
    """Return the keys that no table has in `unenforcedKeys`. Pure."""
    named = set()
    for table in tables:
        for name in table.unenforced_keys:  # That of another table's foreign key is qualified already.
            named |= {name, qualified_key_name((table.schema, table.name), name)}
    return [key for key in keys if qualified_key_name((key.schema, key.table), key.name) not in named]
