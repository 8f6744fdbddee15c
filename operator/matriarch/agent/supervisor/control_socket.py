"""The non-blocking socket on which the supervisor and the heartbeat process serve the agent.

Each message is one JSON object. The supervisor answers a request `{"id", "op", …}` with `{"id", "ok", …}`, and its
events have no `id`. Only processes of the same user may connect. A connection that is not being read is closed when its
bounded outbox is full. The agent then reconnects and asks for the state.
"""

from __future__ import annotations

import contextlib
import json
import os
import selectors
import socket
import struct
from collections import deque
from collections.abc import Callable
from typing import Any

from matriarch.agent.console import Console

MAX_MESSAGE = 65536  # bytes; must fit PostgreSQL's argv and environment
MAX_CONNECTIONS = 8
MAX_OUTBOX = 64  # messages

_CREDENTIALS = struct.Struct("iII")  # struct ucred: pid, uid, gid


class Connection:
    """One client connection. `pid` is the process that opened it."""

    def __init__(self, control: ControlSocket, connection: socket.socket, pid: int) -> None:
        self.pid = pid
        self._control = control
        self._socket = connection
        self._outbox: deque[bytes] = deque()
        self._mask = selectors.EVENT_READ
        self.open = True

    def send(self, message: dict[str, Any]) -> None:
        if not self.open:
            return
        if len(self._outbox) >= MAX_OUTBOX:
            self._control.close(self, "the peer does not read its messages")
            return
        self._outbox.append(json.dumps(message).encode())
        self._flush()

    @property
    def idle(self) -> bool:
        """Whether every message so far has been passed to the kernel."""
        return self.open and not self._outbox

    def shrink_send_buffer(self) -> None:
        """Shrink the send buffer, so that the kernel queues few messages for a stalled reader."""
        self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 16384)

    def ready(self) -> None:
        """Handle a selector event: flush the outbox and serve one message."""
        if self._outbox:
            self._flush()
        if not self.open:
            return
        try:
            raw, _, flags, _ = self._socket.recvmsg(MAX_MESSAGE)
        except (BlockingIOError, InterruptedError):
            return
        except OSError as error:
            self._control.close(self, str(error))
            return
        if not raw:
            self._control.close(self, "")
            return
        try:
            message = json.loads(raw)
            if flags & socket.MSG_TRUNC or not isinstance(message, dict):
                raise ValueError("not a single JSON object")
        except ValueError as error:
            self._control.close(self, f"invalid message: {error}")
            return
        try:
            self._control.serve(self, message)
        except Exception as error:  # noqa: BLE001 - no request may crash PID 1
            self._control.close(self, f"the request failed: {error!r}")

    def _flush(self) -> None:
        try:
            while self._outbox:
                self._socket.send(self._outbox[0], socket.MSG_DONTWAIT | socket.MSG_NOSIGNAL)
                self._outbox.popleft()
        except (BlockingIOError, InterruptedError):
            pass
        except OSError as error:
            self._control.close(self, str(error))
            return
        mask = selectors.EVENT_READ | (selectors.EVENT_WRITE if self._outbox else 0)
        if mask != self._mask:
            self._mask = mask
            self._control.selector.modify(self._socket, mask, self.ready)

    def shut(self) -> None:
        """Close the socket. Only `ControlSocket.close` may call this."""
        self.open = False
        with contextlib.suppress(KeyError, ValueError):
            self._control.selector.unregister(self._socket)
        self._socket.close()


class ControlSocket:
    """Listen at `path`. `greet` is called for each new connection, and `serve` for each message."""

    def __init__(
        self,
        selector: selectors.BaseSelector,
        console: Console,
        path: str,
        *,
        greet: Callable[[Connection], None],
        serve: Callable[[Connection, dict[str, Any]], None],
    ) -> None:
        self.selector = selector
        self.serve = serve
        self._console = console
        self._greet = greet
        self._connections: list[Connection] = []
        self._listener = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        self._listener.settimeout(0)
        with contextlib.suppress(FileNotFoundError):
            os.unlink(path)  # noqa: PTH108 - PID 1 avoids importing pathlib
        self._listener.bind(path)
        self._listener.listen(MAX_CONNECTIONS)
        selector.register(self._listener, selectors.EVENT_READ, self._accept)

    def broadcast(self, event: dict[str, Any]) -> None:
        for connection in list(self._connections):
            connection.send(event)

    def close(self, connection: Connection, reason: str) -> None:
        if connection.open:
            connection.shut()
            self._connections.remove(connection)
            if reason:
                self._console.log(f"connection of process {connection.pid} closed: {reason}")

    def _accept(self) -> None:
        try:
            accepted, _ = self._listener.accept()
        except OSError:
            return
        accepted.settimeout(0)
        raw = accepted.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _CREDENTIALS.size)
        pid, uid, _ = _CREDENTIALS.unpack(raw)
        if uid != os.getuid():
            self._console.log(f"rejected process {pid} of user {uid}: only user {os.getuid()} may connect")
            accepted.close()
            return
        if len(self._connections) >= MAX_CONNECTIONS:
            self.close(self._connections[0], f"more than {MAX_CONNECTIONS} connections")
        connection = Connection(self, accepted, pid)
        self._connections.append(connection)
        self.selector.register(accepted, selectors.EVENT_READ, connection.ready)
        self._greet(connection)
