"""Keep other users and other machines away from `matriarch serve` and `matriarch dashboard`.

A caller sends the run's random key, or the token of --token-file, as a bearer token. A dashboard link has the key in
its fragment, which the page stores. A link that is passed to a browser is visible in the process list, so it has a
short-lived code instead, which works once.

A browser cannot send a bearer token when it loads a page's files. A shared server therefore sets a cookie for them.
The cookie opens nothing else, because a browser also sends it to the host's other ports.
"""

from __future__ import annotations

import secrets
import time
from collections.abc import Callable, Collection

from aiohttp import web
from aiohttp.typedefs import Handler

from matriarch.serve.listening import Listening
from matriarch.serve.sign_in import sign_in_response
from matriarch.web.api import LIVENESS, application
from matriarch.web.backend import Backend
from matriarch.web.callers import bearer
from matriarch.web.errors import Unauthorized
from matriarch.web.handlers import IS_ANONYMOUS

LAUNCH_PATH = "/open"
LAUNCH_SECONDS = 60.0
_SESSION_PATH = "/api/session"
_FILES_COOKIE = "matriarch-files"
_USE_THE_LINK = "Run `matriarch dashboard`, and open the link that it prints."


def dashboard_link(page: str, key: str) -> str:
    return f"/#{page}{'&' if '?' in page else '?'}key={key}"


class Access:
    def __init__(
        self, page: str = "/", *, token: Callable[[], str | None] | None = None, open_paths: Collection[str] = ()
    ) -> None:
        """`page` is the fragment of the first page. `open_paths` need no key, unless the server is shared."""
        self.key = secrets.token_urlsafe(32)
        self.link = dashboard_link(page, self.key)
        self._token = token
        self._open_paths = open_paths
        self._cookie = secrets.token_urlsafe(32)
        self._code: str | None = None
        self._code_expires = 0.0

    def application(
        self, backend: Backend, listening: Listening, *, waits_for_restores: bool = False
    ) -> web.Application:
        """Return the REST API and the dashboard behind this check."""

        def backend_for(request: web.Request) -> Backend:
            self.admit(request)
            return backend

        guards = [self._only_token_holders, listening.guard] if listening.is_shared else [listening.guard]
        app = application(backend_for, *guards, waits_for_restores=waits_for_restores)
        app.router.add_get(LAUNCH_PATH, self._launch, allow_head=False)
        return app

    def admit(self, request: web.Request) -> None:
        """Raises Unauthorized, unless the path is open."""
        resource = request.match_info.route.resource
        if resource is not None and resource.canonical in self._open_paths:
            request[IS_ANONYMOUS] = not self._accepts(request)
        else:
            self.require(request)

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
        return _matches(given, self.key) or (self._token is not None and _matches(given, self._token()))

    @web.middleware
    async def _only_token_holders(self, request: web.Request, handler: Handler) -> web.StreamResponse:
        """Check before any handler runs, so that neither a new route nor an unknown path can be open by mistake."""
        is_file = request.path == "/" or request.path.startswith("/static/")
        has_cookie = _matches(request.cookies.get(_FILES_COOKIE), self._cookie)
        is_launch = request.path == LAUNCH_PATH and request.method == "GET" and self._has_code(request)
        if request.path == LIVENESS or is_launch or (is_file and has_cookie):
            return await handler(request)
        if request.path == "/" and not self._accepts(request):
            return sign_in_response()
        self.require(request)
        response = await handler(request)
        if request.path == _SESSION_PATH:
            response.set_cookie(_FILES_COOKIE, self._cookie, httponly=True, samesite="Lax")
        return response

    def _has_code(self, request: web.Request) -> bool:
        return _matches(request.query.get("code"), self._code) and time.monotonic() <= self._code_expires

    async def _launch(self, request: web.Request) -> web.Response:
        """Exchange the code for the link."""
        if not self._has_code(request):
            return web.Response(status=403, text=f"This link was already used, or has expired. {_USE_THE_LINK}")
        self._code = None
        return web.Response(status=303, headers={"Location": self.link, "Cache-Control": "no-store"})


def _matches(given: str | None, expected: str | None) -> bool:
    return given is not None and expected is not None and given.isascii() and secrets.compare_digest(given, expected)
