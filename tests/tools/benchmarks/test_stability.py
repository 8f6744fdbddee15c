"""The stability benchmark's verdict, and the proxy that slows the API server."""

from __future__ import annotations

import socket
import time
from typing import Any

import pytest

from bench.stability.result import Result
from dev.kubebox.slow_api import TLS_APPLICATION_DATA, DelayingProxy


@pytest.mark.parametrize(
    ("observed", "held"),
    [
        ({}, True),
        ({"longest_commit": 60.0}, True),
        ({"new_epochs": 1}, False),
        ({"idle_session_lost": True}, False),
        ({"workload_sessions_lost": 1}, False),
        ({"lost_writes": 1}, False),
        ({"lost_writes": None}, False),
        ({"errors": ["the fault had no effect"]}, False),
        ({"allowed_epochs": 1, "new_epochs": 1, "idle_session_lost": True}, True),
        ({"allowed_epochs": 1, "idle_session_lost": True}, False),
        ({"allowed_epochs": 1, "new_epochs": 1, "lost_writes": 1}, False),
        ({"allowed_epochs": 1, "new_epochs": 2}, False),
    ],
)
def test_verdict(observed: dict[str, Any], held: bool) -> None:
    assert Result("case", **{"lost_writes": 0, **observed}).held is held


def test_the_proxy_delays_responses_after_the_handshake_and_closes_its_connections() -> None:
    with socket.create_server(("127.0.0.1", 0)) as upstream, socket.socket() as client:
        upstream.settimeout(10)
        client.settimeout(10)
        proxy = DelayingProxy(upstream.getsockname(), (0.2, 0.3))
        with proxy.listening("127.0.0.1") as port:
            client.connect(("127.0.0.1", port))
            server, _ = upstream.accept()
            server.settimeout(10)
            for request, delayed in ((b"hello", 0), (TLS_APPLICATION_DATA, 1)):
                started = time.monotonic()
                client.sendall(request)
                server.sendall(server.recv(100))
                assert client.recv(100) == request
                assert proxy.delayed["127.0.0.1"] == delayed
            assert time.monotonic() - started >= 0.2
        with server:
            assert (client.recv(100), server.recv(100)) == (b"", b"")
