"""Check an ordinary database before it becomes the first writer."""

from __future__ import annotations

from matriarch.jobs.topology_spec import Topology
from matriarch.sql.sessions import Connection
from matriarch.topology.engine import Obstacle
from matriarch.topology.pglogical.advice import read_replica_triggers
from matriarch.topology.pglogical.table_rules import check_tables


async def find_obstacles(session: Connection, topology: Topology) -> list[Obstacle]:
    tables = await check_tables(session, topology)
    obstacles = [Obstacle(f"Table {table.schema}.{table.name}: {table.problem}") for table in tables if table.problem]
    return obstacles + [Obstacle(each.message) for each in await read_replica_triggers(session)]
