"""Find out whether any process has a database file open.

SQLite's locks reveal every connection in WAL mode, also in other containers, but an idle connection in rollback-journal
mode holds no lock. Two more probes find those. The list of open files names the processes that this user can see. On
Linux, the kernel grants a write lease only on a file that is not open elsewhere, in any container. It does so
only for the file's owner, so another user cannot rule out an idle connection.
"""

from __future__ import annotations

import contextlib
import fcntl
import os
import signal
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path

from matriarch.common.errors import Refused
from matriarch.common.reasons import Reason

_LOCK_START, _LOCK_LENGTH = 0x40000000, 512  # the bytes of a database file that SQLite locks


def in_use(path: Path, user: str = "another process") -> Refused:
    return Refused(
        f"{path} is open in {user}. Stop the application and any tool that uses the database, then try again.",
        reason=Reason.DATABASE_IN_USE,
    )


def require_unused(path: Path) -> None:
    """Raise Refused (DatabaseInUse) if the file is open, also in this process."""
    with locked(path):
        pass


@contextlib.contextmanager
def locked(path: Path) -> Iterator[None]:
    """Hold SQLite's exclusive lock on an unused file, which may be damaged. Raises Refused (DatabaseInUse)."""
    # This comes first, because closing a descriptor would release the locks of this process's own connections.
    if processes := _processes_using(path):
        raise in_use(path, ", ".join(processes[:3]))
    with path.open("r+b") as file:
        try:
            fcntl.lockf(file, fcntl.LOCK_EX | fcntl.LOCK_NB, _LOCK_LENGTH, _LOCK_START)
        except (BlockingIOError, PermissionError):
            raise in_use(path) from None
        if _lease_denied(file.fileno()) and _leases_work(path.parent):
            raise in_use(path)
        yield


def may_miss_connections(path: Path) -> bool:
    """Return whether an idle connection could be open although `require_unused` has passed."""
    if path.stat().st_uid == os.geteuid():
        return False
    with path.open("rb") as file:
        return _lease_denied(file.fileno()) is None  # as for root in a container, which lacks CAP_LEASE


def require_not_replaced(path: Path) -> None:
    """Raise Refused (StaleDatabase) if another process has open a deleted file of this path. Only Linux shows that."""
    if not Path("/proc/self/fd").is_dir():
        return
    deleted = f"{path.resolve()} (deleted)"
    others = (process for process in Path("/proc").glob("[0-9]*") if process.name != str(os.getpid()))
    for process in others:
        with contextlib.suppress(OSError):  # the process ended, or belongs to another user
            if any(_target(link) == deleted for link in (process / "fd").iterdir()):
                raise Refused(
                    f"{path} was replaced while process {process.name} had it open, so its writes reach neither the "
                    f"file nor the backups. They are lost when it stops; copy them from {process}/fd first.",
                    reason=Reason.STALE_DATABASE,
                )


def _target(link: Path) -> str:
    try:
        return str(link.readlink())
    except OSError:
        return ""


def _processes_using(path: Path) -> list[str]:
    if not Path("/proc/self/fd").is_dir():
        with contextlib.suppress(OSError, subprocess.TimeoutExpired):
            listed = subprocess.run(["lsof", "-t", "--", path], capture_output=True, text=True, timeout=30, check=False)
            return [f"process {pid}" for pid in listed.stdout.split()]
        return []
    status = path.stat()
    processes = []
    for process in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):  # the process ended, or belongs to another user
            if any(_refers_to(link, path.name, status) for link in (process / "fd").iterdir()):
                processes.append(f"process {process.name} ({(process / 'comm').read_text(errors='replace').strip()})")
    return processes


def _refers_to(link: Path, name: str, status: os.stat_result) -> bool:
    try:
        # Compare the name first, because stat would hang on a file of an unreachable network file system.
        return link.readlink().name == name and os.path.samestat(link.stat(), status)
    except OSError:
        return False


def _lease_denied(descriptor: int) -> bool | None:
    """Return whether the kernel denies a write lease. None if it cannot tell, as for a file of another user."""
    if not (hasattr(fcntl, "F_SETLEASE") and hasattr(fcntl, "F_SETSIG")):
        return None
    try:
        fcntl.fcntl(descriptor, fcntl.F_SETSIG, signal.SIGURG)  # the default, SIGIO, would end this process
        fcntl.fcntl(descriptor, fcntl.F_SETLEASE, fcntl.F_WRLCK)
        fcntl.fcntl(descriptor, fcntl.F_SETLEASE, fcntl.F_UNLCK)
    except OSError as error:
        return True if isinstance(error, BlockingIOError) else None
    return False


def _leases_work(folder: Path) -> bool:
    """Some network file systems deny every lease."""
    with tempfile.TemporaryFile(dir=folder) as unused:
        return not _lease_denied(unused.fileno())
