"""A proxy in front of a real object store that injects a fault into the n-th request, or into all from there on.

A request is either executed or not, and the client gets the true response, a false one or none. This covers the ways
in which a store or the network can fail a client. The proxy changes only responses, never data.
"""

from __future__ import annotations

import enum
import select
import socket
import socketserver
import ssl
import struct
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from dev.servers.azurite import AzuriteServer
from dev.servers.gcs import GcsServer
from dev.servers.s3 import S3Server

HELD = 30.0  # seconds that a stalled answer is held at most: longer than any client of a test waits


class Fault(enum.Enum):
    """What happens to a request. "Passed on" means that the server has executed it."""

    SLOW_DOWN = "503 SlowDown, not passed on"
    ERROR = "500, not passed on"
    LATE_ERROR = "500, passed on"
    RESET = "connection reset, not passed on"
    LOST = "passed on, and the connection closed before its answer"
    CUT = "passed on, and half of the answer: of its body, if it has one"
    CUT_HEAD = "passed on, and the first lines of the answer, which look like all of it"
    STALLED = "passed on, and no answer for longer than anybody waits"
    NOWHERE = "404 of what stands before the store and does not find it, not passed on"
    DENIED = "403, not passed on"
    ERROR_IN_200 = "200 with an error for a body, not passed on"  # CompleteMultipartUpload may answer so


TRANSIENT = tuple(f for f in Fault if f not in (Fault.DENIED, Fault.ERROR_IN_200))
"""Faults that clear by themselves. The store's client must hide a single one from its caller."""

_CODES = {
    Fault.SLOW_DOWN: ("503 Slow Down", "SlowDown"),
    Fault.ERROR: ("500 Internal Server Error", "InternalError"),
    Fault.LATE_ERROR: ("500 Internal Server Error", "InternalError"),
    Fault.DENIED: ("403 Forbidden", "AccessDenied"),
    Fault.ERROR_IN_200: ("200 OK", "InternalError"),
}


@dataclass(frozen=True, slots=True)
class Request:
    method: str
    target: str

    def __str__(self) -> str:
        return f"{self.method} {self.target}"


