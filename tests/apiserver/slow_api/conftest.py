"""An HTTP proxy that delays every response of the real API server."""

from __future__ import annotations

import asyncio
import json
import random
from collections.abc import AsyncIterator
from contextlib import suppress
from pathlib import Path

import aiohttp
import pytest
from aiohttp import web

from dev.servers.apiserver import ApiServer
from matriarch.kube.client import Kube
from matriarch.kube.config import connection

DELAY_SECONDS = (2.0, 6.0)


async def _forward(request: web.Request, upstream: aiohttp.ClientSession) -> web.StreamResponse:
    """Half of the delay precedes the request, so that a write is both applied late and acknowledged late."""
    half = random.uniform(*DELAY_SECONDS) / 2
    body = await request.read() or None
    headers = {name: request.headers[name] for name in ("Accept", "Content-Type") if name in request.headers}
    await asyncio.sleep(half)
    async with upstream.request(request.method, request.rel_url, data=body, headers=headers) as answer:
        await asyncio.sleep(half)
        response = web.StreamResponse(status=answer.status, headers={"Content-Type": answer.content_type})
        with suppress(ConnectionError, aiohttp.ClientError):
            await response.prepare(request)
            async for chunk in answer.content.iter_any():
                await response.write(chunk)
        return response


@pytest.fixture
async def slow_kube(api_server: ApiServer, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Kube]:
    """A client behind the proxy. KUBECONFIG leads there too."""
    connector = aiohttp.TCPConnector(ssl=connection(api_server.kubeconfig).tls, limit=0)
    async with aiohttp.ClientSession(api_server.url, connector=connector, timeout=aiohttp.ClientTimeout()) as upstream:
        runner = web.ServerRunner(web.Server(lambda r: _forward(r, upstream), access_log=None), shutdown_timeout=0.1)
        await runner.setup()
        await web.TCPSite(runner, "127.0.0.1", 0).start()
        config = {
            "current-context": "slow",
            "contexts": [{"name": "slow", "context": {"cluster": "slow", "user": "slow"}}],
            "clusters": [{"name": "slow", "cluster": {"server": f"http://127.0.0.1:{runner.addresses[0][1]}"}}],
            "users": [{"name": "slow", "user": {"token": "unused"}}],
        }
        (tmp_path / "kubeconfig").write_text(json.dumps(config))
        monkeypatch.setenv("KUBECONFIG", str(tmp_path / "kubeconfig"))
        kube = Kube.connect()
        yield kube
        await kube.close()
        await runner.cleanup()
