"""One statement in a session of its own, whose answer nobody waits for: it is read in the asker's next turn.

What is asked twice a second for ever must not wake the agent four times each. So all is said at once: who we are, the
statement, goodbye. The server does one after the other and hangs up, and the kernel keeps its answer. That works over
the local socket alone, where the server asks the kernel who we are (`postgres/config/hba.py`) and us nothing. The
layout is in PostgreSQL's manual, "Message Formats".
"""

from __future__ import annotations

import contextlib
import re
import socket
import struct
from collections.abc import Iterator, Mapping
from pathlib import Path

_PROTOCOL = 196608  # 3.0
_GOODBYE = b"X\0\0\0\x04"
_NO_IDS = b"C54000"
_ANSWERS = {b"C53300", _NO_IDS}
"""Errors (a field with their SQLSTATE) that another primary would answer with as well: too_many_connections, and
program_limit_exceeded, which is the end of the transaction IDs (manual, 24.1.5): VACUUM cures it, if it may go on."""

_NO_FORK = re.compile(rb"E[^\0]")
"""The postmaster's own word, in the protocol of before 3.0, where a text comes at once and no length: it could start no
process for this connection, since there are too many or too little memory. Those who are connected go on."""


class BackgroundQuery:
    """Begins at once, and never blocks. `words`: user, database and settings of the session.

    Raises OSError when nobody listens at `path`.
    """

    def __init__(self, path: Path, words: Mapping[str, str], statement: str) -> None:
        hello = struct.pack("!i", _PROTOCOL) + b"".join(f"{k}\0{v}\0".encode() for k, v in words.items()) + b"\0"
        self._heard = bytearray()
        self.out_of_ids = False  # PostgreSQL has no transaction IDs left: it answers, and writes nothing
        self._socket = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        try:
            self._socket.settimeout(0)
            self._socket.connect(str(path))
            with contextlib.suppress(BrokenPipeError, ConnectionResetError):  # it hung up already, and said why
                self._socket.sendall(_sized(hello) + b"Q" + _sized(statement.encode() + b"\0") + _GOODBYE)
        except OSError:
            self._socket.close()
            raise

    def outcome(self) -> bool | None:
        """Whether the statement was done, which for a commit means that it is on the disk; None while nothing is known.

        A server that is full of connections or processes, or out of transaction IDs, answers, and so counts as one that
        did it.
        """
        over = False
        with contextlib.suppress(BlockingIOError):
            try:
                while more := self._socket.recv(4096):
                    self._heard += more
                over = True
            except ConnectionError:
                over = True
        if _NO_FORK.match(self._heard):
            return True
        for kind, content in _messages(bytes(self._heard)):
            if kind == b"C":
                return True
            if kind == b"E":
                said = content.split(b"\0")
                self.out_of_ids = _NO_IDS in said
                return not _ANSWERS.isdisjoint(said)
        return False if over else None

    def close(self) -> None:
        """Let go of it, whatever becomes of the statement."""
        self._socket.close()


def _sized(content: bytes) -> bytes:
    """With its length in front, which counts itself."""
    return struct.pack("!i", len(content) + 4) + content


def _messages(heard: bytes) -> Iterator[tuple[bytes, bytes]]:
    """Kind and content of each that is whole."""
    at = 0
    while at + 5 <= len(heard):
        end = at + 1 + int.from_bytes(heard[at + 1 : at + 5], "big")
        if end > len(heard) or end < at + 5:
            return
        yield heard[at : at + 1], heard[at + 5 : end]
        at = end
