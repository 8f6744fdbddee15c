"""The HTTP server for the kubelet's probes."""

from __future__ import annotations

from collections.abc import Callable

from aiohttp import web

PORT = 7080


async def serve_probes(readiness: Callable[[], tuple[bool, str]], port: int) -> web.AppRunner:
    """Answer `/livez`, and `/readyz` with the result and the message of `readiness`. Raises OSError."""

    async def live(_request: web.Request) -> web.Response:
        return web.Response(text="ok")

    async def ready(_request: web.Request) -> web.Response:
        is_ready, message = readiness()
        return web.Response(status=200 if is_ready else 503, text=message)

    app = web.Application()
    app.add_routes([web.get("/livez", live), web.get("/readyz", ready)])
    runner = web.AppRunner(app, access_log=None, shutdown_timeout=1.0)
    await runner.setup()
    await web.TCPSite(runner, port=port, reuse_address=True).start()
    return runner
