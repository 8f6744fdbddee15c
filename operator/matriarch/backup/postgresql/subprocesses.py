"""Run PostgreSQL client tools such as pg_dump and psql as subprocesses.

Waits on a pipe check the stop flag, and a subprocess that prints nothing for STALL_TIMEOUT seconds is terminated. A Job
therefore exits by itself when it is cancelled or its server has vanished. Writes to a subprocess have no time limit:
psql reads no input while the server runs a statement, and an index build may take hours. psql detects a vanished server
through its own TCP keepalives.
"""

from __future__ import annotations

import array
import contextlib
import fcntl
import os
import re
import select
import signal
import subprocess
import sys
import termios
import threading
import time
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import IO

from matriarch.backup.postgresql.installed_tools import find_tool, tool_error
from matriarch.common.cancellation import StopFlag
from matriarch.common.child_process import ChildProcess
from matriarch.common.errors import Unavailable
from matriarch.common.reasons import Reason

_MAX_ERROR_LENGTH = 600  # characters
STALL_TIMEOUT = 900.0  # Seconds without output after which a subprocess counts as stalled.
_PIPE_BYTES = 1 << 20
_MIN_READ_BYTES = 128 << 10  # Bytes. An eighth of the pipe, so that the writer does not block while the reader waits.
_READ_DELAY = 0.0005  # seconds
_MAX_READ_DELAYS = 8
_QUOTES = re.compile(r"DETAIL:|CONTEXT:|psql:\S+ (WARNING|NOTICE|INFO):")
"""Error fields and notices that may quote row data. A value in them can span several lines."""


