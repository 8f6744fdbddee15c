"""Keep other users of this machine away from `matriarch serve` and `matriarch dashboard`.

A caller sends the run's random key, or the token of --token-file, as a bearer token. A dashboard link has the key in
its fragment, which the page stores. A link that is passed to a browser is visible in the process list, so it has a
short-lived code instead, which works once.
"""

from __future__ import annotations

import secrets
import time
from collections.abc import Collection

from aiohttp import web
from aiohttp.typedefs import Middleware

from matriarch.web.api import application
from matriarch.web.backend import Backend
from matriarch.web.callers import bearer
from matriarch.web.errors import Unauthorized
from matriarch.web.handlers import IS_ANONYMOUS

LAUNCH_PATH = "/open"
LAUNCH_SECONDS = 60.0
_USE_THE_LINK = "Run `matriarch dashboard`, and open the link that it prints."


def dashboard_link(page: str, key: str) -> str:
    return f"/#{page}{'&' if '?' in page else '?'}key={key}"


class Access:
    def __init__(self, page: str = "/", *, token: str | None = None, open_paths: Collection[str] = ()) -> None:
        """`page` is the fragment of the first page. `open_paths` are the API's routes that need no key."""
        self.key = secrets.token_urlsafe(32)
        self.link = dashboard_link(page, self.key)
        self._token = token
        self._open_paths = open_paths
        self._code: str | None = None
        self._code_expires = 0.0

    def application(self, backend: Backend, *guards: Middleware, waits_for_restores: bool = False) -> web.Application:
        """Return the REST API and the dashboard behind this check."""

        def backend_for(request: web.Request) -> Backend:
            resource = request.match_info.route.resource
            if resource is not None and resource.canonical in self._open_paths:
                request[IS_ANONYMOUS] = not self._accepts(request)
            else:
                self.require(request)
            return backend

        app = application(backend_for, *guards, waits_for_restores=waits_for_restores)
        app.router.add_get(LAUNCH_PATH, self._launch, allow_head=False)
        return app

    def require(self, request: web.Request) -> None:
        """Raises Unauthorized. Its reason tells the page whether to ask for a token."""
        if self._accepts(request):
            return
        if self._token is not None:
            message = "The token is missing or wrong. Send the one in --token-file as `Authorization: Bearer TOKEN`."
            raise Unauthorized(message, reason="TokenRequired")
        message = f"The key is missing or wrong. {_USE_THE_LINK} For a script, use `matriarch serve --token-file FILE`."
        raise Unauthorized(message, reason="KeyRequired")

    def new_launch_link(self) -> str:
        self._code = secrets.token_urlsafe(32)
        self._code_expires = time.monotonic() + LAUNCH_SECONDS
        return f"{LAUNCH_PATH}?code={self._code}"

    def _accepts(self, request: web.Request) -> bool:
        given = bearer(request.headers.get("Authorization"))
        return _matches(given, self.key) or _matches(given, self._token)

    async def _launch(self, request: web.Request) -> web.Response:
        """Exchange the code for the link."""
        if not _matches(request.query.get("code"), self._code) or time.monotonic() > self._code_expires:
            return web.Response(status=403, text=f"This link was already used, or has expired. {_USE_THE_LINK}")
        self._code = None
        return web.Response(status=303, headers={"Location": self.link, "Cache-Control": "no-store"})


def _matches(given: str | None, expected: str | None) -> bool:
    return given is not None and expected is not None and given.isascii() and secrets.compare_digest(given, expected)
