"""Real PgBouncers switch their clients between two servers that have different CAs, logins and database names."""

import asyncio
from dataclasses import replace
from urllib.parse import quote

import aiohttp
import asyncpg
import pytest

from matriarch.agent.pooler import forwarding
from matriarch.common.errors import Refused, Unavailable
from matriarch.decide.instance.write_endpoint import WriteEndpoint
from matriarch.jobs.import_spec import PoolerPod
from matriarch.online_import.worker import poolers
from matriarch.online_import.worker.access import SideAccess
from matriarch.postgres.import_route import Route
from matriarch.postgres.sql import literal
from tests.postgres.import_resource.pooler_pod import (
    HOST,
    TABLE,
    background_writes,
    cluster_endpoint,
    execute,
    pooler_pod,
)
from tests.postgres.pgbox import eventually

pytestmark = pytest.mark.timeout(120)

PASSWORD = "a 'b\" \\c@;#é"
DATABASE = "old shop's"
CLOSE = "ALTER DATABASE app SET matriarch.import_closed = on"
OPEN = "ALTER DATABASE app RESET ALL"
WHERE = "SELECT current_user || '@' || current_database()"


@pytest.fixture
async def route(source, target):
    await source.sql(f"CREATE ROLE shop LOGIN PASSWORD {literal(PASSWORD)}")
    await source.sql(f'CREATE DATABASE "{DATABASE}" OWNER shop')
    await execute(source, f"SET ROLE shop; {TABLE}", DATABASE)
    await execute(target, f"CREATE ROLE reader LOGIN PASSWORD 'new'; SET ROLE app; {TABLE}")
    url = f"postgresql://shop:{quote(PASSWORD)}@{HOST}:{source.box.port}/{quote(DATABASE)}"
    return Route("app", url, cluster_endpoint(source).ca, "app")


@pytest.fixture
async def router_for(target, tmp_path):
    sides = {"target": SideAccess(cluster_endpoint(target), tmp_path / "target")}

    def create(*running):
        pods = [PoolerPod("target", "pooler", HOST, port=process.control_port) for process in running]
        return poolers.PoolerRouter(http, sides, lambda: pods, lambda: None, 3.0)

    async with aiohttp.ClientSession() as http:
        yield create


async def test_clients_switch_sides_without_an_error(source, target, route, router_for):
    async with pooler_pod(target, reset=False) as first, pooler_pod(target, route) as second:
        clients = [await pod.connect() for pod in (first, second) * 2]
        probes = [await first.connect(), await second.connect()]
        other = await first.connect(database="postgres")
        router = router_for(first, second)
        async with background_writes(*clients) as load:
            with pytest.raises(Unavailable, match="route"):
                await router.pause()
            first.forwarding.set_route(route)
            for statement, expected in ((CLOSE, f"shop@{DATABASE}"), (OPEN, "app@app")) * 2:
                await load.continues()
                await router.pause()
                held = asyncio.gather(*(probe.fetchval(WHERE) for probe in probes))
                assert await other.fetchval(WHERE) == "app@postgres"
                await target.sql(statement)
                assert not held.done()
                await router.resume()
                assert await held == [expected] * 2
                assert await (await first.connect()).fetchval(WHERE) == expected
            first.forwarding.set_route(None)
            await first.forwarding.refresh()
            await first.forwarding.reload()
    rows = await source.sql("TABLE writes", database=DATABASE) + await target.sql("TABLE writes")
    assert sorted(row["number"] for row in rows) == sorted(load.acknowledged)


async def test_a_pooler_follows_the_live_side_without_the_worker(target, route, router_for, monkeypatch):
    await target.sql(CLOSE)
    async with pooler_pod(target, route) as pod:
        client = await pod.connect()
        async with client.transaction():  # a failover of the closed side ends no forwarded transaction
            await pod.gate.set_endpoint(WriteEndpoint("orders-1", "127.0.0.1", epoch=1))
            await pod.gate.set_endpoint(WriteEndpoint("orders-2", "127.0.0.2", epoch=2))
            assert pod.gate.held
            assert await client.fetchval(WHERE) == f"shop@{DATABASE}"
        await eventually(lambda: not pod.gate.held, "the gate opens")

        monkeypatch.setattr(forwarding, "HOLD_LIMIT", 4.0)
        await router_for(pod).pause()
        await target.sql(OPEN)
        assert await client.fetchval(WHERE) == "app@app"


