"""A real PgBouncer connects to the primary's own address, whatever the write Service does meanwhile."""

from __future__ import annotations

import asyncio
import time
from types import SimpleNamespace

import asyncpg
import pytest

from matriarch.agent.pooler.control import Control
from matriarch.agent.pooler.primary import connect_to_primary
from matriarch.agent.primary import poolers
from matriarch.agent.tls import Tls
from matriarch.common.errors import Unavailable
from matriarch.decide.instance.lost_poolers import PoolerEndpoint
from matriarch.postgres.config.pgbouncer import POOLER_ROLE
from tests.postgres.pgbox import eventually
from tests.postgres.pgpooler import SERVICE_ADDRESS, endpoint, pair, pooler, service
from tests.unit.support.agent_fakes import FakeInstance

__all__ = ["pair", "pooler", "service"]

pytestmark = pytest.mark.timeout(240)

WRITE = "INSERT INTO t SELECT coalesce(max(i), 0) + 1 FROM t RETURNING current_setting('cluster_name')"


@pytest.fixture
async def client(pair, pooler, service):
    """Return a client of a pooler that connects directly. The Service leads nowhere."""
    one, _ = pair
    service.target = None
    await pooler.gate.set_endpoint(endpoint(one, 1))
    await one.sql("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE application_name = 'matriarch_pooler'")
    await eventually(lambda: pooler.gate.is_direct and not pooler.gate.held, "a direct session")
    return await pooler.connect()


@pytest.mark.core
async def test_a_failover_does_not_wait_for_the_service(pair, pooler, service, client):
    one, two = pair
    service.target = one
    assert await client.fetchval(WRITE) == "orders-1"
    await two.server.promotion.promote(2)  # The former primary still runs, and the Service still leads to it.
    await pooler.gate.set_endpoint(endpoint(two, 2))
    await eventually(lambda: pooler.gate.connected_instance == "orders-2", "the successor is found")
    assert await client.fetchval("SELECT current_setting('cluster_name')", timeout=10) == "orders-2"
    assert {server["addr"] for server in await pooler.servers()} == {two.address}


async def test_the_service_moves_before_the_pause_and_no_client_notices(pair, pooler, service, client):
    one, two = pair
    async with client.transaction():
        assert await client.fetchval(WRITE) == "orders-1"
        service.target = two
        await pooler.gate.set_endpoint(endpoint(two, 1))
        await pooler.console.query("RECONNECT")
        newcomer = await pooler.connect()
        assert await newcomer.fetchval("SELECT current_setting('cluster_name')") == "orders-1"
    assert await pooler.gate.pause(3.0)
    waiting = asyncio.create_task(client.fetchval(WRITE))
    assert await one.server.lifecycle.stop("fast")
    await asyncio.sleep(1.5)  # The target admits clients as a standby, also through the Service.
    assert not waiting.done()
    await two.server.promotion.promote(2)
    assert await asyncio.wait_for(waiting, 10) == "orders-2"


async def test_a_primary_that_hangs_in_a_switchover_is_left_at_the_next_epoch(pair, pooler, client):
    _, two = pair
    await client.execute("BEGIN")
    await pooler.gate.set_endpoint(endpoint(two, 1))
    await two.server.promotion.promote(2)
    await pooler.gate.set_endpoint(endpoint(two, 2))
    await eventually(client.is_closed, "the transaction on the former primary ends")
    assert await (await pooler.connect()).fetchval(WRITE, timeout=10) == "orders-2"


async def test_a_pooler_with_an_outdated_watch_follows_the_service(box, pair, pooler, service, client):
    """Its EndpointSlice still names the former primary, which has returned as a standby."""
    one, two = pair
    assert await one.server.lifecycle.stop("fast")
    await eventually(lambda: pooler.gate.held, "the hold")
    waiting = asyncio.create_task(client.fetchval(WRITE))
    await two.server.promotion.promote(2)
    standby = await box.standby(3, two, standby_names="")
    await pooler.gate.set_endpoint(endpoint(standby, 1))
    await asyncio.sleep(1.5)
    assert not waiting.done()
    service.target = two
    assert await asyncio.wait_for(waiting, 10) == "orders-2"
    assert {server["addr"] for server in await pooler.servers()} == {SERVICE_ADDRESS}


async def test_the_certificate_must_name_the_service(box, pair, pooler, client):
    one, _ = pair
    box.ca.issue(one.instance, one.paths.secret, "other-rw.test.svc")
    await one.server.lifecycle.configure(one.settings)
    await one.sql("SELECT pg_reload_conf()")

    async def is_rejected():
        try:
            name = "orders-rw.test.svc"
            (await connect_to_primary(name, pooler.folder, 10, address=one.address, port=box.port)).close()
        except Unavailable as error:
            return "mismatch" in str(error.__cause__)
        return False

    await eventually(is_rejected, "the sentinel rejects the certificate")
    await pooler.console.query("SET query_wait_timeout = 1")
    await pooler.console.query("RECONNECT")
    with pytest.raises((asyncpg.PostgresError, asyncpg.InterfaceError)):
        await client.fetchval(WRITE)
    assert await one.sql("TABLE t") == []


async def test_a_server_login_outlasts_a_stalled_pooler_process(pooler, client):
    await pooler.console.query("RECONNECT")
    waiting = asyncio.create_task(client.execute("SELECT 1"))
    await asyncio.sleep(0)  # The query is sent.
    time.sleep(10)  # noqa: ASYNC251 - stalls the name server
    assert await asyncio.wait_for(waiting, 10) == "SELECT 1"
    assert "DNS lookup failed" not in (pooler.folder / "log").read_text()


async def test_the_primary_pauses_last_only_if_no_client_would_suffer(box, pair, pooler, client, monkeypatch):
    one, _ = pair
    folder = box.root / "control"
    box.ca.issue(POOLER_ROLE, folder, "orders-pooler-rw.test.svc")
    control = Control("orders", pooler.gate, None, Tls(folder), lambda: True)
    await control.start("127.0.0.1", 0, 0)
    monkeypatch.setattr(poolers, "PORT", control._runner.addresses[0][1])
    monkeypatch.setattr(poolers, "RESPONSE_TIMEOUT", 10.0)
    agent = FakeInstance(
        config=SimpleNamespace(pooler_pause=2.0),
        poolers={"slice": [PoolerEndpoint("rw", "pod", "127.0.0.1", "", ready=True)]},
        peers=SimpleNamespace(tls=Tls(one.paths.secret)),
        env=SimpleNamespace(cluster="orders", namespace="test"),
        server=one.server,
    )
    try:
        assert await poolers.can_pause_last(agent)
        assert await poolers._notify_poolers(agent, "unknown-to-an-older-pooler", {}, 10.0) == [{}]
        async with client.transaction():
            await asyncio.sleep(2 * poolers.LONG_TRANSACTION)
            assert not await poolers.can_pause_last(agent)
        assert await one.server.lifecycle.stop("fast")
        await eventually(lambda: not pooler.gate.is_direct, "the sentinel is lost")
        assert await poolers._notify_poolers(agent, "route", {}, 10.0) == [{"direct": False}]
    finally:
        await control.close()
