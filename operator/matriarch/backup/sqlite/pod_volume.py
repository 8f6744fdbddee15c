"""Create the database on a cluster's volume, and share it between the cluster's Pod, its Jobs and the application.

The application may run with any UID and fsGroup, so the directory and the file are writable for all. SQLite gives its
-wal and -shm files the mode of the database. Access is controlled by who can mount the volume.
"""

from __future__ import annotations

import contextlib
import fcntl
import os
import shutil
import time
from collections.abc import Iterator
from pathlib import Path

from matriarch.common.cancellation import StopFlag
from matriarch.common.errors import Unavailable
from matriarch.common.reasons import Reason
from matriarch.sql.sqlite.database import open_for_writing, translate_errors

LOCK_TIMEOUT = 600.0  # seconds to wait for a restore, a scan or an integrity check
_POLL_SECONDS = 0.05


def create_database(path: Path) -> None:
    """Create an empty database and its directory in one step. An existing directory is left alone, even if empty."""
    if path.parent.exists():
        return
    staged = path.parent.with_suffix(".new") / path.name
    with translate_errors(path):
        shutil.rmtree(staged.parent, ignore_errors=True)
        staged.parent.mkdir()
        staged.touch()
        share(staged)
        staged.parent.rename(path.parent)
        with _opened(path.parent.parent) as volume:
            os.fsync(volume)


def share(path: Path) -> None:
    """Make a database that is not in use writable for the application, and switch it to WAL mode."""
    with translate_errors(path):
        for entry, mode in ((path.parent, 0o777), (path, 0o666)):
            if entry.stat().st_uid == os.geteuid():
                entry.chmod(mode)
    with open_for_writing(path) as connection:
        connection.execute("PRAGMA journal_mode = WAL").fetchall()


@contextlib.contextmanager
def maintenance_lock(path: Path, stop: StopFlag, timeout: float, *, shared: bool = False) -> Iterator[None]:
    """Keep a restore apart from Matriarch's own readers, because it refuses a file that is open.

    Readers may hold the lock `shared`. Raises Unavailable if it is not free within `timeout` seconds.
    """
    deadline = time.monotonic() + timeout
    with _opened(path.parent) as directory:
        while True:
            try:
                fcntl.flock(directory, (fcntl.LOCK_SH if shared else fcntl.LOCK_EX) | fcntl.LOCK_NB)
                break
            except BlockingIOError:
                if time.monotonic() >= deadline:
                    message = f"{path} is still being checked or restored after {timeout:g} s."
                    raise Unavailable(message, reason=Reason.DATABASE_IN_USE) from None
                stop.sleep(_POLL_SECONDS)
        yield


@contextlib.contextmanager
def undisturbed(path: Path, stop: StopFlag, timeout: float = LOCK_TIMEOUT, *, shared: bool = False) -> Iterator[None]:
    """Hold the maintenance lock where that is possible: the directory may be missing, unreadable or on NFS."""
    with contextlib.ExitStack() as lock:
        with contextlib.suppress(OSError):
            lock.enter_context(maintenance_lock(path.resolve(), stop, timeout, shared=shared))
        yield


@contextlib.contextmanager
def _opened(directory: Path) -> Iterator[int]:
    descriptor = os.open(directory, os.O_RDONLY)
    try:
        yield descriptor
    finally:
        os.close(descriptor)
