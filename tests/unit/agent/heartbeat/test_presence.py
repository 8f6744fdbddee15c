"""Presence detection on real sockets distinguishes a closed and refused connection from silence."""

from __future__ import annotations

import selectors
import socket
import struct
import time
from collections.abc import Callable, Iterator

import pytest

from matriarch.agent.clock import MILLISECOND, SECOND, boottime
from matriarch.agent.console import Console
from matriarch.agent.heartbeat.presence import Presence
from matriarch.agent.supervisor.presence_port import MAX_CONNECTIONS, MAX_PER_ADDRESS, PresencePort
from matriarch.agent.supervisor.selector_loop import poll_once

ADDRESS = "127.0.0.1"
LINGER_ZERO_SECONDS = struct.pack("ii", 1, 0)  # a `struct linger` that makes close() send a TCP reset


class Watch:
    """A Presence with its loop, and a listener that the test opens and closes."""

    def __init__(self) -> None:
        self.selector = selectors.DefaultSelector()
        self.heard: int | None = None  # when the last heartbeat arrived
        self.states: list[str] = []  # every state that the Presence has reported
        self.listener = socket.create_server((ADDRESS, 0))
        self.port = self.listener.getsockname()[1]
        self.accepted: list[socket.socket] = []
        self.presence = Presence(
            self.selector,
            heard=lambda: self.heard,
            changed=lambda: self.states.append(self.presence.state),
            clock=boottime,
            port=self.port,
        )
        self.presence.follow("orders-1", ADDRESS)

    def until(self, condition: Callable[[], object], seconds: float = 5) -> None:
        end = time.monotonic() + seconds
        while not condition():
            assert time.monotonic() < end, self.states
            self.spin()

    def spin(self) -> None:
        """Run the loop once, waiting for at most 5 ms."""
        self.presence.tick(boottime())
        due = self.presence.due()
        limit = boottime() + 5 * MILLISECOND
        poll_once(self.selector, limit if due is None else min(due, limit))

    def spin_for(self, seconds: float) -> None:
        deadline = time.monotonic() + seconds
        while time.monotonic() < deadline:
            self.spin()

    def accept(self) -> socket.socket:
        self.listener.settimeout(5)
        accepted, _ = self.listener.accept()
        self.accepted.append(accepted)
        return accepted

    def connected(self) -> socket.socket:
        """Wait until the Presence has connected, and return the listener's end of the connection."""
        self.until(lambda: self.presence.state == "connected")
        return self.accept()

    def listen_again(self) -> None:
        self.listener = socket.create_server((ADDRESS, self.port))

    def close(self) -> None:
        self.presence.follow("", "")
        for end in (self.listener, *self.accepted):
            end.close()
        self.selector.close()


@pytest.fixture
def watch() -> Iterator[Watch]:
    created = Watch()
    yield created
    created.close()


def reset(connection: socket.socket) -> None:
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, LINGER_ZERO_SECONDS)
    connection.close()


@pytest.mark.parametrize("end", [socket.socket.close, reset])
def test_close_followed_by_two_refusals_means_refused(watch: Watch, end: Callable[[socket.socket], None]) -> None:
    connection = watch.connected()
    watch.listener.close()
    before = boottime()
    end(connection)
    watch.until(lambda: watch.presence.state == "refused")
    assert watch.states == ["connected", "closed", "refused"]
    assert watch.presence.closed_at is not None
    assert boottime() - watch.presence.closed_at >= 30 * MILLISECOND
    assert before <= watch.presence.closed_at

    # A new PID 1 starts in the same Pod.
    watch.listen_again()
    watch.until(lambda: watch.presence.state == "connected")
    assert watch.presence.closed_at is not None


def test_successful_reconnect_means_connected(watch: Watch) -> None:
    watch.connected().close()
    watch.until(lambda: watch.states == ["connected", "closed", "connected"])


def test_refusals_do_not_count_while_heartbeats_arrive(watch: Watch) -> None:
    connection = watch.connected()
    watch.listener.close()
    watch.heard = boottime() + 100 * MILLISECOND  # heartbeats continue for a while
    connection.close()
    watch.until(lambda: watch.presence.state == "closed")
    end = time.monotonic() + 0.08
    while time.monotonic() < end:
        watch.spin()
        assert watch.presence.state == "closed"
    watch.until(lambda: watch.presence.state == "refused")


