"""PgBouncer of the image before real servers: what clients see while the primary changes."""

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
from tests.postgres.pgpooler import Pooler, Service, pair, pooler, service
from tests.unit.support.agent_fakes import FakeInstance

__all__ = ["pair", "pooler", "service"]

pytestmark = pytest.mark.timeout(240)

INSERT = "INSERT INTO t SELECT coalesce(max(i), 0) + 1 FROM t"


@dataclass
class Writers:
    """Clients that write all the time; every error is kept."""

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


async def test_a_pause_that_leads_to_nothing_ends_when_it_is_called_off(pooler: Pooler) -> None:
    client = await pooler.connect()
    assert await pooler.gate.pause(1.0)
    waiting = asyncio.create_task(client.fetchval("SELECT 1"))
    await asyncio.sleep(0.3)
    assert not waiting.done()
    pooler.gate.resume()
    assert await asyncio.wait_for(waiting, 2.0) == 1


async def test_a_primary_that_leaves_is_spared_logins(pooler: Pooler, monkeypatch: pytest.MonkeyPatch) -> None:
    """Each would prolong its stop. That the switchover is called off is heard all the same."""
    looks: list[float] = []

    async def look(seconds: float) -> None:
        looks.append(seconds)
        raise Unavailable("nobody")

    monkeypatch.setattr("matriarch.agent.pooler.gate.LATER", 600.0)
    monkeypatch.setattr(pooler.gate._connector, "connect", look)
    assert await pooler.gate.pause(1.0)
    await asyncio.sleep(0.3)
    pooler.gate.resume()
    await eventually(lambda: not pooler.gate.held, "clients go on")
    assert looks == []


async def test_the_successor_of_a_primary_that_never_ends_is_found(
    pair: tuple[Member, Member], service: Service, pooler: Pooler
) -> None:
    """As when its disk hangs in the middle of the switchover: the sentinel stays."""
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


async def test_a_switchover_that_is_called_off_ends_no_transaction(pair: tuple[Member, Member], pooler: Pooler) -> None:
    """The write Service goes ahead to the heir, and comes back."""
    one, two = pair
    client = await pooler.connect()
    await client.execute("BEGIN")
    await client.execute("INSERT INTO t VALUES (1)")
    assert not await pooler.gate.pause(0.3)
    await pooler.gate.endpoints_changed({two.address})
    await pooler.gate.endpoints_changed({one.address})
    pooler.gate.resume()
    await client.execute("COMMIT")
    assert await client.fetchval("SELECT count(*) FROM t") == 1


@pytest.mark.parametrize("pooler", ["session"], indirect=True)
async def test_idle_sessions_hold_up_a_pause(pooler: Pooler) -> None:
    """Why a primary does not ask for one where sessions are pooled."""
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
    again = asyncio.create_task(pooler.connect(timeout=20))
    await two.server.promotion.promote(2)
    service.target = two
    assert await (await again).fetchval("SELECT current_setting('cluster_name')") == "orders-2"


async def test_a_hold_without_a_successor_has_an_end(
    pooler: Pooler, monkeypatch: pytest.MonkeyPatch, pair: tuple[Member, Member]
) -> None:
    monkeypatch.setattr("matriarch.agent.pooler.gate.HOLD", 0.5)
    client = await pooler.connect()
    assert await pooler.gate.pause(0.2)
    assert await asyncio.wait_for(client.fetchval("SELECT 1"), 3.0) == 1