async def test_a_switch_that_would_fail_clients_is_refused(source, target, route, router_for, monkeypatch):
    monkeypatch.setattr(poolers, "SHORT_ATTEMPTS", 0)
    async with pooler_pod(target, route) as pod:
        router = router_for(pod)
        client = await pod.connect()
        async with client.transaction():
            with pytest.raises(Refused) as refused:
                await router.pause()
        assert (refused.value.reason, await client.fetchval(WHERE)) == ("OpenTransactions", "app@app")

        reader = await pod.connect("reader", "new")
        await source.sql(f"CREATE ROLE reader LOGIN PASSWORD {literal(PASSWORD)}")
        complete = replace(route, passwords={"app": "secret", "reader": PASSWORD})
        for faulty, cause in (
            (route, "reader has clients"),
            (replace(complete, passwords={"app": "secret", "reader": "wrong"}), "reader cannot log in"),
            (replace(complete, ca=cluster_endpoint(target).ca), "certificate"),
        ):
            pod.forwarding.set_route(faulty)
            with pytest.raises(Unavailable, match=cause):
                await router.pause()
        pod.forwarding.set_route(complete)
        await router.pause()
        await target.sql(CLOSE)
        await router.resume()
        assert await reader.fetchval(WHERE) == f"reader@{DATABASE}"


async def test_only_the_owner_gets_the_login_of_the_url(target, route):
    await target.sql('CREATE DATABASE "My-app"')
    await target.sql(CLOSE.replace("app", '"My-app"'))
    async with pooler_pod(target, replace(route, database="My-app")) as pod:
        assert await pod.forwarding.hold(3)
        await pod.forwarding.release()
        assert await (await pod.connect(database="My-app")).fetchval(WHERE) == f"shop@{DATABASE}"
        for login in (("reader", "new"), ("app", PASSWORD)):
            with pytest.raises(asyncpg.PostgresError):
                await pod.connect(*login, "My-app")


async def test_a_query_that_arrives_just_after_the_release_succeeds(target, route):
    """PgBouncer rejects such a query if the pause has interrupted a login to the server."""
    async with pooler_pod(target, route) as pod:
        client = await pod.connect()
        assert await pod.forwarding.hold(3)
        await target.sql(CLOSE)
        await asyncio.sleep(1.2)  # several runs of PgBouncer's maintenance, and of the poll
        late = await asyncio.wait_for(pod.connect(), 10)
        await pod.forwarding.release()
        assert await asyncio.gather(client.fetchval(WHERE), late.fetchval(WHERE)) == [f"shop@{DATABASE}"] * 2


async def test_a_new_pod_finds_the_live_side_on_a_slow_primary(target, route, monkeypatch):
    monkeypatch.setattr(forwarding, "CLOSED_QUERY", f"{forwarding.CLOSED_QUERY} FROM pg_sleep(2.5)")
    await execute(target, CLOSE)
    async with pooler_pod(target, route) as pod:
        assert await (await pod.connect()).fetchval(WHERE) == f"shop@{DATABASE}"


@pytest.mark.parametrize("owner", ["app", "shop"])
async def test_forwarding_follows_a_new_password_of_the_source(source, target, route, owner):
    await target.sql("CREATE ROLE shop LOGIN PASSWORD 'secret'")
    await target.sql(CLOSE)
    route = replace(route, owner=owner)
    async with pooler_pod(target, route) as pod:
        client = await pod.connect(owner)
        assert await client.fetchval(WHERE) == f"shop@{DATABASE}"

        await source.sql("ALTER ROLE shop PASSWORD 'rotated'")
        pod.forwarding.set_route(replace(route, url=route.url.replace(quote(PASSWORD), "rotated")))
        await pod.forwarding.refresh()
        await source.sql("SELECT pg_terminate_backend(pid, 5000) FROM pg_stat_activity WHERE usename = 'shop'")
        assert await (await pod.connect(owner)).fetchval(WHERE) == f"shop@{DATABASE}"
        assert await client.fetchval(WHERE) == f"shop@{DATABASE}"
