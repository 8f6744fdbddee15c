"""The HTTP responses to the kubelet's probes."""

from __future__ import annotations

import socket

import aiohttp
import pytest

from matriarch.agent.probes import serve_probes


@pytest.fixture
def port() -> int:
    with socket.create_server(("", 0)) as free:
        return int(free.getsockname()[1])


async def test_status_codes_of_the_probes(port: int) -> None:
    ready = [True]
    probes = await serve_probes(lambda: (ready[0], "Grüße"), port)
    try:
        async with aiohttp.ClientSession() as session:

            async def ask(path: str) -> tuple[int, str]:
                async with session.get(f"http://127.0.0.1:{port}{path}") as answer:
                    return answer.status, await answer.text()

            assert await ask("/readyz") == (200, "Grüße")
            ready[0] = False
            assert await ask("/readyz") == (503, "Grüße")
            assert await ask("/livez") == (200, "ok")
    finally:
        await probes.cleanup()
