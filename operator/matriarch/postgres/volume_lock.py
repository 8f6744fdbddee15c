"""An exclusive lock on the data volume.

Two Pods on one node can mount the volume at the same time, and postmaster.pid does not protect across PID namespaces.

This is an open file description (OFD) lock, which belongs to the descriptor and not to the process. Closing another
descriptor for the same file does not release it, and it is always released when PID 1 exits. The descriptor stays open
between `drop` and `take`, so taking the lock again needs no disk access.
"""

from __future__ import annotations

import fcntl
import os
import struct


class VolumeLock:
    """Opens or creates `path` without locking it. The constructor raises OSError if the volume is not mounted."""

    def __init__(self, path: str) -> None:
        self._descriptor = os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)

    def take(self) -> bool:
        """Try to take the lock without blocking, and return whether it is now held. Safe to call while holding it."""
        try:
            self._set(fcntl.F_WRLCK)
        except BlockingIOError:
            return False
        return True

    def drop(self) -> None:
        self._set(fcntl.F_UNLCK)

    def _set(self, kind: int) -> None:
        # struct flock {short type, whence; off_t start, len; pid_t pid}, for the whole file. The pid must be 0.
        request = struct.pack("hhqqi4x", kind, os.SEEK_SET, 0, 0, 0)
        fcntl.fcntl(self._descriptor, fcntl.F_OFD_SETLK, request)
