"""A watch that ends in the middle: the API server is gone, or a load balancer cut an idle connection."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator

import pytest

from matriarch.common.errors import Unavailable
from matriarch.kube import client
from matriarch.kube.client import Kube
from matriarch.kube.config import Connection, Credentials

HEAD = b"HTTP/1.1 200 OK\r\nContent-Type: application/json\r\n"


@pytest.fixture(params=["closed", "reset"])
async def kube(request: pytest.FixtureRequest) -> AsyncIterator[Kube]:
    """Its server answers every request, and cuts every watch after the headers."""

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        if b"watch=true" not in await reader.readuntil(b"\r\n\r\n"):
            writer.write(HEAD + b"Content-Length: 2\r\n\r\n{}")
        else:
            writer.write(HEAD + b"Transfer-Encoding: chunked\r\n\r\n")
            await asyncio.sleep(0.05)
            if request.param == "reset":
                writer.transport.abort()
        writer.close()

    server = await asyncio.start_server(serve, "127.0.0.1", 0)
    kube = Kube(Connection(f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}", None, Credentials()))
    yield kube
    await kube.close()
    server.close()


async def cut(kube: Kube) -> None:
    with pytest.raises(Unavailable):
        async for _ in kube.stream("Lease", "prod", {}, inactivity=5):
            pass
    assert kube.is_unavailable, "assumed until the next response"


async def test_immediate_response_after_disconnect_clears_outage(kube: Kube) -> None:
    for _ in range(2):
        await cut(kube)
    await kube.served("a", "v1")
    assert (kube.unavailable_at, kube.is_unavailable) == (0, False)


async def test_late_response_after_disconnect_keeps_outage_time(kube: Kube, monkeypatch: pytest.MonkeyPatch) -> None:
    await cut(kube)
    unavailable_at = kube.unavailable_at
    monkeypatch.setattr(client, "_WATCH_DROP_GRACE", 0)
    await kube.served("a", "v1")
    assert (kube.unavailable_at, kube.is_unavailable) == (unavailable_at, False)
