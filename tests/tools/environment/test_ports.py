"""A test's port stays reserved, even while its server restarts."""

from __future__ import annotations

import socket
import subprocess
import sys

import pytest

from dev.host import DevError
from dev.machine import ports

ADDRESS = "127.0.0.1"


def test_server_can_listen_repeatedly_on_a_reserved_port() -> None:
    port = ports.free_port(ADDRESS)
    for _ in range(2):
        # With SO_REUSEADDR, as Go's and asyncio's servers.
        with socket.create_server((ADDRESS, port)) as server, socket.create_connection((ADDRESS, port)):
            server.accept()[0].close()


def test_reserved_port_is_not_allocated_again(monkeypatch: pytest.MonkeyPatch) -> None:
    port = ports.free_port(ADDRESS)
    script = f"""
from dev.machine import ports
ports.RANGE = ({port}, {port + 1})
ports.free_port("{ADDRESS}")
"""
    result = subprocess.run([sys.executable, "-c", script], check=False, capture_output=True, text=True, timeout=60)
    assert "is free" in result.stderr
    monkeypatch.setattr(ports, "RANGE", (port, port + 1))
    with pytest.raises(DevError, match="is free"):
        ports.free_port(ADDRESS)
