"""Reserve space that only the agent can free on a full volume: the ballast, and a small reserve for its own files.

A promise must reach the disk even when PostgreSQL has used the last block. Otherwise a replica with a full volume could
not vote.
"""

from __future__ import annotations

import contextlib
import errno
import logging
import os
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from typing import TypeVar

from matriarch.common.volume_usage import VolumeMeter, file_system_type

log = logging.getLogger(__name__)

T = TypeVar("T")

VOLUME = Path("/var/lib/matriarch")
AGENT_RESERVE_BYTES = 1 << 20  # size of the small reserve in bytes
MAX_ATTEMPTS = 3
PREALLOCATION_SEARCH = 1.0  # seconds
XFS_EXTENT_BYTES = 8 << 30  # XFS grants or refuses a request of up to this size as a whole


class Ballast:
    """The two reserve files on `volume`, outside PGDATA. All methods block on the disk."""

    def __init__(self, volume: Path = VOLUME) -> None:
        self.ballast = volume / "ballast"
        self._agent_reserve = volume / "member" / ".crumb"
        self.meter = VolumeMeter(volume, interval=60.0)
        self._is_xfs = file_system_type(volume) == "xfs"

    def measure(self) -> tuple[int, int, int]:
        """Return the volume's total bytes, its free bytes and the size of the ballast."""
        stat = os.statvfs(self.ballast.parent)
        try:
            kept = self.ballast.stat().st_size
        except FileNotFoundError:
            kept = 0
        return stat.f_blocks * stat.f_frsize, stat.f_bavail * stat.f_frsize, kept

    def is_read_only(self) -> bool:
        """Return whether the volume is read-only, as the kernel makes it after disk errors.

        This attempts a write, because not every kernel reports the state in the file system's flags.
        """
        probe = self._agent_reserve.with_name(".probe")
        try:
            probe.touch()
            probe.unlink()
        except OSError as e:
            return e.errno == errno.EROFS
        return False

    def make(self, size: int) -> None:
        """Allocate a ballast of `size` bytes. On failure, remove the file and raise OSError."""
        try:
            _fill(self.ballast, size)
        except OSError:
            self.ballast.unlink(missing_ok=True)
            raise

    def release(self) -> None:
        """Delete the ballast to free its space."""
        self.ballast.unlink(missing_ok=True)

    def reclaim_preallocation(self) -> None:
        """Make XFS free the space that it has set aside behind growing files. Call it only on a nearly full volume.

        XFS reports that space as used, and frees it after five minutes or when a request does not fit. Other file
        systems would fill up with a part of such a request.
        """
        if not self._is_xfs:
            return
        with contextlib.suppress(OSError), tempfile.TemporaryFile(dir=self.ballast.parent) as file:
            os.posix_fallocate(file.fileno(), 0, XFS_EXTENT_BYTES)

    def preallocated_bytes(self) -> int:
        """Return the space that XFS has set aside behind tables and indexes, or as much as is found in a second."""
        if not self._is_xfs:
            return 0
        deadline = time.monotonic() + PREALLOCATION_SEARCH
        total = 0
        # Unlike pathlib, os.walk skips directories that vanish.
        for folder, _, names in os.walk(self.ballast.parent / "pgdata" / "base"):
            for name in names:
                if time.monotonic() > deadline:
                    return total
                with contextlib.suppress(FileNotFoundError):
                    stat = Path(folder, name).stat()
                    whole_megabytes = max(0, stat.st_blocks * 512 - stat.st_size) >> 20  # ignores partly used blocks
                    total += whole_megabytes << 20
        return total

    def allocate_agent_reserve(self) -> None:
        """Allocate the small reserve for the agent's own files, if there is enough free space."""
        try:
            _fill(self._agent_reserve, AGENT_RESERVE_BYTES)
        except OSError as e:
            self._agent_reserve.unlink(missing_ok=True)
            log.debug("cannot reserve space for the agent's own files: %s", e)

    def retry_if_full(self, write: Callable[[], T]) -> T:
        """Call `write`. If the volume is full, free the small reserve and retry. Raises the last attempt's error."""
        for left in reversed(range(MAX_ATTEMPTS)):
            try:
                return write()
            except OSError as e:
                if e.errno not in (errno.ENOSPC, errno.EDQUOT) or not left:
                    raise
                self._agent_reserve.unlink(missing_ok=True)
                time.sleep(0.005)  # PostgreSQL may have taken the space first, but it frees what it cannot use
        raise AssertionError


def _fill(path: Path, size: int) -> None:
    descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_CLOEXEC, 0o600)
    try:
        if os.fstat(descriptor).st_size != size:
            os.ftruncate(descriptor, 0)
            os.posix_fallocate(descriptor, 0, size)
            os.fsync(descriptor)
    finally:
        os.close(descriptor)