def test_refusal_without_earlier_connection_is_inconclusive(watch: Watch) -> None:
    watch.connected()
    watch.presence.follow("orders-2", "127.0.0.2")  # nothing listens on this address
    watch.spin_for(0.7)
    assert watch.presence.state == "unknown"


def test_silence_is_not_a_refusal(watch: Watch) -> None:
    connection = watch.connected()
    watch.listener.close()

    # With a full backlog, the kernel drops new connection attempts.
    full = socket.socket()
    full.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    full.bind((ADDRESS, watch.port))
    full.listen(0)
    fillers = []
    for _ in range(3):
        filler = socket.socket()
        filler.setblocking(False)
        filler.connect_ex((ADDRESS, watch.port))
        fillers.append(filler)
    time.sleep(0.05)

    connection.close()
    watch.spin_for(0.6)
    assert watch.presence.state == "closed"
    for sock in (full, *fillers):
        sock.close()


def test_peer_that_sends_data_is_not_pid_1(watch: Watch) -> None:
    watch.connected().sendall(b"HTTP/1.1 400 Bad Request")
    watch.until(lambda: "unknown" in watch.states)
    assert watch.presence.closed_at is None


def test_new_primary_resets_presence(watch: Watch) -> None:
    watch.connected().close()
    watch.until(lambda: watch.presence.state == "closed")
    watch.presence.follow("orders-2", ADDRESS)
    assert watch.presence.state == "unknown"
    assert watch.presence.closed_at is None
    watch.connected()
    watch.presence.follow("", "")
    assert watch.presence.due() is None


def test_renew_replaces_connection_and_detects_stale_one(watch: Watch) -> None:
    first = watch.connected()
    watch.presence.renew()
    watch.until(lambda: (watch.presence.due() or 0) > boottime() + SECOND)  # no connection attempt is pending
    second = watch.accept()
    first.settimeout(5)
    assert first.recv(1) == b""  # replaced by the new connection
    assert watch.states == ["connected"]

    watch.listener.close()
    watch.presence.renew()
    watch.until(lambda: watch.presence.state == "unknown")  # refused, but no close was seen
    second.close()


@pytest.fixture
def port() -> Iterator[tuple[selectors.BaseSelector, int]]:
    """A listening PresencePort, as its selector and its port number."""
    selector = selectors.DefaultSelector()
    with socket.create_server((ADDRESS, 0)) as free:
        number = free.getsockname()[1]
    created = PresencePort(selector, Console("test"), socket.AF_INET, number)
    yield selector, number
    for key in list(selector.get_map().values()):
        assert isinstance(key.fileobj, socket.socket)
        key.fileobj.close()
    selector.close()
    del created


def connect(selector: selectors.BaseSelector, number: int, source: str) -> socket.socket:
    connection = socket.create_connection((ADDRESS, number), source_address=(source, 0))
    poll_once(selector, boottime() + 50 * MILLISECOND)
    connection.settimeout(0.2)
    return connection


def is_held(connection: socket.socket) -> bool:
    """Return whether the other end keeps the connection open."""
    try:
        return connection.recv(1) != b""
    except TimeoutError:
        return True
    except ConnectionError:
        return False


def test_port_limits_connections_and_keeps_newest_of_each_peer(port: tuple[selectors.BaseSelector, int]) -> None:
    selector, number = port

    # A peer that exceeds its own limit loses its oldest connection.
    same_peer = [connect(selector, number, "127.0.0.7") for _ in range(MAX_PER_ADDRESS + 1)]
    assert [is_held(c) for c in same_peer] == [False] + [True] * MAX_PER_ADDRESS

    # At the overall limit, new peers are turned away.
    others = [connect(selector, number, f"127.0.1.{n}") for n in range(1, MAX_CONNECTIONS)]
    held = len(selector.get_map()) - 1  # without the listener
    assert held == MAX_CONNECTIONS
    assert is_held(same_peer[-1])
    assert not is_held(others[-1])

    for connection in (*same_peer, *others):
        connection.close()
    for _ in range(MAX_CONNECTIONS):
        poll_once(selector, boottime())
    assert len(selector.get_map()) == 1  # only the listener remains


def test_port_disconnects_client_that_sends_data(port: tuple[selectors.BaseSelector, int]) -> None:
    selector, number = port
    connection = connect(selector, number, "127.0.0.7")
    connection.sendall(b"GET / HTTP/1.1\r\n\r\n")
    poll_once(selector, boottime() + 50 * MILLISECOND)
    assert not is_held(connection)
    connection.close()
