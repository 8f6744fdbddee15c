"""The Citus engine on local servers."""

from __future__ import annotations

import asyncio
import contextlib
from dataclasses import replace

import asyncpg
import pytest

from matriarch.common.errors import Unavailable
from matriarch.controller.role.server import drop_role
from matriarch.jobs.topology_spec import Table
from matriarch.topology.citus import engine, tables
from matriarch.topology.engine import Operation, Outcome
from tests.postgres.pgbox import eventually
from tests.topology.citus.bank import ACCOUNTS, BALANCE, Transfers, transferring
from tests.topology.citus.support import TABLES, run, start_bank
from tests.topology.passwords import catalogs_with_passwords
from tests.topology.servers import Killed, Servers

KINDS = "SELECT table_name::text, citus_table_type FROM citus_tables"


async def check(servers: Servers, transfers: Transfers) -> None:
    session = await servers.client("co")
    try:
        await transfers.check(session)
    finally:
        await session.close()


def buckets(outcome: Outcome) -> dict[str, int]:
    return {name: member.buckets for name, member in outcome.members.items() if member.buckets}


def reasons(outcome: Outcome) -> list[str]:
    return [problem.reason for problem in outcome.problems]


async def test_shards_are_added_and_removed_under_writes(servers: Servers, layout: str) -> None:
    await start_bank(servers)
    kinds = await servers.kinds()
    assert [kinds[name] for name in ("account", "transfer", "branch")] == ["sharded", "sharded", "reference"]
    expected = ("managed", None) if layout == "coordinator" else ("reference", "reference")
    assert (kinds["receipt"], kinds.get("currency")) == expected
    # Citus locks reference tables in this order to copy them. Transfers follow it, because another can deadlock.
    lock_order = await servers.value("co", "SELECT array_agg(logicalrelid::text ORDER BY shardid) FROM pg_dist_shard")
    assert layout == "coordinator" or lock_order.index("audit") < lock_order.index("receipt")
    async with transferring(lambda: servers.client("co")) as transfers:
        await servers.add("s3")
        await servers.journal.begin(Operation("backup"))
        assert (await servers.reconcile()).members["s3"].state == "Joining"
        assert await servers.value("co", "SELECT count(*) FROM pg_dist_node WHERE groupid <> 0") == 2
        await servers.journal.end()
        await servers.settle()
        assert buckets(await servers.reconcile()) == {"s1": 2, "s2": 2, "s3": 2}
        assert transfers.errors == []

        servers.change("s3", leaving=True)
        await servers.reconcile_until(lambda outcome: outcome.members["s3"].state == "Leaving")
        servers.journal.kill_after = 1
        with pytest.raises(Killed):
            await servers.settle()
        await servers.settle()
        assert buckets(await servers.reconcile()) == {"s1": 3, "s2": 3}
        servers.remove("s3")
        await transfers.more()
    # citus_remove_node locks the reference tables in no fixed order, and only this layout's transfers write two.
    assert all(layout == "reference" and "DeadlockDetected" in error for error in transfers.errors), transfers.errors
    print(f"{len(transfers.acknowledged)} transfers, longest {transfers.longest_seconds:.2f} s")
    await check(servers, transfers)
    assert await servers.value("co", "SELECT code FROM currency") == "EUR"


@pytest.mark.usefixtures("layout")
async def test_interrupted_commits_are_recovered_and_others_reported(
    servers: Servers, monkeypatch: pytest.MonkeyPatch
) -> None:
    await start_bank(servers)
    prepared = "SELECT count(*) FROM pg_prepared_xacts"
    left = 0
    async with transferring(lambda: servers.client("co"), clients=8) as transfers:
        for _ in range(20):
            await transfers.more()
            servers.primaries["co"].kill()
            assert reasons(await servers.reconcile()) == ["MemberUnreachable"]
            if left := await servers.value("s1", prepared) + await servers.value("s2", prepared):
                break
            await servers.primaries["co"].server.lifecycle.start_primary()
    assert left
    await servers.primaries["co"].server.lifecycle.start_primary()

    async def none_prepared(_: Outcome) -> bool:
        return not await servers.value("s1", prepared) + await servers.value("s2", prepared)

    await servers.reconcile_until(none_prepared, within=20)
    await check(servers, transfers)

    session = await servers.primaries["s1"].connect()
    await session.execute("BEGIN; PREPARE TRANSACTION 'forgotten'")
    await session.close()
    monkeypatch.setattr(engine, "REPORT_AFTER", 0.0)
    assert reasons(await servers.reconcile()) == ["PreparedTransactionStuck"]
    assert await servers.value("s1", prepared) == 1


