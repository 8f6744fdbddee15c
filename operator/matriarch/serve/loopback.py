"""Serve only this machine, and keep web pages of other sites away, because some routes of `serve` need no key.

A page can make the browser call localhost. Through DNS rebinding such a request has a foreign Host, and otherwise a
foreign Origin. A form cannot send application/json, and a script needs a CORS preflight for it, which always fails.
"""

from __future__ import annotations

import asyncio
import contextlib
import errno
import os
import re
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from aiohttp import web
from aiohttp.typedefs import Handler

from matriarch.common.errors import Refused

SHUTDOWN_SECONDS = 2.0
_LOOPBACK_HOST = re.compile(r"(localhost|127\.0\.0\.1|\[::1\])(:[0-9]{1,5})?")  # any port, for an SSH tunnel


@web.middleware
async def only_local_callers(request: web.Request, handler: Handler) -> web.StreamResponse:
    host = request.headers.get("Host", "").lower()
    if not _LOOPBACK_HOST.fullmatch(host):
        raise Refused("The Host header must be localhost, 127.0.0.1 or [::1].", reason="Forbidden")
    if request.headers.get("Origin", f"http://{host}").lower() != f"http://{host}":
        raise Refused("Requests from other origins are refused. Open the dashboard directly.", reason="Forbidden")
    if request.method == "POST" and request.content_type != "application/json":
        raise Refused("Send the header Content-Type: application/json.", reason="UnsupportedMediaType")
    return await handler(request)


@asynccontextmanager
async def serving(app: web.Application, port: int) -> AsyncIterator[int]:
    """Serve until the block ends or is cancelled, which is the normal way to stop. Yield the port."""
    runner = web.AppRunner(app, access_log=None, shutdown_timeout=SHUTDOWN_SECONDS)
    await runner.setup()
    try:
        port = await _listen(runner, port)
        with contextlib.suppress(asyncio.CancelledError):
            yield port
    finally:
        await runner.cleanup()


async def _listen(runner: web.AppRunner, port: int) -> int:
    """Listen on 127.0.0.1 and ::1. Return the port, which is any free one for 0."""
    for host in ("127.0.0.1", "::1"):
        try:
            await web.TCPSite(runner, host, port).start()
        except OSError as error:
            # IPv6 may be off. But if another program has the port there, `localhost` could lead to that program.
            if host == "127.0.0.1" or error.errno == errno.EADDRINUSE:
                cause = os.strerror(error.errno or 0)
                message = f"Cannot listen on port {port} of {host}: {cause}. Choose another with --port."
                raise Refused(message, reason="PortUnavailable") from None
        port = runner.addresses[0][1]
    return port
