"""Keep web pages of other sites away from the local server, which has no authentication.

A page can make the browser call localhost. Through DNS rebinding such a request has a foreign Host, and otherwise a
foreign Origin. A form cannot send application/json, and a script needs a CORS preflight for it, which always fails.
"""

from __future__ import annotations

import re

from aiohttp import web
from aiohttp.typedefs import Handler

from matriarch.common.errors import Refused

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
