"""Non-blocking queries, against a server with scripted responses."""

from __future__ import annotations

import socket
from contextlib import closing
from pathlib import Path

import pytest

from matriarch.agent.postgres.background_query import BackgroundQuery

LOGIN = b"R\0\0\0\x08\0\0\0\0" + b"Z\0\0\0\x05I"
DONE = b"C\0\0\0\rSELECT 1\0"
PARAMETERS = {"user": "postgres", "synchronous_commit": "local"}


def error(state: str) -> bytes:
    fields = f"SFATAL\0C{state}\0Mno\0\0".encode()
    return b"E" + (len(fields) + 4).to_bytes(4, "big") + fields


@pytest.mark.parametrize(
    ("response", "hangs_up", "outcome"),
    [
        (b"", False, None),
        (LOGIN, False, None),
        (LOGIN + DONE[:-1], False, None),
        (LOGIN + DONE, False, True),
        (LOGIN + DONE, True, True),
        (LOGIN, True, False),
        (b"", True, False),
        (error("53300"), True, True),  # too many connections: the server responds, so it is not hung
        (LOGIN + error("54000"), True, True),  # out of transaction IDs, as its successor would be
        (b"Ecould not fork new process for connection: Resource temporarily unavailable\n\0", True, True),
        (error("57P03"), True, False),
        (LOGIN + error("53100"), False, False),
    ],
)
def test_outcome(tmp_path: Path, response: bytes, hangs_up: bool, outcome: bool | None) -> None:
    path = tmp_path / "s"
    with socket.socket(socket.AF_UNIX) as server:
        server.bind(str(path))
        server.listen()
        with closing(BackgroundQuery(path, PARAMETERS, "SELECT 1")) as attempt:
            assert attempt.outcome() is None
            session, _ = server.accept()
            assert session.recv(4096) == (
                b"\0\0\0\x30\0\x03\0\0user\0postgres\0synchronous_commit\0local\0\0" + b"Q\0\0\0\rSELECT 1\0"
            )
            session.sendall(response)
            if hangs_up:
                session.close()
            assert attempt.outcome() is outcome
            assert attempt.out_of_ids == (b"C54000" in response)
            session.close()


def test_error_sent_before_startup_packet_is_read(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A postmaster that cannot fork replies without waiting for the client's request."""
    path = tmp_path / "s"
    with socket.socket(socket.AF_UNIX) as server:
        server.bind(str(path))
        server.listen()

        class Slow(socket.socket):
            def connect(self, address: object) -> None:
                super().connect(address)  # type: ignore[arg-type]  # passed through
                session, _ = server.accept()
                session.sendall(b"Ecould not fork new process for connection: Resource temporarily unavailable\n\0")
                session.close()

        monkeypatch.setattr(socket, "socket", Slow)
        with closing(BackgroundQuery(path, PARAMETERS, "SELECT 1")) as attempt:
            assert attempt.outcome() is True


def test_missing_socket_raises(tmp_path: Path) -> None:
    with pytest.raises(OSError, match="No such file"):
        BackgroundQuery(tmp_path / "s", PARAMETERS, "SELECT 1")
