"""One TCP connection to a Pod's port, through the API server's `pods/portforward` WebSocket.

The first byte of each message is its channel: 0 for data and 1 for an error. The first message of each channel holds
only the port number. The protocol has no half-close.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator

import aiohttp

from matriarch.common.connection_errors import connection_error_text
from matriarch.common.errors import Unavailable
from matriarch.kube.config import Connection
from matriarch.kube.errors import from_response
from matriarch.kube.kinds import kind_named

PROTOCOL = "v4.channel.k8s.io"
_DATA = 0
_ERROR = 1
_OPEN_TIMEOUT = 10.0  # seconds; the API server waits much longer for a lost node
_PING_INTERVAL = 20.0  # seconds; load balancers drop connections that are idle for a minute


class PortStream:
    """An open connection. Both directions wait for a slow reader, so buffers stay small."""

    def __init__(self, socket: aiohttp.ClientWebSocketResponse[bool]) -> None:
        self._socket = socket
        self._announced: set[int] = set()

    async def send(self, data: bytes) -> None:
        """Send data. If the connection has ended, the data is dropped and `receive` reports why."""
        with contextlib.suppress(aiohttp.ClientError, OSError):
            await self._socket.send_bytes(bytes([_DATA]) + data)

    async def receive(self) -> bytes:
        """Return the next data, or b"" at the end. Raise Unavailable if the node reports an error."""
        while (message := await self._socket.receive()).type == aiohttp.WSMsgType.BINARY:
            if not message.data:
                continue
            channel = message.data[0]
            data = bytes(message.data[1:])
            if channel not in self._announced:
                self._announced.add(channel)
                data = data[2:]
            if data and channel == _ERROR:
                raise Unavailable(data.decode(errors="replace"))
            if data:
                return data
        return b""


@contextlib.asynccontextmanager
async def open_port(server: Connection, namespace: str, pod: str, port: int) -> AsyncIterator[PortStream]:
    """Connect to a port of a Pod. A port on which nothing listens is reported by the first `receive`.

    Raises:
        ApiError: The Pod does not exist or has no node, or the caller lacks the permission.
        Unavailable: The API server or the node did not respond.
    """
    connector = aiohttp.TCPConnector(ssl=server.tls or False)
    async with aiohttp.ClientSession(connector=connector, timeout=aiohttp.ClientTimeout(total=None)) as session:
        socket = await _upgrade(session, server, kind_named("Pod").path(namespace, pod, "portforward"), port)
        pings = asyncio.create_task(_ping(socket))
        try:
            yield PortStream(socket)
        finally:
            pings.cancel()
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(socket.close(), 2)


async def _upgrade(
    session: aiohttp.ClientSession, server: Connection, path: str, port: int, *, fresh: bool = False
) -> aiohttp.ClientWebSocketResponse[bool]:
    try:
        headers = await server.credentials.headers(fresh=fresh)
        async with asyncio.timeout(_OPEN_TIMEOUT):
            return await session.ws_connect(
                f"{server.server}{path}?ports={port}",
                protocols=(PROTOCOL,),
                headers=headers,
                proxy=server.proxy,
                server_hostname=server.server_name,
            )
    except aiohttp.WSServerHandshakeError as error:
        if error.status == 401 and not fresh:  # the token may have expired
            return await _upgrade(session, server, path, port, fresh=True)
        raise from_response(error.status, b"the port-forward was not opened", doing=f"GET {path}") from None
    except (aiohttp.ClientError, OSError) as error:
        raise Unavailable(f"GET {path}: {connection_error_text(error)}") from error


async def _ping(socket: aiohttp.ClientWebSocketResponse[bool]) -> None:
    """Keep the connection busy. Replies are not awaited, because they queue behind data that a client has not read."""
    with contextlib.suppress(aiohttp.ClientError, OSError):
        while True:
            await asyncio.sleep(_PING_INTERVAL)
            await socket.ping()
