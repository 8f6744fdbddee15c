"""Monitor the primary's PID 1 through an idle TCP connection (`agent/supervisor/presence_port.py`).

Silence proves nothing. But if the remote kernel closes the connection and then refuses two new ones, PID 1 and its
whole PID namespace are gone while the node is alive. A connect timeout counts as silence, and so does any error that
this machine may have generated itself.

    unknown ──connected──▶ connected ──FIN, RST──▶ closed ──refused twice──▶ refused
                               ▲──────────connected again─────┴───────────────┘

PID 1's sockets close just before the kernel kills its children. A primary that is still heard from after the first
refusal is therefore not gone yet, and the count of refusals starts again.
"""

from __future__ import annotations

import contextlib
import errno
import selectors
import socket
from collections.abc import Callable
from typing import Literal

from matriarch.agent.clock import MILLISECOND, SECOND
from matriarch.agent.supervisor.presence_port import PORT

State = Literal["unknown", "connected", "closed", "refused"]

_SOON = (10 * MILLISECOND, 20 * MILLISECOND)
"""Delays before the first and second connection attempt after a close, which happen at 10 and 30 ms."""
_CONNECT_TIMEOUT = 100 * MILLISECOND  # timeout of a connection attempt that must distinguish refusal from silence
_FIRST_CONNECT_TIMEOUT = SECOND
_RETRY_INTERVAL = 250 * MILLISECOND
# Reconnect this often, so that connection tracking on the path does not expire the entry.
_RENEW_INTERVAL = 600 * SECOND
_RENEW_RETRY_INTERVAL = 10 * SECOND

_REFUSALS = frozenset({errno.ECONNREFUSED, errno.EHOSTUNREACH, errno.ENETUNREACH})


class Presence:
    """`heard` returns when the watched instance was last heard from. `changed` is called on each state change."""

    def __init__(
        self,
        selector: selectors.BaseSelector,
        *,
        heard: Callable[[], int | None],
        changed: Callable[[], None],
        clock: Callable[[], int],
        port: int = PORT,
    ) -> None:
        self._selector = selector
        self._port = port
        self._heard = heard
        self._changed = changed
        self._clock = clock
        self.instance = ""
        self.state: State = "unknown"
        self.closed_at: int | None = None
        self._address = ""
        self._held: socket.socket | None = None
        self._attempt: socket.socket | None = None
        self._attempt_until = 0
        self._next = 0
        self._refusals = 0
        self._refused_at = 0

    def follow(self, instance: str, address: str) -> None:
        """Watch `instance` at `address`, or nothing if either is empty. Repeating the current values has no effect."""
        if (instance, address) == (self.instance, self._address):
            return
        self._close_held()
        self._close_attempt()
        self.instance = instance
        self._address = address
        self.closed_at = None
        self._refusals = 0
        self._next = 0
        self._set("unknown")

    def renew(self) -> None:
        """Reconnect after the primary was silent and is heard again, as the old connection may not have survived."""
        if self._held is not None and self._attempt is None:
            self._next = 0

    def due(self) -> int | None:
        """Return the time at which `tick` next has work, or None for never."""
        if not self._address:
            return None
        return self._attempt_until if self._attempt is not None else self._next

    def tick(self, now: int) -> None:
        if not self._address:
            return
        if self._attempt is not None:
            if now >= self._attempt_until:
                self._failed(now, refused=False)
        elif now >= self._next:
            self._connect(now)

    def _connect(self, now: int) -> None:
        family = socket.AF_INET6 if ":" in self._address else socket.AF_INET
        attempt = socket.socket(family, socket.SOCK_STREAM)
        attempt.settimeout(0)
        attempt.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 0)
        self._attempt = attempt
        self._attempt_until = now + (
            _CONNECT_TIMEOUT if self.state in {"closed", "refused"} else _FIRST_CONNECT_TIMEOUT
        )
        try:
            attempt.connect((self._address, self._port))
        except BlockingIOError:
            self._selector.register(attempt, selectors.EVENT_WRITE, self._attempt_finished)
        except OSError as error:
            # An immediate error comes from the local kernel. It is a refusal only if the peer is on the same node.
            self._failed(now, refused=error.errno == errno.ECONNREFUSED)
        else:
            self._connected(now)

    def _attempt_finished(self) -> None:
        attempt = self._attempt
        now = self._clock()
        if attempt is None:
            return
        code = attempt.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)
        if code:
            self._failed(now, refused=code in _REFUSALS)
        else:
            self._connected(now)

    def _connected(self, now: int) -> None:
        attempt = self._attempt
        self._attempt = None
        if attempt is None:
            return
        self._unregister(attempt)
        self._close_held()
        self._held = attempt
        self._selector.register(attempt, selectors.EVENT_READ, self._readable)
        self._refusals = 0
        self._next = now + _RENEW_INTERVAL
        self._set("connected")

    def _failed(self, now: int, *, refused: bool) -> None:
        self._close_attempt()
        if self._held is not None:
            if refused:
                # The held connection leads to a process that no longer exists, but no close was observed.
                self._close_held()
                self._next = now + _RETRY_INTERVAL
                self._set("unknown")
            else:
                self._next = now + _RENEW_RETRY_INTERVAL
            return
        self._next = now + _RETRY_INTERVAL
        if self.state != "closed":
            return
        if not refused:
            self._refusals = 0
        elif self._refusals == 0:
            self._refusals = 1
            self._refused_at = now
            self._next = now + _SOON[1]
        elif (self._heard() or 0) > self._refused_at:
            self._refusals = 1
            self._refused_at = now
        else:
            self._set("refused")

    def _readable(self) -> None:
        held = self._held
        now = self._clock()
        if held is None:
            return
        by_kernel = True
        try:
            if held.recv(64):
                by_kernel = False  # PID 1 never sends data, so this is some other process
        except (BlockingIOError, InterruptedError):
            return
        except ConnectionResetError:
            pass
        except OSError:
            by_kernel = False  # for example "no route", which this machine may have generated itself
        self._close_held()
        self._close_attempt()
        self._refusals = 0
        if by_kernel:
            self.closed_at = now
            self._next = now + _SOON[0]
            self._set("closed")
        else:
            self._next = now + _RETRY_INTERVAL
            self._set("unknown")

    def _set(self, state: State) -> None:
        if state != self.state:
            self.state = state
            self._changed()

    def _close_held(self) -> None:
        if self._held is not None:
            self._unregister(self._held)
            self._held.close()
            self._held = None

    def _close_attempt(self) -> None:
        if self._attempt is not None:
            self._unregister(self._attempt)
            self._attempt.close()
            self._attempt = None

    def _unregister(self, connection: socket.socket) -> None:
        with contextlib.suppress(KeyError):
            self._selector.unregister(connection)
