"""Test the connection gate: new clients wait until it opens, and cannot read before then."""

from __future__ import annotations

import asyncio
import subprocess
from dataclasses import replace

import asyncpg
import pytest

from matriarch.common.errors import Unavailable
from matriarch.postgres.config.preload import CLOSED, GATE_LIBRARY
from tests.postgres.pgbox import Box, Member, eventually, wait_streaming

pytestmark = pytest.mark.timeout(240)


@pytest.fixture
async def one(box: Box) -> Member:
    member = await box.primary(preload=(GATE_LIBRARY,))
    await member.server.lifecycle.set_gate("waits")
    return member


async def _log_in(member: Member, **overrides: object) -> asyncpg.Connection[asyncpg.Record]:
    options = {"user": "app", "password": "secret", "database": "app", "ssl": "require"} | overrides
    return await asyncpg.connect(host=member.address, port=member.box.port, **options)


@pytest.mark.core
async def test_clients_wait_at_gate_and_connect_when_it_opens(one: Member) -> None:
    clients = [asyncio.create_task(_log_in(one)) for _ in range(4)]
    await eventually(lambda: len(one.children("authentication")) == 4, "all wait")
    await asyncio.sleep(0.3)
    assert not any(c.done() for c in clients)
    assert await one.value("SELECT count(*) FROM pg_stat_activity WHERE usename = 'app'") == 0
    await one.server.lifecycle.set_gate("open")
    for client in await asyncio.gather(*clients):
        assert await client.fetchval("SELECT current_user") == "app"
        await client.close()


async def test_gate_changes_without_a_reload(one: Member, monkeypatch: pytest.MonkeyPatch) -> None:
    async def reload() -> None:
        pytest.fail("a reload signals every process of the server")

    monkeypatch.setattr(one.server.handle, "reload", reload)
    await one.server.lifecycle.set_gate("open")
    await (await _log_in(one)).close()
    await one.server.lifecycle.set_gate("waits")
    with pytest.raises(TimeoutError):
        await _log_in(one, timeout=0.5)


async def test_a_wrong_password_is_refused_at_once(one: Member) -> None:
    with pytest.raises(asyncpg.InvalidPasswordError):
        await _log_in(one, password="wrong", timeout=3)


async def test_wait_times_out_with_an_explanation(one: Member) -> None:
    with pytest.raises(asyncpg.CannotConnectNowError, match="not open for clients yet"):
        await _log_in(one, timeout=30)


async def test_refusing_gate_rejects_new_and_waiting_clients_immediately(one: Member) -> None:
    waiting = asyncio.create_task(_log_in(one))
    await eventually(lambda: one.children("authentication"), "it waits")
    await one.server.lifecycle.set_gate("refuses")
    for client in (waiting, _log_in(one, timeout=2)):
        with pytest.raises(asyncpg.CannotConnectNowError, match="takes no clients yet"):
            await client
    with pytest.raises(asyncpg.InvalidPasswordError):
        await _log_in(one, password="wrong", timeout=3)
    await one.server.lifecycle.set_gate("waits")
    with pytest.raises(TimeoutError):
        await _log_in(one, timeout=0.5)
    await one.server.lifecycle.set_gate("open")
    await (await _log_in(one)).close()


async def test_gate_closed_for_restore_rejects_logins_and_ends_sessions(one: Member) -> None:
    await one.server.lifecycle.set_gate("open")
    open_session = await _log_in(one)
    await open_session.execute("BEGIN")
    await one.server.lifecycle.set_gate("closed")
    await one.server.following.disconnect_clients()
    with pytest.raises((asyncpg.PostgresError, asyncpg.InterfaceError, asyncpg.InternalClientError, OSError)):
        await open_session.execute("COMMIT")
    with pytest.raises(asyncpg.CannotConnectNowError, match="closed this cluster to clients"):
        await _log_in(one, timeout=2)
    assert await one.value("SELECT 1") == 1, "the agent can still connect"
    await one.server.following.disconnect_clients()
    await one.server.lifecycle.set_gate("open")
    await (await _log_in(one)).close()


async def test_remote_superuser_waits_like_other_clients_except_during_restore(one: Member) -> None:
    await one.sql("ALTER ROLE postgres PASSWORD 'secret'")
    await one.server.lifecycle.configure(replace(one.settings, superuser_access=True, gate="waits"))
    superuser = {"user": "postgres", "database": "postgres"}
    with pytest.raises(TimeoutError):
        await _log_in(one, timeout=0.5, **superuser)
    waiting = asyncio.create_task(_log_in(one, **superuser))
    await eventually(lambda: one.children("authentication"), "it waits")
    await one.server.lifecycle.set_gate("closed")
    await (await waiting).close()
    await (await _log_in(one, **superuser)).close()
    assert await one.value("SELECT 1") == 1, "the agent connects through the local socket"


