"""An Import's worker and a pooler read their objects from an API server that takes six seconds to respond."""

import asyncio
import base64
import json
from unittest.mock import Mock

import msgspec
import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from matriarch.agent.pooler import main as pooler
from matriarch.online_import.worker import __main__ as worker
from matriarch.postgres.import_route import ROUTE_KEY, Route
from tests.postgres.pgbox import eventually

ROUTE = Route("app", "postgresql://app@db.invalid/shop", "", "app")


@pytest.fixture
async def requested(tmp_path, monkeypatch):
    """The paths that the slow server has received."""
    paths = []
    route = base64.b64encode(json.dumps(msgspec.to_builtins(ROUTE)).encode()).decode()

    async def respond(request):
        paths.append(request.path)
        await asyncio.sleep(6)
        return web.json_response({"data": {ROUTE_KEY: route}})

    async with RawTestServer(respond) as server:
        config = {
            "current-context": "slow",
            "contexts": [{"name": "slow", "context": {"cluster": "slow", "user": "slow"}}],
            "clusters": [{"name": "slow", "cluster": {"server": f"http://127.0.0.1:{server.port}"}}],
            "users": [{"name": "slow", "user": {}}],
        }
        (tmp_path / "kubeconfig").write_text(json.dumps(config))
        monkeypatch.setenv("KUBECONFIG", str(tmp_path / "kubeconfig"))
        monkeypatch.delenv("KUBERNETES_SERVICE_HOST", raising=False)
        yield paths


async def test_the_worker_does_not_exit(requested, tmp_path):
    serving = asyncio.create_task(worker.serve("prod", "shop-import", tmp_path))
    await eventually(lambda: serving.done() or len(requested) > 1, "the second request", within=30)
    assert serving.cancel(), serving.exception()
    await serving


@pytest.mark.usefixtures("requested")
async def test_a_pooler_has_its_route_before_it_is_ready(monkeypatch):
    for needs_mounts in ("Tls", "Mounted", "Forwarding"):
        monkeypatch.setattr(pooler, needs_mounts, Mock(return_value=Mock(was_forwarding=False)))
    pod = pooler.Pooler(pooler.Environment("orders", "prod", "ro"), output=2)
    reading = asyncio.create_task(pod._route())
    try:
        await eventually(lambda: pod.has_read_route, "the route", within=30)
        pod.forwarding.set_route.assert_called_once_with(ROUTE)
    finally:
        reading.cancel()
        await pod.kube.close()
