"""The pooler's HTTP endpoints: pause and resume for agents (mutual TLS), and probes for the kubelet."""

from __future__ import annotations

import json
from collections.abc import Callable

from aiohttp import web

from matriarch.agent.pooler.gate import Gate
from matriarch.agent.probes import PORT as PROBES
from matriarch.agent.probes import Probes
from matriarch.agent.tls import Tls, common_name

CONTROL = 7443
MOST = 30.0


class Control:
    """The pooler's HTTP servers. `ready` returns whether this Pod should receive new clients."""

    def __init__(self, cluster: str, gate: Gate | None, tls: Tls, ready: Callable[[], bool]) -> None:
        self._cluster = cluster
        self._gate = gate
        self._tls = tls
        self._ready = ready
        self._runner: web.AppRunner | None = None
        self._probes: Probes | None = None

    async def start(self) -> None:
        app = web.Application(client_max_size=4096)
        app.add_routes([web.post("/v1/pause", self.pause), web.post("/v1/resume", self.resume)])
        self._runner = web.AppRunner(app, access_log=None, shutdown_timeout=1.0)
        await self._runner.setup()
        await web.TCPSite(self._runner, port=CONTROL, ssl_context=self._tls.server, reuse_address=True).start()
        self._probes = Probes({"/readyz": lambda: (self._ready(), ""), "/livez": lambda: (True, "ok")}, PROBES)

    async def close(self) -> None:
        if self._probes is not None:
            self._probes.close()
        if self._runner is not None:
            await self._runner.cleanup()

    def _is_authorized(self, request: web.Request) -> bool:
        transport = request.transport
        name = common_name(transport.get_extra_info("peercert") if transport is not None else None)
        cluster, _, number = name.rpartition("-")
        return cluster == self._cluster and number.isdecimal()

    async def pause(self, request: web.Request) -> web.StreamResponse:
        """Handle `{"seconds": 3}`. Respond with `{"paused": true}`, or false if transactions outlast that time."""
        if not self._is_authorized(request):
            return web.json_response({"reason": "Forbidden"}, status=403)
        try:
            seconds = min(float(json.loads(await request.read())["seconds"]), MOST)
        except (KeyError, TypeError, ValueError) as e:
            return web.json_response({"reason": "BadRequest", "message": str(e)}, status=400)
        paused = await self._gate.pause(seconds) if self._gate is not None else True
        return web.json_response({"paused": paused})

    async def resume(self, request: web.Request) -> web.StreamResponse:
        if not self._is_authorized(request):
            return web.json_response({"reason": "Forbidden"}, status=403)
        if self._gate is not None:
            self._gate.resume()
        return web.json_response({})
