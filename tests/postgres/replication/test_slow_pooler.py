"""A real PgBouncer keeps its clients while it or the primary is slow."""

from __future__ import annotations

import asyncio
import os
import signal
from collections.abc import AsyncIterator
from types import SimpleNamespace

import pytest

from matriarch.agent.pooler import main
from tests.postgres.pgbox import Member, eventually
from tests.postgres.pgpooler import Pooler, Service, pair, pooler, service

__all__ = ["pair", "pooler", "service"]

pytestmark = pytest.mark.timeout(240)


async def test_a_hold_ends_when_the_new_primary_logs_in_slowly(
    pair: tuple[Member, Member], service: Service, pooler: Pooler
) -> None:
    client = await pooler.connect()
    old, new = pair
    await new.server.promotion.promote(2)
    service.target = new
    service.delay = 3.0
    old.kill()
    await eventually(lambda: pooler.gate.held, "the hold")
    assert await client.fetchval("SELECT current_setting('cluster_name')", timeout=20) == "orders-2"


async def test_a_copy_outlasts_a_backend_that_reads_nothing_for_ten_seconds(pooler: Pooler) -> None:
    """Linux applies `tcp_user_timeout` also to a live peer whose receive buffer is full."""

    async def rows() -> AsyncIterator[bytes]:
        for _ in range(64):
            yield b"x" * (1 << 20) + b"\n"

    client = await pooler.connect()
    await client.execute("""
        CREATE TABLE bulk (id serial, body text, CHECK (pg_sleep(10 * (id = 1)::int) IS NOT NULL))""")
    copy = asyncio.create_task(client.copy_to_table("bulk", source=rows(), columns=["body"]))
    # asyncpg never finishes a COPY whose connection is lost while it waits to write.
    await eventually(lambda: copy.done() or client.is_closed(), "the end of the COPY", within=90)
    assert not client.is_closed()
    assert await copy == "COPY 64"


async def test_a_slow_pgbouncer_stays_ready_and_a_dead_one_does_not(pooler: Pooler) -> None:
    pod = SimpleNamespace(console=pooler.console, up=False)
    await pooler.connect()
    health = asyncio.create_task(main.Pooler._health(pod))
    try:
        await eventually(lambda: pod.up, "readiness")
        os.kill(pooler.program.pid, signal.SIGSTOP)
        clients = asyncio.create_task(main.Pooler._clients(pod))  # A terminating Pod waits for these.
        await asyncio.sleep(10)
        assert (pod.up, clients.done()) == (True, False)
        os.kill(pooler.program.pid, signal.SIGCONT)
        assert await clients >= 1

        pooler.program.kill()
        await eventually(lambda: not pod.up, "the end of readiness", within=5)
    finally:
        health.cancel()
