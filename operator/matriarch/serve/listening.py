"""Open the ports of `matriarch serve` and `matriarch dashboard`, and keep web pages of other sites away from them.

A page can make the browser call localhost, where some routes of `serve` need no key. Through DNS rebinding such a
request has a foreign Host, and otherwise a foreign Origin. A form cannot send application/json, and a script needs a
CORS preflight for it, which always fails.
"""

from __future__ import annotations

import asyncio
import contextlib
import errno
import ipaddress
import os
import re
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from urllib.parse import urlsplit

from aiohttp import web
from aiohttp.typedefs import Handler

from matriarch.common.errors import Refused

SHUTDOWN_SECONDS = 2.0
_LOOPBACK_HOST = re.compile(r"(localhost|127\.0\.0\.1|\[::1\])(:[0-9]{1,5})?")  # any port, for an SSH tunnel
_DEFAULT_PORTS = {"http": 80, "https": 443}


@dataclass(frozen=True, slots=True)
class Listening:
    port: int
    address: str | None = None
    """An IP address beside the loopback ones, on which `matriarch dashboard` always finds the server."""
    public_url: str | None = None
    """The address of a reverse proxy, as browsers see it."""

    @classmethod
    def parse(cls, port: int, address: str | None, public_url: str | None, *, has_token: bool) -> Listening:
        """Check the options of `serve`. Raises Refused."""
        if public_url is not None:
            _check_public_url(public_url)
        listening = cls(port, _other_address(address), public_url)
        if listening.is_shared and not has_token:
            option = "--listen" if listening.address else "--public-url"
            raise Refused(
                f"With {option}, other machines can reach the database's backups, so add --token-file FILE. Create "
                "one with `(umask 077; openssl rand -hex 32 > FILE)`.",
                reason="Usage",
            )
        return listening

    @property
    def is_shared(self) -> bool:
        """Whether other machines can call. Behind a proxy they can, although their requests come from loopback."""
        return self.address is not None or self.public_url is not None

    @property
    def hosts(self) -> tuple[str, ...]:
        """The addresses to bind. A wildcard includes the loopback address of its family."""
        match self.address:
            case None:
                return ("127.0.0.1", "::1")
            case "0.0.0.0":  # noqa: S104 - the user's choice
                return (self.address, "::1")
            case "::":
                return ("0.0.0.0", self.address)  # noqa: S104
            case _:
                return (self.address, "127.0.0.1", "::1")

    def check_caller(self, host: str, origin: str | None) -> None:
        """Raise Refused if the headers show that another site's page sent the request."""
        own_origins = [f"http://{host}"]
        if self.is_shared:  # Rebinding gains nothing without the token, so any name may lead here.
            own_origins.append(f"https://{host}")
        elif not _LOOPBACK_HOST.fullmatch(host):
            raise Refused(
                "The Host header must be localhost, 127.0.0.1 or [::1]. Behind a proxy, `matriarch serve` needs "
                "--public-url.",
                reason="Forbidden",
            )
        if self.public_url is not None:
            own_origins.append(_origin(self.public_url))
        if origin is not None and origin.lower() not in own_origins:
            raise Refused(
                "Requests from other origins are refused. Open the dashboard directly, or give `matriarch serve` the "
                "proxy's address as --public-url.",
                reason="Forbidden",
            )

    @web.middleware
    async def guard(self, request: web.Request, handler: Handler) -> web.StreamResponse:
        self.check_caller(request.headers.get("Host", "").lower(), request.headers.get("Origin"))
        if request.method == "POST" and request.content_type != "application/json":
            raise Refused("Send the header Content-Type: application/json.", reason="UnsupportedMediaType")
        return await handler(request)


def _other_address(text: str | None) -> str | None:
    """Return None for an address on which the server listens anyway."""
    if text is None or text == "localhost":
        return None
    try:
        address = str(ipaddress.ip_address(text.removeprefix("[").removesuffix("]")))
    except ValueError:
        message = "--listen takes an IP address without a port, such as 0.0.0.0 for all. Give the port as --port."
        raise Refused(message, reason="Usage") from None
    return None if address in ("127.0.0.1", "::1") else address


def _check_public_url(url: str) -> None:
    """The message does not quote the URL, which may have a password."""
    with contextlib.suppress(ValueError):
        parts = urlsplit(url)
        is_plain = url.isascii() and not re.search(r"[@?#\s]", url)
        if is_plain and parts.scheme in _DEFAULT_PORTS and parts.hostname and parts.port != 0:
            return
    raise Refused(
        "--public-url takes the address that browsers open, such as https://db.example.com, in ASCII and without a "
        "login or a query.",
        reason="Usage",
    )


def _origin(url: str) -> str:
    """Return the Origin header that a browser sends from a page at the URL."""
    parts = urlsplit(url.lower())
    return f"{parts.scheme}://{parts.netloc.removesuffix(f':{_DEFAULT_PORTS[parts.scheme]}')}"


@asynccontextmanager
async def serving(app: web.Application, listening: Listening) -> AsyncIterator[int]:
    """Serve until the block ends or is cancelled, which is the normal way to stop. Yield the port."""
    runner = web.AppRunner(app, access_log=None, shutdown_timeout=SHUTDOWN_SECONDS)
    await runner.setup()
    try:
        port = await _listen(runner, listening)
        with contextlib.suppress(asyncio.CancelledError):
            yield port
    finally:
        await runner.cleanup()


async def _listen(runner: web.AppRunner, listening: Listening) -> int:
    """Return the port, which is any free one for 0."""
    port = listening.port
    for host in listening.hosts:
        try:
            await web.TCPSite(runner, host, port).start()
        except OSError as error:
            # IPv6 may be off. But if another program has the port there, `localhost` could lead to that program.
            if host != "::1" or error.errno == errno.EADDRINUSE:
                cause = os.strerror(error.errno or errno.EADDRNOTAVAIL)
                option = "--port" if error.errno in (errno.EADDRINUSE, errno.EACCES) else "--listen"
                message = f"Cannot listen on port {port} of {host}: {cause}. Choose another with {option}."
                raise Refused(message, reason="PortUnavailable") from None
        port = runner.addresses[0][1]
    return port
