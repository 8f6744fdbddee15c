"""Repeat one statement in its own session without waiting for the results, which the caller polls later.

A query that runs twice a second should not wake the agent for each response, so the kernel buffers it. The startup
message and the first query are sent at once. This works only over the Unix socket, where peer authentication needs no
exchange with the client (`postgres/config/hba.py`). See "Message Formats" in the PostgreSQL manual for the wire format.
"""

from __future__ import annotations

import contextlib
import re
import socket
import struct
from collections.abc import Iterator, Mapping
from pathlib import Path

_PROTOCOL_VERSION = 196608  # protocol version 3.0
_TERMINATE_MESSAGE = b"X\0\0\0\x04"
_NO_IDS = b"C54000"
_ANSWERS = {b"C53300", _NO_IDS}
"""SQLSTATE fields of errors that a failover would not fix: too_many_connections, and program_limit_exceeded. The latter
means that transaction IDs are exhausted (PostgreSQL manual, 24.1.5), which VACUUM fixes if it is left to run.
"""

_NO_FORK = re.compile(rb"E[^\0]")
"""Matches the error that the postmaster sends when it cannot fork, for lack of processes or memory. It uses the format
from before protocol 3.0, where the text follows without a length. Existing sessions are not affected.
"""


class BackgroundQuery:
    """A query that starts immediately and never blocks.

    `parameters` are the startup parameters: user, database and session settings. The constructor raises OSError if no
    server is listening at `path`.
    """

    def __init__(self, path: Path, parameters: Mapping[str, str], statement: str) -> None:
        startup = (
            struct.pack("!i", _PROTOCOL_VERSION)
            + b"".join(f"{k}\0{v}\0".encode() for k, v in parameters.items())
            + b"\0"
        )
        self._query = b"Q" + _with_length(statement.encode() + b"\0")
        self._response = bytearray()
        self.pid: int | None = None  # the backend, once the login has succeeded
        self.out_of_ids = False  # set if the server responds but cannot write, for lack of transaction IDs
        self._socket = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        try:
            self._socket.settimeout(0)
            self._socket.connect(str(path))
            # The server may already have sent an error and disconnected.
            with contextlib.suppress(BrokenPipeError, ConnectionResetError):
                self._socket.sendall(_with_length(startup) + self._query)
        except OSError:
            self._socket.close()
            raise

    def outcome(self) -> bool | None:
        """Return whether the statement succeeded, or None if there is no result yet. A result is returned once.

        For a commit, success means that it is on disk. A server that is out of connections, processes or transaction
        IDs is still responsive, so those errors count as success.
        """
        closed = False
        with contextlib.suppress(BlockingIOError):
            try:
                while more := self._socket.recv(4096):
                    self._response += more
                closed = True
            except ConnectionError:
                closed = True
        if _NO_FORK.match(self._response):
            return True
        for kind, content in _messages(bytes(self._response)):
            del self._response[: 5 + len(content)]
            if kind == b"K":
                self.pid = int.from_bytes(content[:4], "big")
            if kind == b"C":
                self.out_of_ids = False
                return True
            if kind == b"E":
                error_fields = content.split(b"\0")
                self.out_of_ids = _NO_IDS in error_fields
                return not _ANSWERS.isdisjoint(error_fields)
        return False if closed else None

    def repeat(self) -> None:
        """Run the statement again. If the session has ended, the next outcome is a failure."""
        with contextlib.suppress(OSError):
            self._socket.sendall(self._query)

    def close(self) -> None:
        """Close the socket, whether or not the statement has finished."""
        with contextlib.suppress(OSError):
            self._socket.sendall(_TERMINATE_MESSAGE)
        self._socket.close()


def _with_length(content: bytes) -> bytes:
    """Prefix `content` with a length field that includes its own four bytes."""
    return struct.pack("!i", len(content) + 4) + content


def _messages(response: bytes) -> Iterator[tuple[bytes, bytes]]:
    """Yield the type and the body of each complete message."""
    at = 0
    while at + 5 <= len(response):
        end = at + 1 + int.from_bytes(response[at + 1 : at + 5], "big")
        if end > len(response) or end < at + 5:
            return
        yield response[at : at + 1], response[at + 5 : end]
        at = end
