"""A rebalance finishes, or reports its cause and gives way to backups."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest

from matriarch.jobs.topology_spec import Table
from matriarch.topology import stalls
from matriarch.topology.citus import engine, rebalance
from tests.topology.citus.cluster import CitusServers

pytestmark = pytest.mark.timeout(900)


async def test_a_rebalance_that_cannot_finish(
    servers: CitusServers, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def assert_stalls(cause: str, **limits: float) -> None:
        with monkeypatch.context() as patch:
            for name, value in limits.items():
                patch.setattr(rebalance, name, value)
            await servers.reconcile_until(lambda o: any(p.needs_user and cause in p.message for p in o.problems))
        assert [problem.reason for problem in (await servers.reconcile()).problems] == ["MoveFailed"]
        assert servers.journal.operation is None
        servers.journal.data["stall"]["at"] -= stalls.MAX_RETRY_SECONDS  # The next reconcile tries again.
        await servers.journal.save()

    await servers.start("citus", "co", "s1", tables=(Table(name="log", key="tenant"),), buckets=2)
    await servers.settle()
    port = servers.topology.member("s1").port
    await servers.migrate(
        tmp_path,
        f"CREATE TABLE log (tenant int, n int, CONSTRAINT only_s1 CHECK (current_setting('port') = '{port}'))",
    )
    await servers.run("INSERT INTO log SELECT generate_series(1, 30), 0")
    await servers.add("s2")
    servers.change("s2", ready=False)
    await servers.reconcile()
    assert servers.journal.operation is None
    servers.change("s2", ready=True)

    await servers.sql("s2", "CREATE VIEW log AS SELECT 1")
    await assert_stalls("log", LONGEST_WAIT=1)
    await servers.sql("s2", "DROP VIEW log")

    await assert_stalls("only_s1", MOST_RETRIES=0)
    await engine.create_restore_point(servers.members, "after_an_error")
    await servers.migrate(tmp_path, "ALTER TABLE log DROP CONSTRAINT only_s1")

    async with servers.connect("s1") as session, session.transaction():
        await session.execute("SET LOCAL idle_in_transaction_session_timeout = 0; SELECT pg_current_xact_id()")
        await assert_stalls("transaction on s1", LONGEST_WAIT=3)
        await engine.create_restore_point(servers.members, "during_a_transaction")

    # Logical replication cannot update a row that has `json` and no key.
    await servers.migrate(tmp_path, "ALTER TABLE log ADD body json DEFAULT '{}'")
    settling = asyncio.create_task(servers.settle(within=180))
    updates = 0
    while not settling.done():
        await servers.run("UPDATE log SET n = n + 1")
        updates += 1
    assert settling.result().members["s2"].buckets == 1
    assert await servers.value("co", "SELECT sum(n) FROM log") == 30 * updates
