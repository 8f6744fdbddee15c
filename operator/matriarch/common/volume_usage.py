"""Measure a volume that is either a file system of its own or a directory on a shared one.

For a directory volume, as local-path and NFS provide, `statvfs` describes the whole disk. Its usage is therefore the
sum of its files, and its size is that of its PVC, which nothing enforces.
"""

from __future__ import annotations

import os
import threading
import time
from contextlib import suppress
from pathlib import Path

_ROUNDING = 1.1  # a provider may make a file system slightly larger than the PVC reports
_FIRST_SCAN_TIMEOUT = 0.5  # seconds
_PAUSE_FACTOR = 200  # scans take at most this fraction of the time,
_MAX_PAUSE = 900.0  # unless that would delay the next one by more than these seconds


class VolumeMeter:
    """Scans run in the background, at most every `interval` seconds, because they can take minutes on NFS."""

    def __init__(self, path: str | Path, interval: float = 30.0) -> None:
        self._path = str(path)
        self._interval = interval
        self._bytes: int | None = None
        self._next_scan = 0.0
        self._is_shared_mount = False
        with suppress(OSError):
            mounts = Path("/proc/self/mountinfo").read_text(errors="replace")
            self._is_shared_mount = is_shared_mount(mounts, self._path)

    def is_directory(self, total_bytes: int, claim_bytes: int) -> bool:
        """Return whether the volume is only a part of its file system. `claim_bytes` is 0 if unknown."""
        return self._is_shared_mount or 0 < claim_bytes * _ROUNDING < total_bytes

    def directory_bytes(self) -> int | None:
        """Return the result of the latest scan, or None until the first one has finished."""
        if time.monotonic() >= self._next_scan:
            self._next_scan = float("inf")
            scan = threading.Thread(target=self._scan, name="volume-scan", daemon=True)
            scan.start()
            if self._bytes is None:
                scan.join(_FIRST_SCAN_TIMEOUT)
        return self._bytes

    def usage(self, claim_bytes: int = 0) -> tuple[int, int] | None:
        """Return the used bytes and the usable size, or None if unknown.

        Their difference is never negative, and never more than an unprivileged process can really write.
        """
        try:
            disk = os.statvfs(self._path)
        except OSError:
            return None
        free = disk.f_bavail * disk.f_frsize
        if not self.is_directory(disk.f_blocks * disk.f_frsize, claim_bytes):
            used_bytes = (disk.f_blocks - disk.f_bfree) * disk.f_frsize
            return used_bytes, used_bytes + free
        if (used := self.directory_bytes()) is None:
            return None
        return used, max(used, min(claim_bytes, used + free)) if claim_bytes else used + free

    def _scan(self) -> None:
        started = time.monotonic()
        self._bytes = _allocated_bytes(self._path)
        now = time.monotonic()
        self._next_scan = now + max(self._interval, min((now - started) * _PAUSE_FACTOR, _MAX_PAUSE))


def file_system_type(folder: Path) -> str:
    """Return the type of the file system that holds `folder`, such as "xfs", or "" if it is unknown."""
    types = {}
    with suppress(OSError):
        for line in Path("/proc/self/mounts").read_text(errors="replace").splitlines():
            _, mount_point, kind, *_ = line.split(" ")
            types[Path(mount_point)] = kind
    resolved = folder.resolve()
    return next((types[path] for path in (resolved, *resolved.parents) if path in types), "")


def is_shared_mount(mountinfo: str, path: str) -> bool:
    """Return whether `path` mounts an NFS export or a subdirectory of a file system. See proc_pid_mountinfo(5)."""
    for line in reversed(mountinfo.splitlines()):
        mount, _, source = line.partition(" - ")
        root, mount_point = mount.split(" ")[3:5]
        if mount_point == path:
            return root != "/" or source.startswith("nfs")
    return False


def _allocated_bytes(folder: str) -> int:
    """Sum the files' blocks. Files may vanish meanwhile, and a major upgrade gives each of them a second link."""
    total = 0
    with suppress(OSError), os.scandir(folder) as entries:
        for entry in entries:
            with suppress(OSError):
                if not entry.is_dir(follow_symlinks=False):
                    file = entry.stat(follow_symlinks=False)
                    total += file.st_blocks * 512 // max(file.st_nlink, 1)
                elif entry.name not in (".snapshot", ".zfs"):  # where NFS servers show their snapshots
                    total += _allocated_bytes(entry.path)
    return total
