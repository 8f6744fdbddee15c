"""Create a restore point on the members of a sharded cluster, and observe when the next one is needed."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass
from datetime import timedelta
from typing import cast

import asyncpg

from matriarch.common.digests import short_digest
from matriarch.common.errors import Unavailable
from matriarch.jobs.locate_spec import MemberPosition
from matriarch.jobs.topology_spec import Member
from matriarch.topology.engine import Members, ShardingEngine, load_engine

STATISTICS_DELAY = timedelta(seconds=11)
"""An idle session can hold back its statistics for ten seconds."""

_POSITION = """
SELECT system_identifier::text AS system, pg_current_wal_flush_lsn()::text AS lsn, last_archived_wal,
       pg_walfile_name(pg_current_wal_lsn()) AS segment,
       current_setting('archive_command') LIKE '%matriarch-wal%' AS archives  -- any other command discards the WAL
FROM pg_control_system(), pg_stat_archiver
"""

# The agents' canary writes WAL all the time, so only the statistics show that a cluster is idle. A session reports them
# when it is idle itself, which a procedure that commits in a loop never is.
_ACTIVITY = """
SELECT concat_ws(' ', pg_postmaster_start_time(), sum(tup_inserted + tup_updated + tup_deleted), max(stats_reset),
    CASE WHEN NOT current_setting('track_counts')::bool OR EXISTS (SELECT FROM pg_prepared_xacts) OR EXISTS (
        SELECT FROM pg_stat_activity WHERE datname = current_database() AND (backend_xid IS NOT NULL
            OR state = 'active' AND backend_type <> 'walsender' AND query_start < now() - interval '5s')
    ) THEN now() END)
FROM pg_stat_database WHERE datid = 0 OR datname = current_database()
"""

# A move replaces the foreign tables, or the placements, so that moving a bucket back does not give the old layout.
_LAYOUT = {
    "fdw": """
        SELECT version::text FROM matriarch_fdw.state
        UNION ALL SELECT b::text FROM matriarch_fdw.buckets b
        UNION ALL SELECT (ftrelid, ftserver)::text FROM pg_foreign_table
    """,
    "citus": """
        SELECT (placementid, shardid, groupid)::text FROM pg_dist_placement WHERE shardid IN (
            SELECT shardid FROM pg_dist_shard JOIN pg_dist_partition USING (logicalrelid) WHERE repmodel <> 't')
        UNION ALL SELECT (nodeid, groupid)::text FROM pg_dist_node
        UNION ALL SELECT (classid, objid)::text FROM pg_dist_object
        UNION ALL SELECT (enumtypid, enumlabel)::text FROM pg_enum
        UNION ALL SELECT (p.oid, proname, prosrc)::text FROM pg_proc p JOIN pg_dist_object ON objid = p.oid
        UNION ALL SELECT (c.oid, relname, relnamespace, relacl, relrowsecurity, relforcerowsecurity,
            ARRAY(SELECT (attname, atttypid, atttypmod, attnotnull) FROM pg_attribute
                  WHERE attrelid = c.oid ORDER BY attnum),
            ARRAY(SELECT (classid, objid) FROM pg_depend WHERE refobjid = c.oid AND deptype = 'a' ORDER BY 1),
            ARRAY(SELECT p::text FROM pg_policy p WHERE polrelid = c.oid ORDER BY 1))::text
        FROM pg_class c JOIN pg_dist_partition ON logicalrelid = c.oid
    """,
}


@dataclass(frozen=True, slots=True)
class CreatedPoint:
    layout: str
    positions: tuple[MemberPosition, ...]
    segments: dict[str, str]  # the WAL segment that each member must archive


async def read_layout(members: Members) -> str:
    """Return a digest of what the coordinator expects on the shards: their schema, and the placement of buckets."""
    query = (
        f"SELECT string_agg(part, ' ' ORDER BY part COLLATE \"C\") FROM ({_LAYOUT[members.topology.engine]}) l (part)"  # noqa: S608
    )
    async with members.connect(members.topology.members[0]) as session:
        return str(await session.fetchval(f"SELECT left(encode(sha256(textsend(({query}))), 'hex'), 16)"))


async def read_activity(members: Members) -> str:
    """Return a digest that differs from an earlier one if a member may have been written since."""
    rows = await _query_all(members, _ACTIVITY)
    return short_digest(repr([(name, row[0]) for name, row in rows.items()]))


async def read_archivers(members: Members) -> dict[str, asyncpg.Record]:
    return await _query_all(members, _POSITION)


async def create_point(members: Members, name: str) -> CreatedPoint:
    """Create the point, and close its WAL segments. After Unavailable, try again with another name."""
    layout = await read_layout(members)
    before = await read_archivers(members)
    await cast("ShardingEngine", load_engine(members.topology.engine)).create_restore_point(members, name)
    after = await _query_all(members, "SELECT pg_current_wal_flush_lsn()::text, pg_walfile_name(pg_switch_wal() - 1)")
    if layout != await read_layout(members) or any(before[m]["segment"][:8] != after[m][1][:8] for m in before):
        raise Unavailable("a member failed over, or the shards changed meanwhile", reason="ClusterUnavailable")
    positions = (
        MemberPosition(
            name=member,
            system=row["system"],
            timeline=int(row["segment"][:8], 16),
            start=row["lsn"],
            end=after[member][0],
        )
        for member, row in before.items()
    )
    return CreatedPoint(layout, tuple(positions), {member: row[1] for member, row in after.items()})


async def _query_all(members: Members, query: str) -> dict[str, asyncpg.Record]:
    async def fetch(member: Member) -> tuple[str, asyncpg.Record]:
        async with members.connect(member) as session:
            return member.name, (await session.fetch(query))[0]

    return dict(await asyncio.gather(*map(fetch, members.topology.members)))
