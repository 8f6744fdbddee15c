"""Start a Citus cluster with the bank's tables."""

from __future__ import annotations

from matriarch.jobs.topology_spec import Table
from tests.topology.citus.bank import SCHEMA
from tests.topology.servers import Servers

TABLES = (Table(name="account", key="id"), Table(name="transfer", key="account"))


async def run(servers: Servers, script: str) -> None:
    session = await servers.client("co")
    try:
        await session.execute(script)
    finally:
        await session.close()


async def start_bank(servers: Servers) -> None:
    await servers.start("citus", "co", "s1", "s2", tables=TABLES, buckets=6)
    await servers.settle()
    await run(servers, SCHEMA)
    await servers.settle()
