"""Start a program that ends with this process, even if this process is killed.

A small shell, the watcher, waits on a pipe that only this process holds open, and stops the program when the pipe
closes. PR_SET_PDEATHSIG would not do: macOS lacks it, a change of user clears it, it reaches no grandchild, and it
fires when the starting thread ends.
"""

from __future__ import annotations

import contextlib
import os
import signal
import subprocess
from collections.abc import Sequence
from typing import Any, AnyStr

# The first line of the input is the program's ID, or the negative ID of its group. No second line ever arrives.
_WATCHER = """
read -r target || exit
read -r _
for _ in 1 2 3 4 5; do kill -s "$1" -- "$target" || exit; sleep 1; done
kill -s KILL -- "$target"
"""


class ChildProcess(subprocess.Popen[AnyStr]):
    """A Popen that gets `stop_signal`, and five seconds later SIGKILL, if this process ends first.

    The signals go to the program's process group if it has its own.
    """

    def __init__(self, command: Sequence[str], *, stop_signal: signal.Signals = signal.SIGTERM, **options: Any) -> None:
        self._watcher = _start_watcher(stop_signal)  # first, so that the program is unwatched for only an instant
        try:
            super().__init__(command, **options)
        except BaseException:
            self._end_watcher()
            raise
        has_group = options.get("start_new_session") or options.get("process_group") == 0
        if self._watcher is not None and self._watcher.stdin is not None:
            with contextlib.suppress(BrokenPipeError):
                self._watcher.stdin.write(b"%d\n" % (-self.pid if has_group else self.pid))

    def poll(self) -> int | None:
        if (code := super().poll()) is not None:
            self._end_watcher()
        return code

    def wait(self, timeout: float | None = None) -> int:
        code = super().wait(timeout)
        self._end_watcher()
        return code

    def _end_watcher(self) -> None:
        """The program's ID may now be given to another process."""
        if self._watcher is not None:
            with self._watcher:
                self._watcher.kill()


def _start_watcher(stop_signal: signal.Signals) -> subprocess.Popen[bytes] | None:
    """Return None in an image without a shell. There, the container's end stops the program."""
    try:
        return subprocess.Popen(
            ["/bin/sh", "-c", _WATCHER, "matriarch-watcher", stop_signal.name.removeprefix("SIG")],
            bufsize=0,
            stdin=subprocess.PIPE,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            cwd="/",
            env={"PATH": os.defpath},
            start_new_session=True,  # A signal to this process's group or terminal must not reach it.
        )
    except FileNotFoundError:
        return None
