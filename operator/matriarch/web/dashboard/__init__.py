"""Serve the dashboard's static files.

The files hold no data. The page reads everything from the REST API with the user's own token.
"""

from __future__ import annotations

import hashlib
from collections.abc import Awaitable, Callable
from pathlib import Path

from aiohttp import web

STATIC = Path(__file__).with_name("static")
CONTENT_TYPES = {".html": "text/html", ".css": "text/css", ".js": "text/javascript", ".svg": "image/svg+xml"}


def content_security_policy(*, script: str = "'self'", style: str = "'self'", image: str = "'self'") -> str:
    return (
        f"default-src 'none'; script-src {script}; style-src {style}; img-src {image}; connect-src 'self'; "
        "base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; "
        "trusted-types 'none'"
    )


HEADERS = {
    "Content-Security-Policy": content_security_policy(),
    "Cache-Control": "no-cache",  # revalidate, so that an upgrade never mixes modules of two versions
    "Cross-Origin-Opener-Policy": "same-origin",
    "Cross-Origin-Resource-Policy": "same-origin",
    "Referrer-Policy": "same-origin",
    "X-Content-Type-Options": "nosniff",
}


def add_routes(app: web.Application) -> None:
    """Serve the page at `/` and its files under `/static/`. Each file has its own route, so no URL reaches the disk."""
    for path in sorted(STATIC.rglob("*")):
        if path.suffix in CONTENT_TYPES:
            name = path.relative_to(STATIC).as_posix()
            app.router.add_get("/" if name == "index.html" else f"/static/{name}", _file_handler(path))


def _file_handler(path: Path) -> Callable[[web.Request], Awaitable[web.Response]]:
    body = path.read_bytes()
    etag = hashlib.sha256(body).hexdigest()[:16]
    headers = {**HEADERS, "ETag": f'"{etag}"'}

    async def handler(request: web.Request) -> web.Response:
        if any(cached.value == etag for cached in request.if_none_match or ()):
            return web.Response(status=304, headers=headers)
        return web.Response(body=body, content_type=CONTENT_TYPES[path.suffix], charset="utf-8", headers=headers)

    return handler
