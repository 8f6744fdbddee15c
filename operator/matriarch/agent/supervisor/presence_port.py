"""A TCP port on which PID 1 accepts connections and only holds them open.

When PID 1 exits, the kernel closes these connections and destroys the whole PID namespace. Peers thereby learn within
milliseconds that a Pod is dead while its node is alive. The port is therefore opened once and stays open for the life
of the process.
"""

from __future__ import annotations

import contextlib
import selectors
import socket
import struct
from collections import deque

from matriarch.agent.console import Console

PORT = 7432
MAX_CONNECTIONS = 64
MAX_PER_ADDRESS = 4  # a peer holds one connection, and a second while it replaces the first

_RESET_ON_CLOSE = struct.pack("ii", 1, 0)


class PresencePort:
    """Listen on all addresses of `family`. Raises OSError if the port is in use."""

    def __init__(self, selector: selectors.BaseSelector, console: Console, family: int, port: int = PORT) -> None:
        self._selector = selector
        self._console = console
        self._held: dict[str, deque[socket.socket]] = {}
        self._count = 0
        self._listener = socket.socket(family, socket.SOCK_STREAM)
        self._listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        self._listener.settimeout(0)
        self._listener.bind(("", port))  # all addresses, because the kubelet probes this port too
        self._listener.listen(MAX_CONNECTIONS)
        selector.register(self._listener, selectors.EVENT_READ, self._accept)

    def _accept(self) -> None:
        for _ in range(8):  # a flood of connections must not stall the loop
            try:
                connection, address = self._listener.accept()
            except OSError:
                return
            self._hold(connection, str(address[0]))

    def _hold(self, connection: socket.socket, address: str) -> None:
        connection.settimeout(0)
        connections = self._held.setdefault(address, deque())
        if len(connections) >= MAX_PER_ADDRESS:
            self._close(connections[0], address)  # a peer whose node vanished never closed its connections
        elif self._count >= MAX_CONNECTIONS:
            self._console.log(
                f"presence port: the limit of {MAX_CONNECTIONS} connections is reached; rejected one from {address}"
            )
            connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _RESET_ON_CLOSE)
            connection.close()
            if not connections:
                del self._held[address]
            return
        self._held.setdefault(address, connections).append(connection)
        self._count += 1
        self._selector.register(connection, selectors.EVENT_READ, lambda: self._readable(connection, address))

    def _readable(self, connection: socket.socket, address: str) -> None:
        """Close a connection whose peer has closed it or has sent data, which no valid peer does."""
        with contextlib.suppress(BlockingIOError, InterruptedError):
            with contextlib.suppress(ConnectionError, TimeoutError):
                connection.recv(64)
            self._close(connection, address)

    def _close(self, connection: socket.socket, address: str) -> None:
        self._selector.unregister(connection)
        connection.close()
        self._count -= 1
        connections = self._held[address]
        connections.remove(connection)
        if not connections:
            del self._held[address]