@pytest.mark.usefixtures("layout")
async def test_other_roles_can_query(servers: Servers) -> None:
    await start_bank(servers)
    coordinator = servers.primaries["co"]
    # Citus passes on only what is run in the application's database.
    await coordinator.sql("CREATE ROLE reader LOGIN PASSWORD 'one' IN ROLE pg_read_all_data", database="postgres")
    await coordinator.sql("CREATE ROLE clerks")
    await coordinator.sql("CREATE ROLE clerk LOGIN PASSWORD 'one' IN ROLE clerks")
    await coordinator.sql("GRANT ALL ON account, currency TO clerks")

    async def value(user: str, password: str, query: str) -> object:
        session = await asyncpg.connect(servers.url("co", user, password))
        try:
            return await session.fetchval(query)
        finally:
            await session.close()

    total = "SELECT sum(balance) FROM account"
    await servers.settle()
    assert await value("reader", "one", total) == ACCOUNTS * BALANCE
    assert await value("reader", "one", "SELECT count(*) FROM pg_dist_authinfo") == 0
    assert await value("clerk", "one", "INSERT INTO currency VALUES ('CHF') RETURNING code") == "CHF"
    with pytest.raises(asyncpg.InsufficientPrivilegeError):
        await value("reader", "one", "DELETE FROM account")

    await coordinator.sql("ALTER ROLE clerk PASSWORD 'two'")
    assert await value("clerk", "two", total) == ACCOUNTS * BALANCE
    await servers.add("s3")
    await servers.settle()
    assert await value("clerk", "two", total) == await value("reader", "one", total) == ACCOUNTS * BALANCE

    await coordinator.sql("DROP ROLE reader", database="postgres")
    await servers.settle()
    assert await servers.value("s3", "SELECT to_regrole('reader')") is None
    position = "SELECT pg_current_xact_id()::text::bigint"
    writes = []
    for _ in range(3):  # Autovacuum and Citus's clean-up of moved buckets can write at the same time.
        before = await servers.value("s1", position)
        await servers.reconcile()
        writes.append(await servers.value("s1", position) - before - 1)
    assert 0 in writes, "a reconcile without changes wrote something"


async def test_stored_passwords_are_removed_and_a_move_stores_none(servers: Servers) -> None:
    await start_bank(servers)
    total = "SELECT sum(balance) FROM account"
    await servers.sql("co", "UPDATE pg_dist_authinfo SET authinfo = 'password=former'")  # as in an early backup
    assert await catalogs_with_passwords(servers, "co") == {"pg_dist_authinfo"}
    await servers.settle()

    servers.change("s2", leaving=True)
    await servers.reconcile_until(lambda outcome: "Starting to move" in outcome.progress)
    async with asyncio.timeout(60), servers.connect("s1") as target:
        while not (conninfo := await target.fetchval("SELECT subconninfo FROM pg_subscription")):  # noqa: ASYNC110
            await asyncio.sleep(0.02)
    assert "password" not in conninfo
    await servers.settle()
    for member in servers.primaries:
        assert await catalogs_with_passwords(servers, member) == set()
    assert await servers.value("co", total, as_owner=True) == ACCOUNTS * BALANCE


