"""Test what clients of the image's PgBouncer see while the primary changes, using real servers."""

from __future__ import annotations

import asyncio
import subprocess
from collections.abc import AsyncIterator
from dataclasses import dataclass, field
from pathlib import Path
from types import SimpleNamespace

import asyncpg
import pytest

from dev.containers.rootfs import Rootfs
from matriarch.agent.primary import poolers
from matriarch.agent.tls import Tls
from matriarch.common.errors import Refused, Unavailable
from matriarch.decide.instance.lost_poolers import PoolerEndpoint
from matriarch.postgres.config.pgbouncer import POOLER_ROLE, Pool, render
from tests.postgres.pgbox import Box, Member, eventually
from tests.postgres.pgpooler import Pooler, Service, endpoint, pair, pooler, service
from tests.unit.support.agent_fakes import FakeInstance

__all__ = ["pair", "pooler", "service"]

pytestmark = pytest.mark.timeout(240)

INSERT = "INSERT INTO t SELECT coalesce(max(i), 0) + 1 FROM t"


@dataclass
class Writers:
    """Clients that write continuously and record every error."""

    done: int = 0
    errors: list[str] = field(default_factory=list)
    slowest: float = 0.0
    stop: bool = False

    async def run(self, pooler: Pooler, number: int, *, reconnect: bool = False) -> None:
        client = await pooler.connect()
        serial = number * 1_000_000
        loop = asyncio.get_running_loop()
        while not self.stop:
            serial += 1
            began = loop.time()
            try:
                if client.is_closed():
                    client = await pooler.connect(timeout=5)
                await client.execute("INSERT INTO t VALUES ($1)", serial)
                self.done += 1
                self.slowest = max(self.slowest, loop.time() - began)
            except (OSError, asyncpg.PostgresError, asyncpg.InterfaceError, asyncpg.InternalClientError) as e:
                self.errors.append(f"{type(e).__name__}: {e}")
                if not reconnect:
                    raise
            await asyncio.sleep(0.01)


@pytest.mark.core
async def test_a_switchover_shows_no_error(pair: tuple[Member, Member], service: Service, pooler: Pooler) -> None:
    one, two = pair
    writers = Writers()
    work = [asyncio.create_task(writers.run(pooler, n)) for n in range(4)]
    await eventually(lambda: writers.done > 40, "writes flow")
    assert await pooler.gate.pause(3.0)
    assert await pooler.servers() == []
    assert await one.server.lifecycle.stop("fast")
    service.target = None
    before = writers.done
    await two.server.promotion.promote(2)
    await asyncio.sleep(0.2)
    assert writers.done == before
    service.target = two
    await eventually(lambda: writers.done > before + 40, "writes flow again")
    newcomer = await pooler.connect()
    assert await newcomer.fetchval("SELECT current_setting('cluster_name')") == "orders-2"
    writers.stop = True
    await asyncio.gather(*work)
    assert writers.errors == []
    assert not pooler.gate.held


async def test_resume_releases_paused_clients(pooler: Pooler) -> None:
    client = await pooler.connect()
    assert await pooler.gate.pause(1.0)
    waiting = asyncio.create_task(client.fetchval("SELECT 1"))
    await asyncio.sleep(0.3)
    assert not waiting.done()
    pooler.gate.resume()
    assert await asyncio.wait_for(waiting, 2.0) == 1


async def test_pooler_does_not_probe_a_stopping_primary(pooler: Pooler, monkeypatch: pytest.MonkeyPatch) -> None:
    """Each login would prolong the shutdown. The pooler must still notice a cancelled switchover."""
    probes: list[float] = []

    async def probe(seconds: float) -> None:
        probes.append(seconds)
        raise Unavailable("nobody")

    monkeypatch.setattr("matriarch.agent.pooler.gate.SLOW_RETRY", 600.0)
    monkeypatch.setattr(pooler.gate._connector, "connect", probe)
    assert await pooler.gate.pause(1.0)
    await asyncio.sleep(0.3)
    pooler.gate.resume()
    await eventually(lambda: not pooler.gate.held, "clients are released")
    assert probes == []


