"""A transaction on the coordinator's tables and a shard stays atomic when the coordinator's postmaster is killed."""

import asyncio
import os
import signal

import pytest

from matriarch.sql.sessions import DRIVER_ERRORS
from tests.postgres.pgbox import eventually
from tests.topology.citus.bank import SCHEMA
from tests.topology.citus.support import TABLES


async def test_a_shard_does_not_commit_what_no_standby_of_the_coordinator_has(servers):
    await servers.start("citus", tables=TABLES, buckets=2, unlisted_tables="coordinator")
    coordinator = await servers.add("co")
    await servers.add("s1")
    await servers.settle()
    await servers.run(SCHEMA)
    await servers.settle()
    await coordinator.server.quorum.set_standby_names("ANY 1 (absent)", slots=[])
    write = asyncio.create_task(servers.run("INSERT INTO receipt VALUES (7); INSERT INTO transfer VALUES (1, 7)"))
    waiting = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep' AND usename = 'app'"
    await eventually(lambda: servers.value("co", waiting), "the commit waits")

    os.kill(int((coordinator.paths.pgdata / "postmaster.pid").read_text().split()[0]), signal.SIGKILL)
    with pytest.raises(DRIVER_ERRORS):
        await write
    assert await servers.value("s1", "SELECT count(*) FROM transfer") == 0
    assert await servers.value("s1", "SELECT count(*) FROM pg_prepared_xacts") == 1
