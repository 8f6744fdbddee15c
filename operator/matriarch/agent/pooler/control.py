"""The pooler's HTTP endpoints: holds for agents and imports (mutual TLS), and probes for the kubelet."""

from __future__ import annotations

import json
from collections.abc import Callable

from aiohttp import web

from matriarch.agent.pooler.forwarding import Forwarding
from matriarch.agent.pooler.gate import Gate
from matriarch.agent.probes import PORT as PROBES
from matriarch.agent.probes import serve_probes
from matriarch.agent.tls import Tls, common_name
from matriarch.common.errors import MatriarchError

CONTROL_PORT = 7443
MAX_PAUSE_SECONDS = 30.0
BACKLOG = 1024
"""Each instance connects twice a second. If a pause of this process filled the queue, the Pod would count as lost."""


class Control:
    """The pooler's HTTP servers. `ready` returns whether this Pod should receive new clients."""

    def __init__(
        self, cluster: str, gate: Gate | None, forwarding: Forwarding, tls: Tls, ready: Callable[[], bool]
    ) -> None:
        self._cluster = cluster
        self._gate = gate
        self._forwarding = forwarding
        self._tls = tls
        self._ready = ready
        self._runner: web.AppRunner | None = None
        self._probes: web.AppRunner | None = None

    async def start(self, address: str | None = None, port: int = CONTROL_PORT, probes: int = PROBES) -> None:
        app = web.Application(client_max_size=4096)
        app.add_routes([web.post("/v1/pause", self.pause), web.post("/v1/resume", self.resume)])
        app.add_routes([web.post("/v1/route", self.route)])
        app.add_routes([web.post("/v1/import/{step:check|hold|release}", self.import_step)])
        self._runner = web.AppRunner(app, access_log=None, shutdown_timeout=1.0)
        await self._runner.setup()
        await web.TCPSite(
            self._runner, address, port, ssl_context=self._tls.server, reuse_address=True, backlog=BACKLOG
        ).start()
        self._probes = await serve_probes(lambda: (self._ready(), ""), probes)

    async def close(self) -> None:
        if self._probes is not None:
            await self._probes.cleanup()
        if self._runner is not None:
            await self._runner.cleanup()

    def _is_authorized(self, request: web.Request) -> bool:
        cluster, _, number = _caller(request).rpartition("-")
        return cluster == self._cluster and number.isdecimal()

    async def route(self, request: web.Request) -> web.StreamResponse:
        """Respond with `{"direct": true}` if the write Service may move before this pooler has paused."""
        if not self._is_authorized(request):
            return web.json_response({"reason": "Forbidden"}, status=403)
        return web.json_response({"direct": self._gate is not None and self._gate.is_direct})

    async def pause(self, request: web.Request) -> web.StreamResponse:
        """Handle `{"seconds": 3}`. Respond with `{"paused": true}`, or false if transactions outlast that time."""
        if not self._is_authorized(request):
            return web.json_response({"reason": "Forbidden"}, status=403)
        try:
            seconds = min(float(json.loads(await request.read())["seconds"]), MAX_PAUSE_SECONDS)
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

    async def import_step(self, request: web.Request) -> web.StreamResponse:
        """Serve the worker of an Import, which has the superuser's certificate. `hold` takes `{"seconds": 0.5}`."""
        if _caller(request) != "postgres":
            return web.json_response({"reason": "Forbidden"}, status=403)
        step = request.match_info["step"]
        try:
            if step == "hold":
                seconds = min(float(json.loads(await request.read())["seconds"]), MAX_PAUSE_SECONDS)
                return web.json_response({"paused": await self._forwarding.hold(seconds)})
            await (self._forwarding.check() if step == "check" else self._forwarding.release())
        except (KeyError, TypeError, ValueError) as e:
            return web.json_response({"reason": "BadRequest", "message": str(e)}, status=400)
        except MatriarchError as e:
            return web.json_response({"reason": "Refused", "message": str(e)}, status=409)
        return web.json_response({})


def _caller(request: web.Request) -> str:
    transport = request.transport
    return common_name(transport.get_extra_info("peercert") if transport is not None else None)