async def test_new_primary_is_found_even_if_old_one_never_stops(
    pair: tuple[Member, Member], service: Service, pooler: Pooler
) -> None:
    """If the old primary's disk hangs during a switchover, the sentinel connection stays open."""
    _, two = pair
    assert await pooler.gate.pause(1.0)
    await two.server.promotion.promote(2)
    service.target = two
    await eventually(lambda: pooler.gate.connected_instance == "orders-2", "the successor is found")


async def test_a_pause_waits_for_transactions_no_longer_than_its_limit(pooler: Pooler) -> None:
    client = await pooler.connect()
    await client.execute("BEGIN")
    await client.execute("INSERT INTO t VALUES (1)")
    assert not await pooler.gate.pause(0.3)
    await client.execute("COMMIT")
    assert await pooler.gate.pause(1.0)
    pooler.gate.resume()
    assert await client.fetchval("SELECT count(*) FROM t") == 1


async def test_a_pause_during_a_server_login_fails_no_later_query(
    service: Service, pooler: Pooler, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A client whose last connection is still being reset starts such a login."""

    async def is_logging_in() -> bool:
        return any(server["state"] == "new" for server in await pooler.servers())

    async def is_resumed() -> bool:
        return {"key": "paused", "value": "no"} in await pooler.console.query("SHOW STATE")

    monkeypatch.setattr("matriarch.agent.pooler.console.LOGIN_POLLS", 3000)
    first = await pooler.connect()
    second = await pooler.connect()
    service.delay = 1.0
    await pooler.console.query("RECONNECT app")
    waiting = asyncio.create_task(first.fetchval("SELECT 1"))
    await eventually(is_logging_in, "a login starts")
    assert await pooler.gate.pause(60.0)
    pooler.gate.resume()
    await eventually(is_resumed, "the pause ends")
    assert (await second.fetchval("SELECT 2"), await waiting) == (2, 1)


async def test_cancelled_switchover_aborts_no_transaction(pair: tuple[Member, Member], pooler: Pooler) -> None:
    """The write Service is moved to the switchover target early, and then moved back."""
    one, two = pair
    client = await pooler.connect()
    await client.execute("BEGIN")
    await client.execute("INSERT INTO t VALUES (1)")
    await pooler.gate.set_endpoint(endpoint(one, 1))
    assert not await pooler.gate.pause(0.3)
    await pooler.gate.set_endpoint(endpoint(two, 1))
    await pooler.gate.set_endpoint(endpoint(one, 1))
    pooler.gate.resume()
    await client.execute("COMMIT")
    assert await client.fetchval("SELECT count(*) FROM t") == 1


@pytest.mark.parametrize("pooler", ["session"], indirect=True)
async def test_idle_sessions_hold_up_a_pause(pooler: Pooler) -> None:
    """This is why the primary requests no pause in session pooling mode."""
    client = await pooler.connect()
    assert await client.fetchval("SELECT 1") == 1
    assert not await pooler.gate.pause(1.0)
    pooler.gate.resume()


@pytest.mark.parametrize("pooler", ["session"], indirect=True)
async def test_a_switchover_ends_pooled_sessions_and_holds_new_ones(
    pair: tuple[Member, Member], service: Service, pooler: Pooler
) -> None:
    one, two = pair
    client = await pooler.connect()
    assert await client.fetchval("SELECT current_setting('cluster_name')") == "orders-1"
    assert await one.server.lifecycle.stop("fast")
    service.target = None
    with pytest.raises((asyncpg.PostgresError, asyncpg.InterfaceError, asyncpg.InternalClientError, OSError)):
        await asyncio.wait_for(client.fetchval("SELECT 1"), 2.0)
    reconnecting = asyncio.create_task(pooler.connect(timeout=20))
    await two.server.promotion.promote(2)
    service.target = two
    assert await (await reconnecting).fetchval("SELECT current_setting('cluster_name')") == "orders-2"


async def test_hold_times_out_without_a_new_primary(
    pooler: Pooler, monkeypatch: pytest.MonkeyPatch, pair: tuple[Member, Member]
) -> None:
    monkeypatch.setattr("matriarch.agent.pooler.gate.MAX_HOLD_SECONDS", 0.5)
    client = await pooler.connect()
    assert await pooler.gate.pause(0.2)
    assert await asyncio.wait_for(client.fetchval("SELECT 1"), 3.0) == 1


async def test_a_long_pause_leaves_time_for_the_successor(pooler: Pooler, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("matriarch.agent.pooler.gate.MAX_HOLD_SECONDS", 0.5)
    client = await pooler.connect()
    await client.execute("BEGIN")
    assert not await pooler.gate.pause(1.0)
    assert pooler.gate.held


async def test_the_first_login_after_an_outage_succeeds(
    pooler: Pooler, monkeypatch: pytest.MonkeyPatch, pair: tuple[Member, Member], service: Service
) -> None:
    """PgBouncer caches a failure of its `auth_query` connection and returns it to the next client."""
    monkeypatch.setattr("matriarch.agent.pooler.gate.MAX_HOLD_SECONDS", 0.3)
    await (await pooler.connect()).close()
    one, _ = pair
    service.target = None
    assert await one.server.lifecycle.stop("fast")
    await eventually(lambda: not pooler.gate.held and pooler.gate.connected_instance is None, "the hold is over")
    await pooler.console.query("SET query_wait_timeout = 1")
    with pytest.raises(asyncpg.PostgresError, match="query_wait_timeout"):
        await pooler.connect()
    await one.server.lifecycle.start_primary()
    service.target = one
    await eventually(lambda: _has_idle_server(pooler), "PgBouncer is connected again")
    assert await (await pooler.connect()).fetchval("SELECT 1") == 1


async def _has_idle_server(pooler: Pooler) -> bool:
    return any(server["state"] == "idle" for server in await pooler.servers())


async def test_failover_disconnects_busy_clients_and_keeps_idle_ones(
    pair: tuple[Member, Member], service: Service, pooler: Pooler
) -> None:
    """The old primary is frozen: nothing closes its connections but the pooler."""
    one, two = pair
    busy = await pooler.connect()
    idle = await pooler.connect()
    assert await idle.fetchval("SELECT 1") == 1
    sleeping = asyncio.create_task(busy.execute("SELECT pg_sleep(60)"))
    await eventually(lambda: _has_sleeping_query(one), "it sleeps")
    service.target = None
    await two.server.promotion.promote(2)
    service.target = two
    await pooler.gate.set_endpoint(endpoint(two, 2))
    with pytest.raises((asyncpg.PostgresError, asyncpg.InterfaceError, asyncpg.InternalClientError, OSError)):
        await asyncio.wait_for(sleeping, 2.0)
    assert await asyncio.wait_for(idle.fetchval("SELECT current_setting('cluster_name')"), 5.0) == "orders-2"


async def _has_sleeping_query(member: Member) -> bool:
    return bool(
        await member.sql("SELECT 1 FROM pg_stat_activity WHERE query LIKE '%pg_sleep(60)%' AND usename = 'app'")
    )


async def test_writes_resume_after_primary_crash(pair: tuple[Member, Member], service: Service, pooler: Pooler) -> None:
    one, two = pair
    writers = Writers()
    work = [asyncio.create_task(writers.run(pooler, n, reconnect=True)) for n in range(4)]
    idle = await pooler.connect()
    await eventually(lambda: writers.done > 40, "writes flow")
    one.kill()
    service.target = None
    before = writers.done
    await two.server.promotion.promote(2)
    service.target = two
    await pooler.gate.set_endpoint(endpoint(two, 2))
    await eventually(lambda: writers.done > before + 40, "writes flow again")
    writers.stop = True
    await asyncio.gather(*work)
    print(writers)
    assert len(writers.errors) <= 8  # each writer loses its in-flight statement, and perhaps one more
    assert await idle.fetchval("SELECT 1") == 1  # idle clients stay connected


async def test_console_refuses_unknown_command(pooler: Pooler) -> None:
    with pytest.raises(Refused):
        await pooler.console.query("NONSENSE")
    assert (await pooler.console.query("SHOW STATE"))[0]["key"]


@pytest.fixture
async def pod(
    box: Box, pair: tuple[Member, Member], pg_rootfs: Rootfs, tmp_path: Path
) -> AsyncIterator[tuple[Service, subprocess.Popen[bytes]]]:
    """Run the container as in its Pod: PID 1, uid 999 and a read-only root. The API server is unavailable."""
    service = Service()
    await service.start(5432)
    service.target = pair[0]
    folders = {name: box.root / name for name in ("tls", "settings", "run", "account")}
    box.ca.issue(POOLER_ROLE, folders["tls"], "orders-pooler-rw.test.svc")
    (folders["tls"] / "tls.key").chmod(0o644)
    for folder in folders.values():
        folder.mkdir(exist_ok=True)
    pool = Pool(
        host="orders-rw.test.svc",
        mode="transaction",
        minimum=2,
        maximum=10,
        clients=100,
        acquire=30_000,
        connect=30_000,
        idle=30_000,
        lifetime=3_600_000,
        reset=True,
    )
    text = render(pool, socket_dir="/run/matriarch", tls_folder="/etc/matriarch/tls")
    (folders["settings"] / "pgbouncer-rw.ini").write_text(text.replace("listen_addr = *", "listen_addr = 127.0.0.60"))
    hosts = box.root / "hosts"
    hosts.write_text("127.0.0.1 localhost\n127.0.0.50 orders-rw.test.svc\n")
    for name, content in (("token", "t"), ("namespace", "test"), ("ca.crt", (folders["tls"] / "ca.crt").read_text())):
        (folders["account"] / name).write_text(content)
    with (box.root / "pooler.log").open("wb") as log:
        program = pg_rootfs.popen(
            ["python", "-m", "matriarch.agent.pooler.main"],
            stdout=log,
            stderr=log,
            run_folder=folders["run"],
            read_only={
                "/etc/hosts": hosts,
                "/etc/matriarch/tls": folders["tls"],
                "/etc/matriarch/pooler": folders["settings"],
                "/run/secrets/kubernetes.io/serviceaccount": folders["account"],
            },
            env={
                "MATRIARCH_CLUSTER": "orders",
                "MATRIARCH_NAMESPACE": "test",
                "MATRIARCH_POOLER": "rw",
                "KUBERNETES_SERVICE_HOST": "127.0.0.1",
                "KUBERNETES_SERVICE_PORT": "9",
            },
        )
    try:
        yield service, program
    finally:
        program.kill()
        program.wait()
        await service.close()
        print((box.root / "pooler.log").read_text()[-6000:])


async def _is_ready() -> bool:
    try:
        reader, writer = await asyncio.open_connection("127.0.0.1", 7080)
        writer.write(b"GET /readyz HTTP/1.0\r\n\r\n")
        status_line = await reader.readline()
        writer.close()
    except OSError:
        return False
    return b" 200 " in status_line


async def test_pod_pauses_on_agent_request_and_shuts_down_gracefully(
    box: Box, pair: tuple[Member, Member], pod: tuple[Service, subprocess.Popen[bytes]]
) -> None:
    one, two = pair
    service, program = pod
    await eventually(_is_ready, "the pooler is ready")
    client = await asyncpg.connect(
        host="127.0.0.60", port=5432, user="app", password="secret", database="app", ssl="require"
    )
    assert await client.fetchval("SELECT current_setting('cluster_name')") == "orders-1"
    agent = FakeInstance(
        config=SimpleNamespace(pooler_pause=2.0),
        # The second one never answers.
        poolers={"slice": [PoolerEndpoint("rw", a, a, "", ready=True) for a in ("127.0.0.1", "192.0.2.1")]},
        peers=SimpleNamespace(tls=Tls(one.paths.secret)),
        env=SimpleNamespace(cluster="orders", namespace="test"),
    )
    assert not await poolers.can_pause_last(agent)  # type: ignore[arg-type]  # It connects through the Service.
    began = asyncio.get_running_loop().time()
    await poolers.pause(agent)  # type: ignore[arg-type]  # partial fake
    assert asyncio.get_running_loop().time() - began < 1.5
    waiting = asyncio.create_task(client.fetchval("SELECT current_setting('cluster_name')"))
    assert await one.server.lifecycle.stop("fast")
    service.target = two
    await two.server.promotion.promote(2)
    assert await asyncio.wait_for(waiting, 5.0) == "orders-2"

    stranger = box.root / "stranger"
    box.ca.issue("somebody", stranger)
    agent.peers.tls = Tls(stranger)
    await poolers.pause(agent)  # type: ignore[arg-type]  # the refusal is only logged
    assert await asyncio.wait_for(client.fetchval("SELECT 1"), 1.0) == 1

    program.terminate()
    await asyncio.sleep(0.2)
    assert not await _is_ready()
    assert await client.fetchval("SELECT 1") == 1  # connected clients may finish
    await client.close()
    assert await asyncio.to_thread(program.wait, 10) == 0
