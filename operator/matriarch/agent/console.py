"""Non-blocking logging to stderr, for processes that must never wait.

A container's stderr is a pipe to a log file on the node's disk. If that disk hangs, the pipe fills, and a blocking
write would delay the fencing deadline. A line that does not fit into the pipe is therefore dropped and counted.
"""

from __future__ import annotations

import contextlib
import os
import select
import sys


class Console:
    """Write `name: text` lines to stderr. Each line is at most one page long and is written whole or not at all."""

    def __init__(self, name: str) -> None:
        self._prefix = f"{name}: "
        self._lost = 0
        try:
            # Open a separate file description. O_NONBLOCK on the inherited one would also affect PostgreSQL's logging.
            self._descriptor = os.open("/proc/self/fd/2", os.O_WRONLY | os.O_NONBLOCK | os.O_APPEND | os.O_CLOEXEC)
        except OSError:
            self._descriptor = 2
        self._writable = select.poll()
        self._writable.register(self._descriptor, select.POLLOUT)

    def log(self, text: str) -> None:
        line = f"{self._prefix}{text}" + (f" ({self._lost} lines were lost before this one)" if self._lost else "")
        raw = line.replace("\n", " ").encode("utf-8", "replace")[:4000] + b"\n"
        # If no separate description could be opened, polling for a page of free space is the best fallback.
        ready = bool(self._writable.poll(0))
        sent = False
        if ready:
            with contextlib.suppress(OSError):
                sent = os.write(self._descriptor, raw) == len(raw)
        self._lost = 0 if sent else self._lost + 1

    @property
    def lost(self) -> int:
        """The number of lines dropped since the last successful write."""
        return self._lost


def print_startup_error(name: str, text: str) -> None:
    """Print why a process cannot start. This write may block."""
    sys.stderr.write(f"{name}: {text}\n")
    sys.stderr.flush()
