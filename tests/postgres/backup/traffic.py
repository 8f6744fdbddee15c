"""Count the statements and round trips of any client, with a proxy in front of a server's Unix socket."""

from __future__ import annotations

import contextlib
import select
import socket
import socketserver
import threading
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

_SOCKET = ".s.PGSQL.5432"
_HEADER = 5  # bytes of a message's type and length
_COMMAND_COMPLETE = ord("C")
_IDLE_TIMEOUT = 3600  # seconds


@dataclass
class Traffic:
    folder: Path
    statements: int = 0  # that completed
    round_trips: int = 0  # times that the server began to respond, in all sessions

    def url(self, database: str, user: str = "postgres") -> str:
        return f"postgresql://{user}@/{database}?host={self.folder}"


def _take_completions(received: bytearray) -> int:
    """Remove the server's whole messages from the buffer, and return how many of them end a statement."""
    count = 0
    while len(received) >= _HEADER and len(received) > (length := int.from_bytes(received[1:_HEADER])):
        count += received[0] == _COMMAND_COMPLETE
        del received[: length + 1]
    return count


def _relay(client: socket.socket, server: socket.socket, traffic: Traffic, lock: threading.Lock) -> None:
    received = bytearray()
    is_waiting = False
    while ready := select.select([client, server], [], [], _IDLE_TIMEOUT)[0]:
        data = ready[0].recv(1 << 16)
        if not data:
            return
        if ready[0] is client:
            is_waiting = True
            server.sendall(data)
            continue
        received += data
        with lock:
            traffic.round_trips += is_waiting
            traffic.statements += _take_completions(received)
        is_waiting = False
        client.sendall(data)


@contextlib.contextmanager
def count_traffic(socket_folder: Path) -> Iterator[Traffic]:
    traffic = Traffic(socket_folder / "counted")
    traffic.folder.mkdir(exist_ok=True)
    path = traffic.folder / _SOCKET
    lock = threading.Lock()

    class Handler(socketserver.BaseRequestHandler):
        def handle(self) -> None:
            with socket.socket(socket.AF_UNIX) as server, contextlib.suppress(ConnectionError):
                server.connect(str(socket_folder / _SOCKET))
                _relay(self.request, server, traffic, lock)

    with socketserver.ThreadingUnixStreamServer(str(path), Handler) as proxy:
        proxy.daemon_threads = True
        threading.Thread(target=proxy.serve_forever, args=(0.05,), daemon=True).start()
        try:
            yield traffic
        finally:
            proxy.shutdown()
            path.unlink()