class Subprocess:
    """A running client tool. The last 50 lines of its stderr are kept, except lines that may quote row data."""

    def __init__(
        self,
        arguments: Sequence[str],
        environment: Mapping[str, str],
        *,
        stdin: bool = False,
        stdout: bool = False,
        files: Sequence[int] = (),
        group: bool = False,
        major: int | None = None,
        on_line: Callable[[str], None] = lambda _: None,
    ) -> None:
        """Start the tool.

        `files` are extra file descriptors to pass to it. Set `group` if it starts processes that must be killed with
        it. `major` is the preferred version of the tool.
        """
        self.tool = arguments[0]
        self._group = group
        try:
            self._process: ChildProcess[bytes] = ChildProcess(
                [find_tool(self.tool, major), *arguments[1:]],
                env=dict(environment),
                stdin=subprocess.PIPE if stdin else subprocess.DEVNULL,
                stdout=subprocess.PIPE if stdout else subprocess.DEVNULL,
                stderr=subprocess.PIPE,
                bufsize=0,
                pass_fds=files,
                process_group=0 if group else None,
            )
        except OSError as error:
            raise tool_error(f"Cannot start {self.tool} ({error.strerror}).", self.tool, major) from None
        self._lines: deque[str] = deque(maxlen=50)
        self._on_line = on_line
        assert self._process.stderr is not None
        self._reader = threading.Thread(target=self._read_errors, args=(self._process.stderr,), daemon=True)
        self._reader.start()
        if self._process.stdin is not None:
            os.set_blocking(self._process.stdin.fileno(), False)
        for pipe in (self._process.stdin, self._process.stdout):
            if pipe is not None and hasattr(fcntl, "F_SETPIPE_SZ"):
                with contextlib.suppress(OSError):  # This fails at the user's pipe memory limit. 64 KiB also works.
                    fcntl.fcntl(pipe.fileno(), fcntl.F_SETPIPE_SZ, _PIPE_BYTES)

    def copy_out(
        self, write: Callable[[memoryview], None], check_abort: Callable[[], None], *, may_be_silent: bool = False
    ) -> None:
        """Pass the tool's stdout to `write` in chunks, until end of file.

        `check_abort` is called before each chunk, and twice a second while there is no output. It can raise to
        abort the copy. `may_be_silent` disables STALL_TIMEOUT.
        """
        assert self._process.stdout is not None
        fd = self._process.stdout.fileno()
        buffer = bytearray(_PIPE_BYTES)
        view = memoryview(buffer)
        while True:
            self._wait(fd, check_abort, select.POLLIN, limit=None if may_be_silent else STALL_TIMEOUT)
            _gather(fd)
            count = os.readv(fd, [buffer])
            if count == 0:
                return
            write(view[:count])

    def output(self, stop: StopFlag, *, limit: int = sys.maxsize, may_be_silent: bool = True) -> tuple[int, bytes]:
        """Run the tool to its end. Return its exit code and up to `limit` bytes of stdout. Any error kills it."""
        captured = bytearray()
        try:
            self.copy_out(
                lambda text: captured.extend(text[: limit - len(captured)]), stop.check, may_be_silent=may_be_silent
            )
            return self.wait(stop), bytes(captured)
        finally:
            self.kill()

    def feed(self, data: bytes | memoryview, stop: StopFlag) -> bool:
        """Write all of `data` to stdin. Return False if the tool has stopped reading, which means that it failed."""
        assert self._process.stdin is not None
        fd = self._process.stdin.fileno()
        view = memoryview(data)
        while view:
            try:
                view = view[os.write(fd, view) :]
            except BlockingIOError:
                self._wait(fd, stop.check, select.POLLOUT, limit=None)
            except BrokenPipeError:
                return False
        return True

    def end_input(self) -> None:
        assert self._process.stdin is not None
        with contextlib.suppress(BrokenPipeError):
            self._process.stdin.close()

    def wait(self, stop: StopFlag) -> int:
        """Wait until the tool has exited and its stderr has been read. Return the exit code."""
        while True:
            try:
                code = self._process.wait(timeout=0.5)
            except subprocess.TimeoutExpired:
                stop.check()
                continue
            self._reader.join(timeout=10)
            return code

    @property
    def running(self) -> bool:
        return self._process.poll() is None

    @property
    def failed(self) -> bool:
        """Return whether the tool has exited with a non-zero code."""
        return self._process.poll() not in (None, 0)

    def kill(self) -> None:
        """Kill the tool if it is still running, wait for it to exit, and close its pipes. Never raises."""
        if self._process.poll() is None:
            if self._group:
                os.killpg(self._process.pid, signal.SIGKILL)
            self._process.kill()
        self._process.wait()
        self._reader.join(timeout=10)
        for pipe in (self._process.stdin, self._process.stdout, self._process.stderr):
            if pipe is not None:
                with contextlib.suppress(OSError):
                    pipe.close()

    @property
    def error_message(self) -> str:
        """Return the tool's error message: the first error lines on stderr, or else the last line."""
        lines = list(self._lines)
        errors = [line for line in lines if re.search(r"\b(error|fatal|ERROR|FATAL|PANIC)\b", line)]
        return " ".join(errors[:3] or lines[-1:])[:_MAX_ERROR_LENGTH] or "no output"

    def _wait(self, fd: int, check_abort: Callable[[], None], event: int, *, limit: float | None) -> None:
        started = time.monotonic()
        poll = select.poll()
        poll.register(fd, event)
        while not poll.poll(500):
            check_abort()
            if limit is not None and time.monotonic() - started > limit:
                raise Unavailable(
                    f"{self.tool} made no progress for {limit:.0f} s; check the server and its locks.",
                    reason=Reason.SOURCE_CHANGED,
                )
        check_abort()

    def _read_errors(self, pipe: IO[bytes]) -> None:
        quoted = False
        with contextlib.suppress(OSError, ValueError):  # kill() may close the pipe during a read.
            for raw in iter(pipe.readline, b""):
                line = raw.decode(errors="replace").rstrip()
                if line:
                    quoted = _QUOTES.match(line) is not None or (quoted and not line.startswith((self.tool, "HINT:")))
                    if not quoted:
                        self._lines.append(line)
                    self._on_line(line)


def _gather(fd: int) -> None:
    """Wait briefly for more data to accumulate in the pipe before it is read.

    pg_dump writes 4 KiB at a time. A reader that woke for every write would take the CPU from it 60,000 times per GB.
    """
    waiting = array.array("i", [0])
    before = 0
    for _ in range(_MAX_READ_DELAYS):
        fcntl.ioctl(fd, termios.FIONREAD, waiting)
        # If nothing was added, the output has ended or the pipe is full. The pipe may hold only 64 KiB.
        if waiting[0] == before or waiting[0] >= _MIN_READ_BYTES:
            return
        before = waiting[0]
        time.sleep(_READ_DELAY)


def data_major(pgdata: Path) -> int | None:
    """Return the major version of a data directory, or None if PG_VERSION is missing or damaged."""
    try:
        return int((pgdata / "PG_VERSION").read_text())
    except (OSError, ValueError):
        return None
