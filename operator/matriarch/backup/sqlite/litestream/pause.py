"""Stop Litestream while another process replaces the database file.

Litestream keeps the database open, and it notices a replaced file only when it starts. The restore runs in another
Pod, so the two agree through file locks on the shared volume. The kernel releases the locks of a process that is
killed, so shipping always resumes.

Litestream's own state beside the database must stay. From it, Litestream continues the numbering in the store and
ships the new file in full, so that the recovery targets before the restore remain available.
"""

from __future__ import annotations

import fcntl
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import IO

from matriarch.common.errors import Unavailable
from matriarch.common.reasons import Reason

PAUSE_TIMEOUT = 60.0  # seconds; Litestream first ships what is pending


@contextmanager
def shipping_paused(database: Path, timeout: float = PAUSE_TIMEOUT) -> Iterator[None]:
    """Keep Litestream stopped during the block. Raises Unavailable if it has not stopped after `timeout` seconds."""
    deadline = time.monotonic() + timeout
    with _open_lock(database, "pause") as pause, _open_lock(database, "running") as running:
        for lock in (pause, running):
            while not _try_lock(lock, fcntl.LOCK_EX):
                if time.monotonic() > deadline:
                    raise Unavailable(
                        f"Litestream did not release {database} within {timeout:.0f} seconds; check the log of the "
                        "litestream container.",
                        reason=Reason.TARGET_UNAVAILABLE,
                    )
                time.sleep(0.05)
        yield


def is_pause_requested(database: Path) -> bool:
    with _open_lock(database, "pause") as pause:
        return not _try_lock(pause, fcntl.LOCK_SH)


@contextmanager
def permission_to_ship(database: Path) -> Iterator[int | None]:
    """Yield the descriptor of the lock that Litestream must hold, or None if it may not run now."""
    with _open_lock(database, "running") as running:
        granted = not is_pause_requested(database) and _try_lock(running, fcntl.LOCK_EX)
        yield running.fileno() if granted else None


def _open_lock(database: Path, purpose: str) -> IO[bytes]:
    return database.with_name(f".{database.name}-litestream.{purpose}").open("a+b")


def _try_lock(file: IO[bytes], mode: int) -> bool:
    try:
        fcntl.flock(file, mode | fcntl.LOCK_NB)
    except BlockingIOError:
        return False
    return True
