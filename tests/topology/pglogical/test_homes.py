"""A home writer moves without a conflict: under load, past open transactions, after a kill, and when it is down."""

from __future__ import annotations

import asyncio
from collections import Counter
from dataclasses import replace

import asyncpg
import pytest

from matriarch.jobs.topology_spec import Table
from matriarch.topology.pglogical import homes, links
from tests.topology.pglogical.helpers import migrate, rows, run, start
from tests.topology.servers import Killed, Servers

SCHEMA = """
CREATE TABLE account (id int PRIMARY KEY, email text UNIQUE, n int); INSERT INTO account VALUES (1, 'a', 0);
CREATE TABLE stock (id int PRIMARY KEY REFERENCES account ON DELETE CASCADE, n int); INSERT INTO stock VALUES (1, 0);
CREATE TABLE note (id serial PRIMARY KEY, slug text)
"""
ADD = "UPDATE account SET n = n + 1"


def set_homes(servers: Servers, default: str, stock: str) -> None:
    servers.topology = replace(servers.topology, home_writer=default, tables=(Table(name="stock", home_writer=stock),))


async def test_homes_move_under_load_without_losing_an_update(servers: Servers) -> None:
    await start(servers, SCHEMA, home_writer="w1", tables=(Table(name="Stock", home_writer="w1"),))
    assert [warning.reason for warning in (await servers.settle()).warnings] == ["TableMissing"]
    set_homes(servers, "w1", "w2")
    assert [warning.reason for warning in (await servers.settle()).warnings] == ["HomesDiffer"]
    counts = Counter[tuple[str, str]]()
    stop = asyncio.Event()

    async def add(name: str, table: str) -> None:
        session = await servers.client(name)
        while not stop.is_set():
            try:
                await session.execute(f"UPDATE {table} SET n = n + 1")
                counts[name, table] += 1
            except (asyncpg.ReadOnlySQLTransactionError, asyncpg.SerializationError):
                pass
            await asyncio.sleep(0.01)
        await session.close()

    async with asyncio.TaskGroup() as tasks:
        for name in ("w1", "w2"):
            for table in ("account", "stock"):
                tasks.create_task(add(name, table))
        for default, stock in (("w2", "w1"), ("w1", "w2"), ("w2", "w2")):
            goal = counts + Counter({(default, "account"): 5, (stock, "stock"): 5})
            set_homes(servers, default, stock)
            assert (await servers.settle()).home_writer == default
            await servers.reconcile_until(lambda _, goal=goal: counts >= goal)
        stop.set()
    for table in ("account", "stock"):
        assert await rows(servers, f"SELECT n FROM {table}") == [(counts["w1", table] + counts["w2", table],)]

    old_snapshot = await servers.client("w2")
    await old_snapshot.execute("BEGIN ISOLATION LEVEL REPEATABLE READ; TABLE account")
    open_write = await servers.client("w2")
    await open_write.execute("BEGIN; UPDATE stock SET n = 0")
    set_homes(servers, "w1", "w1")
    for _ in range(2):
        outcome = await servers.reconcile()
        assert (outcome.problems[0].reason, outcome.home_writer) == ("HomeMoveWaiting", "w2")
    await open_write.close()
    await servers.settle()
    with pytest.raises(asyncpg.SerializationError):
        await old_snapshot.execute(ADD)
    await old_snapshot.close()

    await run(servers, "w2", "INSERT INTO note DEFAULT VALUES")
    index = "CREATE UNIQUE INDEX CONCURRENTLY slug ON note (slug)"
    await migrate(servers, SCHEMA, index)
    with pytest.raises(asyncpg.ReadOnlySQLTransactionError):
        await run(servers, "w2", "INSERT INTO note DEFAULT VALUES")
    await migrate(servers, SCHEMA, index, "DROP INDEX CONCURRENTLY slug")
    await run(servers, "w2", "INSERT INTO note DEFAULT VALUES")


async def test_a_move_waits_for_the_old_homes_changes_and_survives_a_kill(servers: Servers) -> None:
    await start(servers, SCHEMA, home_writer="w1")
    async with servers.connect("w2") as session:
        await links.disable(session, "pgl_w1_to_w2")
    await run(servers, "w1", ADD)
    assert await servers.primaries["w1"].server.lifecycle.stop("fast")
    servers.topology = replace(servers.topology, home_writer="w2")
    outcome = await servers.reconcile()
    assert (outcome.problems[0].reason, outcome.home_writer) == ("HomeMoveWaiting", None)
    with pytest.raises(asyncpg.ReadOnlySQLTransactionError):
        await run(servers, "w2", ADD)
    await servers.primaries["w1"].server.lifecycle.start_primary()

    drain = homes.drain

    async def kill_once_closed(sessions: dict[str, asyncpg.Connection], **options: float) -> None:
        if await sessions["w2"].fetch("TABLE matriarch.arriving_homes"):
            raise Killed
        await drain(sessions, **options)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(homes, "drain", kill_once_closed)
        with pytest.raises(Killed):
            await servers.settle()
    for name, error in (("w1", asyncpg.ReadOnlySQLTransactionError), ("w2", asyncpg.SerializationError)):
        with pytest.raises(error):
            await run(servers, name, ADD)
    assert (await servers.settle()).home_writer == "w2"
    await run(servers, "w2", ADD)
    assert await rows(servers, "SELECT n FROM account") == [(2,)]

    servers.remove("w2")  # The home is gone for good, and is created again.
    await servers.add("w2")
    servers.topology = replace(servers.topology, home_writer="w1")
    assert (await servers.settle()).home_writer == "w1"
    await run(servers, "w1", ADD)
    with pytest.raises(asyncpg.ReadOnlySQLTransactionError):
        await run(servers, "w2", ADD)
    assert await rows(servers, "SELECT n FROM account") == [(3,)]
