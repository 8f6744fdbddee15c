"""The API calls that only the command line makes: port-forwarding, the Pod proxy and the server's version."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Mapping
from contextlib import AbstractAsyncContextManager

import aiohttp

from matriarch.common.errors import MatriarchError, Unavailable
from matriarch.kube.client import Kube, Object
from matriarch.kube.kinds import kind_named
from matriarch.kube.portforward import PortStream, open_port

MAX_PROXY_RESPONSE = 16 << 20  # bytes
RENEWAL_SECONDS = 10.0  # how long the result of a credential plugin is reused, and awaited


class SharedRenewal:
    """Runs a credential plugin once for all calls that were rejected together. Each run may open a login page."""

    def __init__(self, renew: Callable[[], str | None]) -> None:
        self._renew = renew
        self._lock = threading.Lock()
        self._result: str | MatriarchError | None = None
        self._finished_at = float("-inf")

    def __call__(self) -> str | None:
        if not self._lock.acquire(timeout=RENEWAL_SECONDS):
            raise Unavailable("the credential plugin is still running, and may be waiting for you to log in")
        try:
            if time.monotonic() - self._finished_at > RENEWAL_SECONDS:
                try:
                    self._result = self._renew()
                except MatriarchError as error:
                    self._result = error
                self._finished_at = time.monotonic()
            if isinstance(self._result, MatriarchError):
                raise self._result
            return self._result
        finally:
            self._lock.release()


class PodClient(Kube):
    def share_renewals(self) -> None:
        """Prepare for many concurrent calls that outlast the credentials."""
        credentials = self._connection.credentials
        if credentials.renew is not None:
            credentials.renew = SharedRenewal(credentials.renew)

    async def server_version(self) -> Object:
        return await self._call("GET", "/version", timeout=None)

    def open_port(self, namespace: str, pod: str, port: int) -> AbstractAsyncContextManager[PortStream]:
        return open_port(self._connection, namespace, pod, port)

    async def proxy_get(self, namespace: str, target: str, path: str, headers: Mapping[str, str]) -> tuple[int, bytes]:
        """Return the status and body of a GET through `pods/proxy`, also of an error. The caller sets the timeout.

        `target` is `[https:]POD:PORT`. Raises aiohttp.ClientError, OSError, or ValueError for an oversized response.
        """
        server = self._connection
        async with (
            aiohttp.ClientSession(
                connector=aiohttp.TCPConnector(ssl=server.tls or False), proxy=server.proxy
            ) as session,
            session.get(
                server.server + kind_named("Pod").path(namespace, target, "proxy") + path,
                headers=[*await server.credentials.headers(fresh=False), *headers.items()],
                server_hostname=server.server_name,
                allow_redirects=False,
            ) as response,
        ):
            body = bytearray()
            async for chunk in response.content.iter_any():
                body += chunk
                if len(body) > MAX_PROXY_RESPONSE:
                    raise ValueError("the response is too long")
            return response.status, bytes(body)