async def test_backend_exits_when_waiting_client_disconnects(one: Member) -> None:
    client = subprocess.Popen(  # noqa: ASYNC220 - ended below
        [one.paths.bin / "psql", f"host={one.address} port={one.box.port} user=app dbname=app password=secret"],
        stdin=subprocess.DEVNULL,
    )
    await eventually(lambda: one.children("authentication"), "it waits")
    await asyncio.sleep(0.2)
    client.kill()
    client.wait()
    await eventually(lambda: not one.children("authentication"), "the backend ended", within=2)


async def test_waiting_clients_leave_connections_free_for_the_agent(box: Box) -> None:
    one = await box.primary(preload=(GATE_LIBRARY,), parameters={"shared_buffers": "16MB", "max_connections": "20"})
    await one.server.lifecycle.set_gate("waits")
    clients = [asyncio.create_task(_log_in(one, timeout=20)) for _ in range(20)]
    await eventually(lambda: any(c.done() for c in clients), "some are refused", within=4)
    assert await one.value("SELECT 1") == 1
    await one.server.lifecycle.set_gate("open")
    admitted = [c for c in await asyncio.gather(*clients, return_exceptions=True) if isinstance(c, asyncpg.Connection)]
    assert len(admitted) >= 5, "only a few connections are reserved for the agent"
    for client in admitted:
        client.terminate()


async def test_gate_is_closed_from_server_start(one: Member) -> None:
    await one.server.lifecycle.stop("fast")
    (one.paths.pgdata / CLOSED).unlink()
    await one.server.lifecycle.start_primary()
    with pytest.raises(TimeoutError):
        await _log_in(one, timeout=0.5)


async def test_cluster_members_bypass_the_gate(box: Box, one: Member) -> None:
    two = await box.standby(2, one, preload=(GATE_LIBRARY,))
    await wait_streaming(one, two)
    assert not (two.paths.pgdata / CLOSED).exists()  # the clone's own gate is open
    await (await _log_in(two)).close()


async def test_client_that_waits_through_promotion_can_write(box: Box) -> None:
    one = await box.primary(preload=(GATE_LIBRARY,))
    two = await box.standby(2, one, preload=(GATE_LIBRARY,), standby_names="")
    await two.server.lifecycle.set_gate("waits")
    client = asyncio.create_task(_log_in(two))
    await eventually(lambda: two.children("authentication"), "it waits")
    one.kill()
    await two.server.following.cut_stream()
    await two.server.promotion.promote(2)
    await two.server.lifecycle.set_gate("open")
    session = await client
    await session.execute("CREATE TABLE written (i int)")
    await session.close()


async def test_without_the_library_clients_are_refused(box: Box) -> None:
    one = await box.primary()
    await one.server.lifecycle.set_gate("waits")

    async def refused() -> bool:
        try:
            await (await _log_in(one)).close()
        except asyncpg.InvalidAuthorizationSpecificationError:
            return True
        return False

    await eventually(refused, "pg_hba.conf refuses")
    # Adding the library to the settings does not load it into a running server.
    await one.server.lifecycle.configure(replace(one.settings, preload=(GATE_LIBRARY,), gate="waits"))
    assert await refused()


async def test_restarted_agent_detects_loaded_gate_library(one: Member) -> None:
    await one.restart_agent()
    await one.server.lifecycle.configure(replace(one.settings, gate="waits"))
    with pytest.raises(TimeoutError):
        await _log_in(one, timeout=0.5)
    await one.server.lifecycle.configure(replace(one.settings, gate="open"))
    await (await _log_in(one)).close()


async def test_disconnecting_clients_does_not_wait_for_a_worker_without_a_database(box: Box) -> None:
    member = await box.primary(preload=(GATE_LIBRARY, "pg_partman_bgw"))
    await eventually(lambda: member.children("pg_partman master"), "the worker runs")
    (worker,) = member.children("pg_partman master")
    assert await member.value("SELECT count(*) FROM pg_stat_activity WHERE pid = $1", worker) == 0
    client = await _log_in(member)
    await member.server.lifecycle.set_gate("closed")
    await member.server.following.disconnect_clients(timeout=10)
    await eventually(client.is_closed, "the client is disconnected")


async def test_disconnecting_clients_waits_for_a_login_that_is_not_listed_yet(one: Member) -> None:
    login = asyncio.create_task(_log_in(one))
    await eventually(lambda: one.children("authentication"), "the login waits")
    with pytest.raises(Unavailable):
        await one.server.following.disconnect_clients(timeout=0.5)
    login.cancel()
