"""A writer's own failover loses neither the changes that it has received nor those that it has yet to send."""

from __future__ import annotations

import asyncio
import os
import signal
import time
from dataclasses import replace

import pytest

from matriarch.postgres.standby_names import render_names
from tests.postgres.pgbox import eventually
from tests.topology.pglogical.helpers import EVENTS, Load, converge, start, writing
from tests.topology.servers import Servers


async def add_standby(servers: Servers, name: str) -> None:
    standby = await servers.add_standby(name)

    async def has_slot() -> bool:
        await servers.sql(name, "SELECT pg_log_standby_snapshot()")
        await asyncio.sleep(0.2)
        return bool(await standby.sql("SELECT FROM pg_replication_slots WHERE synced AND NOT temporary"))

    await eventually(has_slot, "the standby has a copy of the slot")


async def hold_back_standby(servers: Servers, name: str, load: Load) -> None:
    query = "SELECT active_pid FROM pg_replication_slots WHERE slot_type = 'physical' AND active"
    os.kill(await servers.value(name, query), signal.SIGSTOP)
    await load.grow(40)
    await asyncio.sleep(1.5)  # pglogical confirms what it has flushed locally at least once a second


async def restart_without_standby(servers: Servers, name: str, load: Load) -> None:
    """The transaction that was waiting for the standby is committed after the restart, but only on the primary."""
    primary = servers.primaries[name]
    standby = servers.standbys[name]
    await standby.server.following.cut_stream()
    await load.grow()
    primary.kill()
    names = render_names(1, [standby.name])
    primary.settings = replace(primary.settings, standby_names=names, standby_slots=(standby.slot,))
    await primary.restart_agent()
    await primary.server.lifecycle.start_primary()
    await servers.reconcile()


async def test_five_failovers_under_writes_lose_no_acknowledged_row(servers: Servers) -> None:
    await start(servers, EVENTS)
    table = await servers.value("w1", "SELECT 'events'::regclass::oid")
    async with writing(servers, "w1", "w2") as load:
        for fault in (None, hold_back_standby, restart_without_standby, hold_back_standby, None):
            await add_standby(servers, "w2")
            await load.grow()
            if fault is not None:
                await fault(servers, "w2", load)
            await servers.fail_over("w2")
            started = time.monotonic()
            await servers.settle()
            assert time.monotonic() - started < 15
    assert not await load.missing(servers)
    assert await servers.value("w1", "SELECT 'events'::regclass::oid") == table, "no writer had to join again"


async def test_without_the_durable_trigger_a_failover_loses_incoming_rows(servers: Servers) -> None:
    await start(servers, EVENTS)
    await servers.sql("w2", "ALTER TABLE events DISABLE TRIGGER matriarch_durable")
    async with writing(servers, "w1") as load:
        await add_standby(servers, "w2")
        await hold_back_standby(servers, "w2", load)
        await servers.fail_over("w2")
        await servers.settle()
    await converge(servers)
    assert load.acknowledged - {token for (token,) in await servers.sql("w2", "SELECT token FROM events")}


async def test_a_failover_repeats_no_id_that_an_open_transaction_has_logged(servers: Servers) -> None:
    """Unlike a coordinator, a writer commits the row itself, and so waits until its standby has the sequence."""
    insert = "INSERT INTO events (token) VALUES ('a') RETURNING id"
    await start(servers, EVENTS)
    await add_standby(servers, "w1")
    slow = await servers.client("w1")
    quick = await servers.client("w1")
    try:
        await slow.execute(f"BEGIN; {insert}")
        acknowledged = await quick.fetchval(insert)
        await servers.standbys["w1"].server.following.cut_stream()
        with pytest.raises(TimeoutError):
            await quick.fetchval(insert, timeout=1)
        await servers.fail_over("w1")
    finally:
        slow.terminate()
        quick.terminate()
    assert await servers.value("w1", insert, as_owner=True) > acknowledged
