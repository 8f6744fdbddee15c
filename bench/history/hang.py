"""Simulate a hung disk by freezing its file system, which blocks all writes until it is thawed.

A blocked writer cannot even be killed, so a watchdog process thaws the volume if this process fails to. The watchdog
also keeps the volume mounted, because an unmounted file system cannot be thawed.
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
    """Thaw the volume. Does nothing if it is not frozen."""
    succeeds("fsfreeze", "--unfreeze", volume)
