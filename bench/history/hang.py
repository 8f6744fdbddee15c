"""A disk that hangs: its file system takes no write until it is thawed, as if the device did not answer.

Who writes meanwhile can't even be killed. The end is certain: a process of its own thaws the volume when this one could
not, and keeps it mounted until then, for nobody thaws what is mounted no more.
"""

from __future__ import annotations

import os
import signal
import subprocess
from collections.abc import Callable
from pathlib import Path

from dev.host import DevError, run, succeeds

LIMIT = 60  # seconds; longer than any fault holds


def hang(volume: Path | None, limit: float = LIMIT) -> Callable[[], None]:
    """Freeze the volume for at most `limit` seconds, and return the function that thaws it."""
    if volume is None or not volume.is_mount():
        raise DevError("the volume is not on this machine")
    guard = subprocess.Popen(["sh", "-c", f"sleep {limit}; fsfreeze --unfreeze ."], cwd=volume, start_new_session=True)

    def end() -> None:
        thaw(volume)
        os.killpg(guard.pid, signal.SIGKILL)
        guard.wait()

    try:
        run("fsfreeze", "--freeze", volume, timeout=10)
    except DevError:
        end()
        raise
    return end


def thaw(volume: Path) -> None:
    """Also one that does not hang."""
    succeeds("fsfreeze", "--unfreeze", volume)
