"""A TLS connection to one agent that stays open between health checks, and can only request the agent's status.

A controller may hold thousands of them. It uses the socket directly, because an asyncio transport reserves 256 KiB for
each TLS connection, and aiohttp needs four times the CPU for a request (docs/decisions/health-checks.md).
"""

from __future__ import annotations

import asyncio
import re
import socket
import ssl
import time
from collections.abc import Callable
from typing import TypeVar

T = TypeVar("T")

_REQUEST = b"GET /v1/status HTTP/1.1\r\nHost: agent\r\n\r\n"
_CONTENT_LENGTH = re.compile(rb"\r\ncontent-length: *(\d{1,9})\r\n", re.IGNORECASE)
_TLS_RECORD_BYTES = 16 << 10  # bytes; the largest TLS record


class AgentConnection:
    """The caller sets the timeouts, and must close the connection after any error or cancellation."""

    def __init__(self, address: tuple[str, int], host: str, context: ssl.SSLContext) -> None:
        self.address = address
        self.context = context
        self.used_at = time.monotonic()
        self._host = host
        self._received = bytearray()
        self._socket = socket.socket(socket.AF_INET6 if ":" in address[0] else socket.AF_INET)

    async def connect(self) -> None:
        """Connect, and verify that the agent's certificate is for `host`. Raises OSError."""
        self._socket.settimeout(0)
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        await asyncio.get_running_loop().sock_connect(self._socket, self.address)
        self._socket = self.context.wrap_socket(self._socket, server_hostname=self._host, do_handshake_on_connect=False)
        await self._when_ready(self._socket.do_handshake)

    def request_status(self) -> None:
        """Send the request. It is small and the only one in flight, so this never has to wait. Raises OSError."""
        self.used_at = time.monotonic()
        self._socket.send(_REQUEST)

    async def response(self, max_bytes: int) -> bytes:
        """Wait for the body of a successful response. Raises OSError, or ValueError for any other response."""
        return await self._when_ready(lambda: self.response_nowait(max_bytes))

    def response_nowait(self, max_bytes: int) -> bytes:
        """Like `response`, but raise SSLWantReadError if more has to arrive. A later call continues from there."""
        received = self._received
        while (end := received.find(b"\r\n\r\n")) < 0:
            if len(received) > _TLS_RECORD_BYTES:
                raise ValueError("the response's header is too long")
            received += self._receive()
        length = _CONTENT_LENGTH.search(received, 0, end + 2)
        if not received.startswith(b"HTTP/1.1 200 ") or length is None or (size := int(length[1])) > max_bytes:
            raise ValueError("the response is an error, or has no acceptable length")
        while len(received) < end + 4 + size:
            received += self._receive()
        self._received = bytearray()
        return bytes(received[end + 4 :])

    def close(self) -> None:
        self._socket.close()

    def _receive(self) -> bytes:
        if data := self._socket.recv(_TLS_RECORD_BYTES):
            return data
        raise ConnectionResetError("the agent closed the connection")

    async def _when_ready(self, operation: Callable[[], T]) -> T:
        """Repeat a non-blocking TLS operation until the socket lets it finish."""
        loop = asyncio.get_running_loop()
        descriptor = self._socket.fileno()
        while True:
            try:
                return operation()
            except ssl.SSLWantReadError:
                add = loop.add_reader
                remove = loop.remove_reader
            except ssl.SSLWantWriteError:
                add = loop.add_writer
                remove = loop.remove_writer
            ready = asyncio.Event()
            add(descriptor, ready.set)
            try:
                await ready.wait()
            finally:
                remove(descriptor)
