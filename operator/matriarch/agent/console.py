"""Non-blocking logging to stderr, for processes that must never wait.

A container's stderr is a pipe to a log file on the node's disk. If that disk hangs, the pipe fills, and a blocking
write would delay the fencing deadline. A line that does not fit into the pipe is therefore dropped and counted.
"""

from __future__ import annotations

import contextlib
import os
import select
import sys
import time

from matriarch.common.log_lines import format_line

_MAX_LINE_BYTES = 4000


class Console:
    """Write JSON lines to stderr. Each line is at most one page long and is written whole or not at all."""

    def __init__(self, name: str, *, wait_milliseconds: int = 0) -> None:
        self._name = name
        self._wait_milliseconds = wait_milliseconds
        self._lost = 0
        try:
            # Open a separate file description. O_NONBLOCK on the inherited one would also affect PostgreSQL's logging.
            self._descriptor = os.open("/proc/self/fd/2", os.O_WRONLY | os.O_NONBLOCK | os.O_APPEND | os.O_CLOEXEC)
        except OSError:
            self._descriptor = 2
        self._writable = select.poll()
        self._writable.register(self._descriptor, select.POLLOUT)

    def log(self, text: str, level: str = "warning", *, logger: str = "", trace: str = "") -> None:
        now = time.time()
        if self._lost:
            notice = f"{self._lost} log lines were lost, because the container's output was full"
            if not self._write(format_line(now, "warning", "matriarch.logs", notice), 0):
                self._lost += 1
                return
        line = format_line(now, level, logger or self._name, text, trace, max_bytes=_MAX_LINE_BYTES)
        self._lost = 0 if self._write(line, self._wait_milliseconds) else 1

    def _write(self, line: str, wait_milliseconds: int) -> bool:
        raw = f"{line}\n".encode()
        # If no separate description could be opened, polling for a page of free space is the best fallback.
        if self._writable.poll(wait_milliseconds):
            with contextlib.suppress(OSError):
                return os.write(self._descriptor, raw) == len(raw)
        return False

    @property
    def lost(self) -> int:
        """The number of lines dropped since the last successful write."""
        return self._lost


def print_startup_error(name: str, text: str) -> None:
    """Print why a process cannot start. This write may block."""
    sys.stderr.write(format_line(time.time(), "error", name, text) + "\n")
    sys.stderr.flush()
