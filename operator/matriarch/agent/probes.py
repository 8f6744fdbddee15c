"""A minimal HTTP server for the kubelet's probes.

A probe arrives every second for the life of the Pod, each on a new connection. With TCP_DEFER_ACCEPT the kernel reports
a connection only after its request has arrived, so a probe costs one wake-up and very little code.
"""

from __future__ import annotations

import asyncio
import contextlib
import socket
from collections.abc import Callable, Mapping

PORT = 7080
_MAX_REQUEST_BYTES = 4096  # maximum request size in bytes; the kubelet sends about 120

Answer = Callable[[], tuple[bool, str]]
"""A check that returns whether the probe succeeds, and a message."""


class Probes:
    """Answer `GET path` with 200 or 503, according to `answers[path]`. Raises OSError if the port is in use."""

    def __init__(self, answers: Mapping[str, Answer], port: int) -> None:
        self._answers = answers
        both = socket.has_dualstack_ipv6()
        family = socket.AF_INET6 if both else socket.AF_INET
        self._listener = socket.create_server(("", port), family=family, dualstack_ipv6=both)
        self._listener.setsockopt(socket.IPPROTO_TCP, socket.TCP_DEFER_ACCEPT, 1)
        self._listener.settimeout(0)
        asyncio.get_running_loop().add_reader(self._listener, self._serve)

    def close(self) -> None:
        asyncio.get_running_loop().remove_reader(self._listener)
        self._listener.close()

    def _serve(self) -> None:
        with contextlib.suppress(OSError):  # the client has disconnected or sent nothing
            connection, _ = self._listener.accept()
            with connection:
                connection.settimeout(0)
                connection.send(self._answer(connection.recv(_MAX_REQUEST_BYTES)))

    def _answer(self, request: bytes) -> bytes:
        method, _, rest = request.partition(b" ")
        response = self._answers.get(rest.partition(b" ")[0].decode(errors="replace")) if method == b"GET" else None
        if response is None:
            status, text = "404 Not Found", ""
        else:
            is_ok, text = response()
            status = "200 OK" if is_ok else "503 Service Unavailable"
        body = text.encode()
        head = f"HTTP/1.1 {status}\r\nContent-Type: text/plain; charset=utf-8\r\nContent-Length: {len(body)}\r\n"
        return f"{head}Connection: close\r\n\r\n".encode() + body
