"""Check an ordinary database before it becomes the first writer."""

from __future__ import annotations

from matriarch.common.sessions import Connection
from matriarch.jobs.topology_spec import Topology
from matriarch.topology.engine import Obstacle
from matriarch.topology.pglogical.table_rules import check_tables


async def find_obstacles(session: Connection, topology: Topology) -> list[Obstacle]:
    tables = await check_tables(session, topology)
    return [Obstacle(f"Table {table.schema}.{table.name}: {table.problem}") for table in tables if table.problem]