async def test_tables_from_outside_a_migration(servers: Servers, monkeypatch: pytest.MonkeyPatch) -> None:
    await servers.start("citus", "co", "s1", buckets=2)
    await servers.settle()
    await run(servers, "CREATE TABLE note (id int PRIMARY KEY, author text); INSERT INTO note VALUES (1, 'ada')")
    await servers.settle()
    assert dict(await servers.sql("co", KINDS)) == {"note": "reference"}

    servers.topology = replace(servers.topology, tables=(Table(name="note", key="author"),))
    assert reasons(await servers.reconcile()) == ["TableNotShardable"]
    servers.topology = replace(servers.topology, tables=(Table(name="note", key="author", unenforced=True),))
    with monkeypatch.context() as patch:
        patch.setattr(tables, "LARGEST_BYTES", 1)
        assert reasons(await servers.reconcile()) == ["TableNotDistributed"]
    await servers.settle()
    assert dict(await servers.sql("co", KINDS)) == {"note": "distributed"}
    assert await servers.value("co", "SELECT id FROM note WHERE author = 'ada'") == 1

    await run(
        servers,
        "CREATE TABLE log (line text);"
        "CREATE TRIGGER same BEFORE UPDATE ON log FOR EACH ROW EXECUTE FUNCTION suppress_redundant_updates_trigger()",
    )
    assert reasons(await servers.reconcile()) == reasons(await servers.reconcile()) == ["TableNotShardable"]
    await run(servers, "DROP SCHEMA public CASCADE")
    await servers.settle()


@pytest.mark.usefixtures("layout")
async def test_a_restored_copy_has_its_restore_point_and_reaches_no_live_shard(
    servers: Servers, restored: Servers
) -> None:
    await start_bank(servers)
    target = {"recovery_target_name": "point", "recovery_target_action": "promote"}
    copies = {
        name: await primary.box.standby(2, primary, parameters={**primary.settings.parameters, **target})
        for name, primary in servers.primaries.items()
    }
    async with transferring(lambda: servers.client("co")) as transfers:
        await transfers.more()
        before = Transfers(set(transfers.acknowledged))
        await engine.create_restore_point(servers.members, "point")
        await transfers.more(5)
        earlier = set(transfers.acknowledged)
        await transfers.more()
    await restored.start("citus", tables=TABLES, buckets=6)
    for name, copy in copies.items():
        await eventually(lambda copy=copy: not (copy.paths.pgdata / "standby.signal").exists(), "the target is reached")
        assert await copy.server.lifecycle.stop("fast")
        restored.template = copy.paths.pgdata
        await restored.add(name)

    with pytest.raises(asyncpg.PostgresConnectionError):
        await run(restored, "UPDATE account SET balance = 0")
    with pytest.raises(Unavailable):
        await engine.create_restore_point(restored.members, "early")
    complete = restored.topology
    restored.topology = replace(complete, members=complete.members[:2])
    outcome = await restored.reconcile()
    assert (reasons(outcome), outcome.members) == (["ShardDataLost"], {})
    restored.topology = complete
    await restored.settle()

    async def is_recovered(_: Outcome) -> bool:
        return not any([await restored.value(s, "SELECT count(*) FROM pg_prepared_xacts") for s in ("s1", "s2")])

    await restored.reconcile_until(is_recovered)
    await check(restored, before)
    assert {row[0] for row in await restored.sql("co", "SELECT id FROM transfer")} <= earlier
    await run(restored, "UPDATE account SET balance = 0; CREATE TABLE later (id int)")
    await restored.settle()
    await check(servers, transfers)

    async def knows_only_itself(_: Outcome) -> bool:
        ports = {row[0] for name in copies for row in await restored.sql(name, "SELECT nodeport FROM pg_dist_node")}
        return ports <= {member.port for member in complete.members}

    await restored.reconcile_until(knows_only_itself)
    await engine.create_restore_point(restored.members, "later")


async def test_a_role_with_privileges_on_sharded_tables_is_dropped(servers: Servers) -> None:
    await start_bank(servers)
    coordinator = servers.primaries["co"]
    await coordinator.sql("CREATE ROLE auditor LOGIN")
    await coordinator.sql("GRANT SELECT ON account TO auditor")

    @contextlib.asynccontextmanager
    async def connect(database):
        session = await coordinator.connect(database=database)
        try:
            yield session
        finally:
            await session.close()

    await drop_role(connect, "app", "auditor")
    await servers.settle()
    assert [await servers.value(name, "SELECT to_regrole('auditor')") for name in ("co", "s1")] == [None, None]
