"""Restored and drilled members of a Citus cluster."""

import os

import asyncpg
import pytest

from matriarch.backup.postgresql.drill import checks
from matriarch.backup.postgresql.drill.server import temporary_server
from matriarch.common.cancellation import StopFlag
from matriarch.topology.citus.engine import create_restore_point, repair_restored_shard
from tests.postgres.backup.bed import install_tools
from tests.topology.citus.bank import ACCOUNTS, BALANCE
from tests.topology.citus.support import start_bank
from tests.topology.restored import isolated_copy, recover_data

TOTAL = "SELECT sum(balance) FROM account"


@pytest.mark.usefixtures("layout")
async def test_a_restored_copy_contacts_no_original(servers):
    await start_bank(servers)
    async with isolated_copy(servers, "co", "s1", "s2") as copy:
        for name in copy.primaries:
            with pytest.raises(asyncpg.PostgresConnectionError):
                await copy.value(name, TOTAL)
        await copy.settle()
        for name in copy.primaries:
            assert await copy.value(name, TOTAL) == ACCOUNTS * BALANCE
        await copy.run("INSERT INTO branch VALUES (2); INSERT INTO receipt VALUES (1, 2)")

        # A shard that is restored alone gets its addresses back, although the coordinator's have not changed.
        await recover_data(copy.primaries["s2"])
        await copy.primaries["s2"].server.lifecycle.start_primary()
        await repair_restored_shard(copy.members, "s2")
        await copy.settle()
        assert await copy.value("s2", TOTAL) == ACCOUNTS * BALANCE
        await create_restore_point(copy.members, "later")


async def test_a_drill_accepts_a_shard_without_tables(servers, tmp_path, monkeypatch):
    await servers.start("citus", "co", "s1", unlisted_tables="coordinator")
    await servers.run("CREATE TABLE note (id int PRIMARY KEY)")
    await servers.settle()
    install_tools(servers.rootfs, tmp_path)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=os.pathsep)
    tables = {}
    for name, primary in servers.primaries.items():
        assert await primary.server.lifecycle.stop("fast")
        async with temporary_server(data=primary.paths.pgdata) as temporary:
            await temporary.start()
            tables[name] = (await checks.count_contents(temporary)).tables
            await checks.amcheck(temporary, "heapallindexed", StopFlag())
    assert tables == {"co": 1, "s1": 0}
