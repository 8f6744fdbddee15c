"""A loopback proxy that silently drops start-up parameters, as the proxies of hosted databases do."""

from __future__ import annotations

import contextlib
import socket
import socketserver
import struct
import threading
from collections.abc import Iterator

_ALWAYS = {b"user", b"database", b"application_name", b"replication"}
FORWARDED = {"neon": _ALWAYS | {b"options"}, "no_options": _ALWAYS}
_ENCRYPTION_REQUESTS = (80877103, 80877104)


@contextlib.contextmanager
def filtering_proxy(server_port: int, mode: str) -> Iterator[int]:
    """Yield the proxy's port."""

    def handle(client: socket.socket, *_: object) -> None:
        with contextlib.suppress(OSError, struct.error), socket.create_connection(("127.0.0.1", server_port)) as server:
            server.sendall(_read_startup(client, FORWARDED[mode]))
            requests = threading.Thread(target=_forward, args=(client, server), daemon=True)
            requests.start()
            _forward(server, client)
            requests.join(10)

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), handle) as proxy:
        proxy.daemon_threads = True
        threading.Thread(target=proxy.serve_forever, daemon=True).start()
        try:
            yield proxy.server_address[1]
        finally:
            proxy.shutdown()


def _read_startup(client: socket.socket, forwarded: set[bytes]) -> bytes:
    length, code = struct.unpack("!II", client.recv(8, socket.MSG_WAITALL))
    if code in _ENCRYPTION_REQUESTS:
        client.sendall(b"N")
        return _read_startup(client, forwarded)
    body = client.recv(length - 8, socket.MSG_WAITALL)
    if code >> 16 == 3:  # not a cancel request
        words = body.split(b"\0")
        pairs = [pair for pair in zip(words[::2], words[1::2], strict=True) if pair[0] in forwarded]
        body = b"".join(b"%s\0%s\0" % pair for pair in (*pairs, (b"client_encoding", b"UTF8"))) + b"\0"
    return struct.pack("!II", len(body) + 8, code) + body


def _forward(sender: socket.socket, receiver: socket.socket) -> None:
    with contextlib.suppress(OSError):
        receiver.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        while data := sender.recv(1 << 16):
            receiver.sendall(data)
    with contextlib.suppress(OSError):
        receiver.shutdown(socket.SHUT_WR)
