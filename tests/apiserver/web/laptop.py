"""Run `matriarch dashboard` against the test API server."""

from __future__ import annotations

import asyncio
import json
import os
import signal
import sys
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import aiohttp
import pytest
from aiohttp import web
from aiohttp.test_utils import TestServer
from yarl import URL

from dev.host import PROJECT
from dev.servers.apiserver import ApiServer
from matriarch.postgres.monitoring import METRICS_PORT, QUERIES_PORT
from tests.apiserver.backup_world import World
from tests.apiserver.web.routes import MockMonitor, bind_role, instance_statuses, monitor_tls


@dataclass(frozen=True)
class Dashboard:
    link: URL
    session: aiohttp.ClientSession

    @property
    def key(self) -> str:
        return URL(self.link.fragment).query["key"]

    async def call(self, path: str, body: object = None, *, key: str | None = None, **headers: str) -> tuple[int, Any]:
        if key != "":
            headers["Authorization"] = f"Bearer {key or self.key}"
        method = "GET" if body is None else "POST"
        url = f"{self.link.origin()}{path}"
        async with self.session.request(method, url, json=body, headers=headers) as response:
            return response.status, await response.json()


@dataclass(frozen=True)
class Laptop:
    """Its kubeconfig's context `mine` leads to the test's namespace. The current context does not exist."""

    world: World
    api_server: ApiServer
    folder: Path
    monitor: MockMonitor

    def options(self, user: dict[str, Any] | None = None) -> list[str]:
        """Return the options for logging in as `user`, or else with the administrator's client certificate."""
        config = json.loads(self.api_server.kubeconfig.read_text())
        config["current-context"] = "missing"
        config["contexts"][0]["name"] = "mine"
        config["contexts"][0]["context"]["namespace"] = self.world.namespace
        config["users"][0]["user"] = user or config["users"][0]["user"]
        (self.folder / "kubeconfig").write_text(json.dumps(config))
        return ["--kubeconfig", str(self.folder / "kubeconfig"), "--context", "mine"]

    @asynccontextmanager
    async def dashboard(
        self, *arguments: str, user: dict[str, Any] | None = None, **variables: str
    ) -> AsyncIterator[Dashboard]:
        process = await asyncio.create_subprocess_exec(
            *(sys.executable, "-m", "matriarch.cli.main", "dashboard", *arguments, *self.options(user)),
            env={"PATH": os.environ["PATH"], "PYTHONPATH": str(PROJECT / "operator"), **variables},
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.PIPE,
        )
        try:
            link = (await asyncio.wait_for(process.stdout.readline(), 60)).decode().strip()
            async with aiohttp.ClientSession() as session:
                assert link, await process.stderr.read()
                yield Dashboard(URL(link), session)
        finally:
            if process.returncode is None:
                process.send_signal(signal.SIGINT)
            _, errors = await asyncio.wait_for(process.communicate(), 60)
        assert (process.returncode, b"Traceback" in errors) == (0, False), errors

    async def allow_proxy(self, account: str) -> None:
        await bind_role(
            self.world, {"name": account, "namespace": self.world.namespace}, "Role", "database-monitor-reader"
        )


async def own_address() -> str:
    """Return an address of this machine. The API server refuses to proxy to loopback."""
    process = await asyncio.create_subprocess_exec(
        "ip", "-json", "-4", "address", "show", "scope", "global", stdout=asyncio.subprocess.PIPE
    )
    links = json.loads((await process.communicate())[0])
    return next(address["local"] for link in links for address in link.get("addr_info", ()) if address)


@pytest.fixture
async def laptop(world: World, api_server: ApiServer, tmp_path: Path) -> AsyncIterator[Laptop]:
    address = await own_address()
    monitor = MockMonitor()
    mock = web.Application()
    await world.create_cluster()
    security = {
        "runAsNonRoot": True,
        "allowPrivilegeEscalation": False,
        "capabilities": {"drop": ["ALL"]},
        "seccompProfile": {"type": "RuntimeDefault"},
    }
    await world.create("Pod", "orders-1", {"containers": [{"name": "db", "image": "db", "securityContext": security}]})
    for kind, name, status in (
        ("Pod", "orders-1", {"podIP": address, "podIPs": [{"ip": address}]}),
        # Without an address, the monitor is reachable only through the API server.
        ("DatabaseCluster", "orders", {"primary": "orders-1", "instanceStatuses": instance_statuses("")}),
    ):
        await world.kube.patch(kind, world.namespace, name, {"status": status}, subresource="status")
    mock.router.add_get("/{path:.*}", monitor.handle)
    async with AsyncExitStack() as stack:
        for port, tls in ((METRICS_PORT, None), (QUERIES_PORT, await monitor_tls(world, tmp_path))):
            server = TestServer(mock, host=address, port=port)
            await server.start_server(ssl=tls)
            stack.push_async_callback(server.close)
        yield Laptop(world, api_server, tmp_path, monitor)
