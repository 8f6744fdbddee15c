"""The local port of `connect` and `psql`."""

from __future__ import annotations

import asyncio
import contextlib
import random
from collections.abc import AsyncIterator

import pytest

from matriarch.cli.kubernetes import tunnel
from matriarch.cli.kubernetes.tunnel import Tunnel
from matriarch.common.errors import MatriarchError
from tests.unit.cli.kubernetes.api_server import ApiServer, wait_until


@pytest.fixture
def api(monkeypatch: pytest.MonkeyPatch) -> ApiServer:
    monkeypatch.setattr(tunnel, "RETRY_SECONDS", 0.01)
    monkeypatch.setattr(tunnel, "CHECK_SECONDS", 0.01)
    server = ApiServer()
    server.route("orders-rw", "orders-1")
    return server


@contextlib.asynccontextmanager
async def listening(api: ApiServer, *, replica: bool = False, port: int = 0, timeout: float = 30) -> AsyncIterator[int]:
    async with (
        asyncio.timeout(20),
        api.client() as kube,
        Tunnel(kube, "default", "orders", replica=replica, timeout=timeout).listen(port) as bound,
    ):
        yield bound


@contextlib.asynccontextmanager
async def connected(port: int, greeting: bytes = b"who") -> AsyncIterator[asyncio.StreamReader]:
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    with contextlib.closing(writer):
        writer.write(greeting)
        yield reader


async def answering_pod(port: int) -> bytes:
    async with connected(port) as reader:
        return await reader.read(100)


async def test_the_port_survives_closed_connections(api: ApiServer) -> None:
    async with listening(api) as port:
        assert [await answering_pod(port) for _ in range(3)] == [b"orders-1"] * 3


async def test_large_data_passes_unchanged(api: ApiServer) -> None:
    data = random.Random(1).randbytes(2 << 20)
    async with listening(api) as port:
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        with contextlib.closing(writer):
            writer.write(b"who")
            await reader.readexactly(8)
            writer.write(data)
            assert await reader.readexactly(len(data)) == data


@pytest.mark.parametrize("fault", ["no endpoint", "no server", "no Pod", "no node"])
async def test_a_new_connection_waits_for_the_next_primary(api: ApiServer, fault: str) -> None:
    async with listening(api) as port:
        if fault == "no endpoint":
            api.route("orders-rw")
        elif fault == "no server":
            api.not_listening.add("orders-1")
        else:
            api.statuses["orders-1/portforward"] = 404 if fault == "no Pod" else 500
        waiting = asyncio.create_task(answering_pod(port))
        await wait_until(lambda: len(api.requests) > 8)
        api.route("orders-rw", "orders-2")
        assert await waiting == b"orders-2"


async def test_the_wait_is_bounded(api: ApiServer) -> None:
    async with listening(api, timeout=0.2) as port:
        api.route("orders-rw")
        assert await answering_pod(port) == b""


async def test_connections_to_a_former_primary_are_closed(api: ApiServer) -> None:
    async with listening(api) as port, connected(port) as reader:
        assert await reader.read(100) == b"orders-1"
        api.route("orders-rw", "orders-2")
        assert await reader.read() == b""


async def test_a_request_to_cancel_is_sent_once(api: ApiServer) -> None:
    async with listening(api) as port:
        api.requests.clear()
        async with connected(port, (16).to_bytes(4) + (80877102).to_bytes(4) + bytes(8)) as reader:
            assert await reader.read() == b""
    assert sum(path.endswith("portforward") for path in api.requests) == 1


async def test_the_same_replica_is_used_while_it_is_ready(api: ApiServer) -> None:
    api.route("orders-ro", "orders-3")
    async with listening(api, replica=True) as port:
        api.route("orders-ro", "orders-2", "orders-3")
        assert await answering_pod(port) == b"orders-3"
        api.route("orders-ro", "orders-2")
        assert await answering_pod(port) == b"orders-2"


async def test_connections_over_the_limit_are_closed(api: ApiServer, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(tunnel, "MAX_CONNECTIONS", 1)
    async with listening(api) as port, connected(port) as first:
        assert await first.read(100) == b"orders-1"
        async with connected(port, b"") as second:
            assert await second.read() == b""


@pytest.mark.parametrize(
    ("statuses", "reason"),
    [({"portforward": 403}, "Forbidden"), ({"portforward": 401}, "Forbidden"), ({"portforward": 500}, "NoPrimary")],
)
async def test_an_unusable_tunnel_fails_at_the_start(api: ApiServer, statuses: dict[str, int], reason: str) -> None:
    api.statuses = statuses
    with pytest.raises(MatriarchError) as caught:
        await listening(api, timeout=0.05).__aenter__()
    assert caught.value.reason == reason


async def test_a_port_in_use_is_refused(api: ApiServer) -> None:
    async with listening(api) as port:
        with pytest.raises(MatriarchError) as caught:
            await listening(api, port=port).__aenter__()
    assert caught.value.reason == "PortUnavailable"
