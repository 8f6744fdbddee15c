"""Keep other users and programs of this machine away from a server that acts with the user's kubeconfig.

Every API request needs the run's random key. The printed link has it in the fragment, which the page stores. A link
that is passed to a browser is visible in the process list, so it has a short-lived code instead, which works once.
"""

from __future__ import annotations

import secrets
import time

from aiohttp import web

from matriarch.web.callers import bearer
from matriarch.web.errors import Unauthorized

LAUNCH_PATH = "/open"
LAUNCH_SECONDS = 60.0
_USE_THE_LINK = "Open the link that `matriarch dashboard` has printed."


class RunKey:
    def __init__(self, page: str) -> None:
        """`page` is the fragment of the first page, such as `/clusters/shop/orders/overview`."""
        self._key = secrets.token_urlsafe(32)
        self._code: str | None = None
        self._code_expires = 0.0
        self.link = f"/#{page}{'&' if '?' in page else '?'}key={self._key}"

    def require(self, request: web.Request) -> None:
        if not _matches(bearer(request.headers.get("Authorization")), self._key):
            raise Unauthorized(f"The key of this run is missing or wrong. {_USE_THE_LINK}", reason="KeyRequired")

    def new_launch_link(self) -> str:
        self._code = secrets.token_urlsafe(32)
        self._code_expires = time.monotonic() + LAUNCH_SECONDS
        return f"{LAUNCH_PATH}?code={self._code}"

    async def launch(self, request: web.Request) -> web.Response:
        """Exchange the code for the link."""
        if not _matches(request.query.get("code"), self._code) or time.monotonic() > self._code_expires:
            return web.Response(status=403, text=f"This link was already used, or has expired. {_USE_THE_LINK}")
        self._code = None
        return web.Response(status=303, headers={"Location": self.link, "Cache-Control": "no-store"})


def _matches(given: str | None, expected: str | None) -> bool:
    return given is not None and expected is not None and given.isascii() and secrets.compare_digest(given, expected)
