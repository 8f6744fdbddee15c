"""Start, list and kill processes from PID 1, and decide when to restart the agent and the heartbeat process.

Nothing here blocks. A child is forked without waiting, because posix_spawn and vfork would block the caller until the
program is read from disk. Listing reads /proc/PID/stat, which unlike cmdline takes no lock that a hung process could
hold.
"""

from __future__ import annotations

import contextlib
import os
import signal
from collections.abc import Collection, Mapping, Sequence

from matriarch.agent.clock import MILLISECOND, SECOND

CANNOT_EXECUTE = 127
"""Exit status of a child whose program could not be executed, as in a shell."""

_START_LIMIT = 30 * SECOND  # time allowed for the first keep-alive, as Python may load from a slow disk
_BUSY_LIMIT = 120 * SECOND  # a busy process that is silent for this long is in an endless loop
_STATE_FIELD = 0  # in the result of `_stat`
_SESSION_FIELD = 3


def spawn(argv: Sequence[str], env: Mapping[str, str], *, nice: int = 0, inherit: Sequence[int] = ()) -> int:
    """Fork and execute `argv[0]` in a new session, and return the child's PID.

    The program is looked up on the PATH in `env`. stdin is /dev/null, and stdout and stderr are inherited. Of the other
    descriptors, only those in `inherit` stay open.
    """
    pid = os.fork()
    if pid:
        return pid
    try:
        os.setsid()
        if nice:
            os.nice(nice)
        null = os.open(os.devnull, os.O_RDONLY)
        os.dup2(null, 0)
        for descriptor in inherit:
            os.set_inheritable(descriptor, True)  # noqa: FBT003 - positional only
        for number in (signal.SIGPIPE, signal.SIGXFSZ):  # Python ignores these, and exec would keep them ignored
            signal.signal(number, signal.SIG_DFL)
        signal.pthread_sigmask(signal.SIG_SETMASK, ())
        os.execvpe(argv[0], list(argv), dict(env))  # noqa: S606 - deliberately without a shell
    except BaseException as error:  # noqa: BLE001 - nothing may unwind into the parent's code
        with contextlib.suppress(OSError):
            os.write(2, f"{argv[0]} cannot be started: {error}\n".encode())
    os._exit(CANNOT_EXECUTE)


def living(*, session: int | None = None) -> list[int]:
    """Return the PIDs of all running processes in this PID namespace, or only in `session`. Zombies are excluded."""
    stats = ((int(name), _stat(int(name))) for name in os.listdir("/proc") if name.isdigit())  # noqa: PTH208 - hot path
    pids = []
    for pid, fields in stats:
        is_running = len(fields) > _SESSION_FIELD and fields[_STATE_FIELD] not in {b"Z", b"X"}
        if is_running and (session is None or int(fields[_SESSION_FIELD]) == session):
            pids.append(pid)
    return pids


def is_busy(pid: int) -> bool:
    """Return whether the process is running, or is waiting for a CPU or a disk."""
    return _stat(pid)[:1] in ([b"R"], [b"D"])


def _stat(pid: int) -> list[bytes]:
    """Return the fields "state ppid pgrp session …" of a process, or none if it has exited."""
    try:
        descriptor = os.open(f"/proc/{pid}/stat", os.O_RDONLY | os.O_CLOEXEC)
        try:
            raw = os.read(descriptor, 1024)
        finally:
            os.close(descriptor)
    except OSError:
        return []
    return raw[raw.rfind(b")") + 2 :].split()  # the preceding name may contain spaces and parentheses


def kill(pids: Collection[int], number: signal.Signals = signal.SIGKILL) -> None:
    """Send a signal to each process, ignoring those that have already exited."""
    for pid in pids:
        with contextlib.suppress(ProcessLookupError, PermissionError):
            os.kill(pid, number)


def reap() -> tuple[list[tuple[int, int]], bool]:
    """Reap all exited children. Return (PID, exit code or negated signal) for each, and whether any child remains."""
    ended: list[tuple[int, int]] = []
    while True:
        try:
            pid, status = os.waitpid(-1, os.WNOHANG)
        except ChildProcessError:
            return ended, False
        if pid == 0:
            return ended, True
        ended.append((pid, os.waitstatus_to_exitcode(status)))


class ManagedProcess:
    """The agent or the heartbeat process. It is restarted when it exits or sends no keep-alive for `silence` ns."""

    def __init__(self, name: str, *, longest_pause: int, silence: int) -> None:
        self.name = name
        self.pid: int | None = None
        self.start_at = 0
        self.kill_at = 0
        self._pause = 0
        self._longest = longest_pause
        self._silence = silence
        self._started = self._heard = 0

    def started(self, pid: int, now: int) -> None:
        self.pid = pid
        self._started = now
        self._heard = now
        self.kill_at = now + max(self._silence, _START_LIMIT)

    def record_keep_alive(self, now: int) -> None:
        self._heard = now
        self.kill_at = now + self._silence

    def require_keep_alive_by(self, by: int) -> None:
        """Require a keep-alive by the time `by`, unless the process has only just started."""
        if by - self._started > _START_LIMIT:
            self.kill_at = min(self.kill_at, by)

    def hangs(self, now: int, *, busy: bool = False) -> bool:
        """Return whether the process has missed its keep-alive. The result is True once per period of silence.

        A `busy` process gets more time, because its replacement would wait for the same CPU or disk.
        """
        if self.pid is None or now < self.kill_at:
            return False
        if busy and now < self._heard + _BUSY_LIMIT:
            self.kill_at = now + self._silence
            return False
        self.kill_at = now + max(self._silence, _START_LIMIT)
        return True

    def ended(self, now: int) -> None:
        """Schedule a restart: at once the first time, and with exponential back-off if the process keeps exiting."""
        self.pid = None
        if now - self._started > 10 * SECOND:
            self._pause = 0
        self.start_at = now + self._pause
        self._pause = min(max(self._pause * 2, 50 * MILLISECOND), self._longest)

    def reset(self) -> None:
        self.pid = None
        self.start_at = 0
        self._pause = 0