async def test_a_long_pause_leaves_time_for_the_successor(pooler: Pooler, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("matriarch.agent.pooler.gate.HOLD", 0.5)
    client = await pooler.connect()
    await client.execute("BEGIN")
    assert not await pooler.gate.pause(1.0)
    assert pooler.gate.held


async def test_the_first_login_after_an_outage_succeeds(
    pooler: Pooler, monkeypatch: pytest.MonkeyPatch, pair: tuple[Member, Member], service: Service
) -> None:
    """PgBouncer remembers for the connection that looks users up that it failed, and tells the next one who comes."""
    monkeypatch.setattr("matriarch.agent.pooler.gate.HOLD", 0.3)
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
    await eventually(lambda: _idle(pooler), "PgBouncer is connected again")
    assert await (await pooler.connect()).fetchval("SELECT 1") == 1


async def _idle(pooler: Pooler) -> bool:
    return any(server["state"] == "idle" for server in await pooler.servers())


async def test_a_failover_cuts_off_who_waits_and_holds_the_rest(
    pair: tuple[Member, Member], service: Service, pooler: Pooler
) -> None:
    """The old primary is frozen: nothing closes its connections but the pooler."""
    one, two = pair
    busy = await pooler.connect()
    idle = await pooler.connect()
    assert await idle.fetchval("SELECT 1") == 1
    sleeping = asyncio.create_task(busy.execute("SELECT pg_sleep(60)"))
    await eventually(lambda: _active(one), "it sleeps")
    service.target = None
    await two.server.promotion.promote(2)
    service.target = two
    await pooler.gate.endpoints_changed({two.address})
    with pytest.raises((asyncpg.PostgresError, asyncpg.InterfaceError, asyncpg.InternalClientError, OSError)):
        await asyncio.wait_for(sleeping, 2.0)
    assert await asyncio.wait_for(idle.fetchval("SELECT current_setting('cluster_name')"), 5.0) == "orders-2"


async def _active(member: Member) -> bool:
    return bool(
        await member.sql("SELECT 1 FROM pg_stat_activity WHERE query LIKE '%pg_sleep(60)%' AND usename = 'app'")
    )


async def test_a_crash_is_ridden_out(pair: tuple[Member, Member], service: Service, pooler: Pooler) -> None:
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
    await pooler.gate.endpoints_changed({two.address})
    await eventually(lambda: writers.done > before + 40, "writes flow again")
    writers.stop = True
    await asyncio.gather(*work)
    print(writers)
    assert len(writers.errors) <= 8  # those whose answer was under way, and perhaps once more
    assert await idle.fetchval("SELECT 1") == 1  # who did not ask for anything was not disconnected


async def test_the_console_says_no(pooler: Pooler) -> None:
    with pytest.raises(Refused):
        await pooler.console.query("NONSENSE")
    assert (await pooler.console.query("SHOW STATE"))[0]["key"]


@pytest.fixture
async def pod(
    box: Box, pair: tuple[Member, Member], pg_rootfs: Rootfs, tmp_path: Path
) -> AsyncIterator[tuple[Service, subprocess.Popen[bytes]]]:
    """The container as it is in its Pod: PID 1, uid 999, nothing writable but its folders, the API server away."""
    service = Service()
    await service.start("127.0.0.50", 5432)
    service.target = pair[0]
    folders = {name: box.root / name for name in ("tls", "settings", "run", "account")}
    box.ca.issue(POOLER_ROLE, folders["tls"], "orders-pooler-rw.test.svc")
    (folders["tls"] / "tls.key").chmod(0o644)
    for folder in folders.values():
        folder.mkdir(exist_ok=True)
    pool = Pool(
        host="orders-rw.test.svc", mode="transaction", minimum=2, maximum=10, clients=100,
        acquire=30_000, connect=30_000, idle=30_000, lifetime=3_600_000,
    )  # fmt: skip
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


async def _ready() -> bool:
    try:
        reader, writer = await asyncio.open_connection("127.0.0.1", 7080)
        writer.write(b"GET /readyz HTTP/1.0\r\n\r\n")
        said = await reader.readline()
        writer.close()
    except OSError:
        return False
    return b" 200 " in said


async def test_the_pod_pauses_at_an_agents_word_and_ends_in_order(
    box: Box, pair: tuple[Member, Member], pod: tuple[Service, subprocess.Popen[bytes]]
) -> None:
    one, two = pair
    service, program = pod
    await eventually(_ready, "the pooler is ready")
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
    began = asyncio.get_running_loop().time()
    await poolers.pause(agent)  # type: ignore[arg-type]  # all that it looks at
    assert asyncio.get_running_loop().time() - began < 1.5
    waiting = asyncio.create_task(client.fetchval("SELECT current_setting('cluster_name')"))
    assert await one.server.lifecycle.stop("fast")
    service.target = two
    await two.server.promotion.promote(2)
    assert await asyncio.wait_for(waiting, 5.0) == "orders-2"

    stranger = box.root / "stranger"
    box.ca.issue("somebody", stranger)
    agent.peers.tls = Tls(stranger)
    await poolers.pause(agent)  # type: ignore[arg-type]  # it is refused, and says so in the log alone
    assert await asyncio.wait_for(client.fetchval("SELECT 1"), 1.0) == 1

    program.terminate()
    await asyncio.sleep(0.2)
    assert not await _ready()
    assert await client.fetchval("SELECT 1") == 1  # who is there may finish
    await client.close()
    assert await asyncio.to_thread(program.wait, 10) == 0
