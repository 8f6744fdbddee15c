"""Turn an ordinary cluster's database into an fdw coordinator. Implements `topology.engine.ShardingConversion`."""

from __future__ import annotations

from collections.abc import Callable

from matriarch.jobs.topology_spec import Topology
from matriarch.sql.sessions import Connection
from matriarch.topology.engine import Members, Obstacle
from matriarch.topology.fdw.dependencies import ObjectId
from matriarch.topology.fdw.distribution import distribute
from matriarch.topology.fdw.installation import ALLOW_DDL
from matriarch.topology.fdw.migration_step import guard_reference_tables
from matriarch.topology.fdw.obstacles import read_obstacles
from matriarch.topology.fdw.shared_objects import SharedObject, read_shared_objects
from matriarch.topology.fdw.templates import read_unsharded

# The Job's deadline limits the copy. The session of a killed Job must release its locks for the next one.
_SETTINGS = "SET statement_timeout = 0; SET lock_timeout = '1min'; SET client_connection_check_interval = '1s'"


async def find_obstacles(session: Connection, topology: Topology) -> list[Obstacle]:
    return await read_obstacles(session, topology, await read_unsharded(session, topology.tables))


async def distribute_existing(members: Members, progress: Callable[[str], None]) -> None:
    coordinator = members.topology.members[0]
    async with members.connect(coordinator, as_owner=True) as session:
        await session.execute(f"{ALLOW_DDL}; {_SETTINGS}")
        if tables := await read_unsharded(session, members.topology.tables):
            required = (await read_shared_objects(session)).required_by([ObjectId("pg_class", oid) for oid in tables])
            await _create_extensions(members, required)
            await distribute(session, members, progress)
    async with members.connect(coordinator) as session:  # Other roles may own some.
        await guard_reference_tables(session)


async def _create_extensions(members: Members, required: list[SharedObject]) -> None:
    """What a superuser has installed on the coordinator may need a superuser on the shards."""
    for shard in members.topology.members[1:]:
        for each in (each for each in required if each.kind in ("SCHEMA", "EXTENSION")):
            async with members.connect(shard, as_owner=each.is_owned or each.kind == "SCHEMA") as session:
                await session.execute(f"{ALLOW_DDL}; SET statement_timeout = '5min'; {each.create()}")
