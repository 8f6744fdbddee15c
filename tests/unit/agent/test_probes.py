"""The HTTP responses to the kubelet's probes."""

from __future__ import annotations

import asyncio
import socket

import aiohttp
import pytest

from matriarch.agent.probes import Probes


@pytest.fixture
def port() -> int:
    with socket.create_server(("", 0)) as free:
        return int(free.getsockname()[1])


async def test_status_codes_for_healthy_unhealthy_and_unknown_probes(port: int) -> None:
    ready = [True]
    probes = Probes({"/readyz": lambda: (ready[0], "Grüße"), "/livez": lambda: (True, "ok")}, port)
    try:
        async with aiohttp.ClientSession() as session:

            async def ask(path: str) -> tuple[int, str]:
                async with session.get(f"http://127.0.0.1:{port}{path}") as answer:
                    return answer.status, await answer.text()

            assert await ask("/readyz") == (200, "Grüße")
            ready[0] = False
            assert await ask("/readyz") == (503, "Grüße")
            assert await ask("/livez") == (200, "ok")
            assert await ask("/metrics") == (404, "")
            async with session.post(f"http://127.0.0.1:{port}/readyz") as answer:
                assert answer.status == 404
    finally:
        probes.close()


async def test_idle_connections_do_not_block_probes(port: int) -> None:
    probes = Probes({"/readyz": lambda: (True, "")}, port)
    try:
        silent = [await asyncio.open_connection("127.0.0.1", port) for _ in range(3)]
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        writer.write(b"GET /readyz HTTP/1.0\r\n\r\n")
        async with asyncio.timeout(5):
            assert b" 200 " in await reader.readline()
        for _, other in [*silent, (reader, writer)]:
            other.close()
    finally:
        probes.close()
