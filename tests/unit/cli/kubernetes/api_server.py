"""A small stand-in for the API server on loopback, with objects, logs and port-forwarding."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable
from dataclasses import dataclass, field
from typing import Any

from aiohttp import web

from matriarch.cli.kubernetes.pod_client import PodClient
from matriarch.kube.config import Connection, Credentials
from matriarch.kube.portforward import PROTOCOL


@dataclass
class ApiServer:
    objects: dict[str, list[dict[str, Any]]] = field(default_factory=dict)
    """By plural name."""
    logs: dict[str, list[str]] = field(default_factory=dict)
    """By Pod, or by POD/previous."""
    statuses: dict[str, int] = field(default_factory=dict)
    """The error for paths that end in the key."""
    not_listening: set[str] = field(default_factory=set)
    requests: list[str] = field(default_factory=list)
    url: str = ""

    def route(self, service: str, *pods: str) -> None:
        endpoints = [{"targetRef": {"name": pod}} for pod in pods] or None
        self.objects["endpointslices"] = [{"metadata": {"name": service}, "endpoints": endpoints}]

    async def handle(self, request: web.Request) -> web.StreamResponse:
        self.requests.append(request.path)
        for suffix, status in self.statuses.items():
            if request.path.endswith(suffix):
                return web.json_response({"kind": "Status", "message": "no"}, status=status)
        *_, parent, last = request.path.split("/")
        if last == "portforward":
            return await self._forward(request, parent)
        if last == "log":
            lines = self.logs[f"{parent}/previous" if request.query.get("previous") == "true" else parent]
            return web.Response(text="".join(f"{line}\n" for line in lines[-int(request.query.get("tailLines", 0)) :]))
        if parent in ("default", "v1"):
            return web.json_response({"items": self.objects.get(last, []), "metadata": {"resourceVersion": "1"}})
        found = [obj for obj in self.objects.get(parent, ()) if obj["metadata"]["name"] == last]
        return web.json_response(found[0] if found else {"kind": "Status"}, status=200 if found else 404)

    async def _forward(self, request: web.Request, pod: str) -> web.WebSocketResponse:
        """Echo all data, but reply to `who` with the Pod's name, and close after a request to cancel."""
        socket = web.WebSocketResponse(protocols=(PROTOCOL,))
        await socket.prepare(request)
        with contextlib.suppress(ConnectionError):
            for channel in (b"\0", b"\1"):
                await socket.send_bytes(channel + int(request.query["ports"]).to_bytes(2, "little"))
            async for message in socket:
                if pod in self.not_listening:
                    await socket.send_bytes(b"\1connection refused")
                if pod in self.not_listening or message.data[5:9] == (80877102).to_bytes(4):
                    break
                await socket.send_bytes(b"\0" + pod.encode() if message.data == b"\0who" else message.data)
        return socket

    @contextlib.asynccontextmanager
    async def client(self) -> AsyncIterator[PodClient]:
        runner = web.ServerRunner(web.Server(self.handle), shutdown_timeout=0.1)
        await runner.setup()
        await web.TCPSite(runner, "127.0.0.1", 0).start()
        self.url = f"http://127.0.0.1:{runner.addresses[0][1]}"
        kube = PodClient(Connection(self.url, None, Credentials()))
        try:
            yield kube
        finally:
            await kube.close()
            await runner.cleanup()


def pod(name: str, *, restarted: bool = False, **labels: str) -> dict[str, Any]:
    last = {"terminated": {"containerID": "1"}} if restarted else {}
    status = {"name": "postgres", "state": {"running": {}}, "lastState": last}
    return {"metadata": {"name": name, "labels": labels}, "spec": {}, "status": {"containerStatuses": [status]}}


async def wait_until(holds: Callable[[], object]) -> None:
    async with asyncio.timeout(20):
        while not holds():  # noqa: ASYNC110
            await asyncio.sleep(0.01)