class FaultProxy:
    """A thread-safe fault injector. `server` has the real server's credentials and the proxy's address."""

    def __init__(self, real: S3Server | GcsServer | AzuriteServer, port: int) -> None:
        self._real = real
        self.server: Any = replace(real, port=port)
        self._lock = threading.Lock()
        self._at = 0
        self._fault = Fault.RESET
        self._persistent = False
        self._matching: Callable[[Request], bool] = lambda _: True
        self.seen: list[Request] = []
        self.faulted: list[Request] = []
        self.ended = threading.Event()

    def inject(
        self, at: int, fault: Fault, *, persistent: bool = False, matching: Callable[[Request], bool] = lambda _: True
    ) -> None:
        """Restart the count, and fail the `at`-th request that `matching` accepts. With `at` 0, no request fails.

        With `persistent`, all later matching requests fail too.
        """
        with self._lock:
            self._at = at
            self._fault = fault
            self._persistent = persistent
            self._matching = matching
            self.seen = []
            self.faulted = []

    def clear_faults(self) -> None:
        self.inject(0, Fault.RESET)

    def _fault_for(self, request: Request) -> Fault | None:
        with self._lock:
            if not self._matching(request):
                return None
            self.seen.append(request)
            number = len(self.seen)
            if self._at and (number == self._at or (self._persistent and number > self._at)):
                self.faulted.append(request)
                return self._fault
            return None

    def serve(self, client: socket.socket) -> None:
        """Serve a single request. The response closes the connection."""
        with client.makefile("rb") as incoming:
            head = [line for line in iter(incoming.readline, b"\r\n") if line]
            if not head:
                return
            length = 0
            kept_lines = head[:1]
            for line in head[1:]:
                name, _, value = line.partition(b":")
                match name.lower():
                    case b"content-length":
                        length = int(value)
                        kept_lines.append(line)
                    case b"expect":
                        client.sendall(b"HTTP/1.1 100 Continue\r\n\r\n")
                    case b"connection":
                        pass
                    case _:
                        kept_lines.append(line)
            body = incoming.read(length)
        method, target, _ = head[0].decode().split(" ")
        fault = self._fault_for(Request(method, target))
        answer = b""
        if fault in (None, Fault.LATE_ERROR, Fault.LOST, Fault.CUT, Fault.CUT_HEAD, Fault.STALLED):
            answer = self._pass_on(b"".join((*kept_lines, b"Connection: close\r\n\r\n", body)))
        match fault:
            case Fault.RESET:
                client.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            case Fault.LOST:
                pass
            case Fault.STALLED:
                end = HELD
                while end > 0 and not self.ended.is_set() and not select.select([client], [], [], 0.1)[0]:
                    end -= 0.1
            case Fault.CUT:
                begin = answer.index(b"\r\n\r\n") + 4
                client.sendall(answer[: begin + (len(answer) - begin) // 2 if len(answer) > begin else 7])
            case Fault.CUT_HEAD:
                client.sendall(answer[: answer.index(b"\r\n") + 2])
            case None:
                client.sendall(answer)
            case Fault.NOWHERE:
                text = "" if method == "HEAD" else "404 page not found\n"
                size = f"Content-Type: text/plain\r\nContent-Length: {len(text)}\r\nConnection: close"
                client.sendall(f"HTTP/1.1 404 Not Found\r\n{size}\r\n\r\n{text}".encode())
            case _:
                client.sendall(error_response(*_CODES[fault], bodiless=method == "HEAD"))

    def _pass_on(self, request: bytes) -> bytes:
        with socket.create_connection((self._real.address, self._real.port), timeout=60) as plain:
            if not self._real.tls:
                return _exchange(plain, request)
            with ssl.create_default_context(cafile=self._real.ca_file).wrap_socket(
                plain, server_hostname=self._real.address
            ) as secured:
                return _exchange(secured, request)


def _exchange(server: socket.socket, request: bytes) -> bytes:
    server.sendall(request)
    return b"".join(iter(lambda: server.recv(1 << 18), b""))


def error_response(status: str, code: str, *, bodiless: bool = False) -> bytes:
    text = f"<?xml version='1.0'?><Error><Code>{code}</Code><Message>injected by a test</Message></Error>"
    body = "" if bodiless else text
    return (
        f"HTTP/1.1 {status}\r\nContent-Type: application/xml\r\nContent-Length: {len(body)}\r\n"
        f"Connection: close\r\n\r\n{body}"
    ).encode()


@contextmanager
def in_front_of(
    real: S3Server | GcsServer | AzuriteServer, kind: type[FaultProxy] = FaultProxy, *, address: str = ""
) -> Iterator[FaultProxy]:
    """Run a proxy on a free port. If the real server uses TLS, so does the proxy, with the same certificate.

    It listens on `address`, by default the real server's.
    """
    context = None
    if real.tls:
        pki = Path(real.folder) / "pki"
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(pki / "server.crt", pki / "server.key")

    class Handler(socketserver.BaseRequestHandler):
        def handle(self) -> None:
            try:
                if context is None:
                    proxy.serve(self.request)
                else:
                    with context.wrap_socket(self.request, server_side=True) as secured:
                        proxy.serve(secured)
            except (ConnectionError, ssl.SSLError):
                pass  # the client disconnected

    class Server(socketserver.ThreadingTCPServer):
        request_queue_size = 64

    with Server((address or real.address, 0), Handler) as listening:
        proxy = kind(real, listening.server_address[1])
        thread = threading.Thread(target=listening.serve_forever, args=(0.05,))
        thread.start()
        try:
            yield proxy
        finally:
            proxy.ended.set()
            listening.shutdown()
            thread.join()
