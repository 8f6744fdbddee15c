"""Write the files of a physical restore. pg_control has a temporary name until all other files are on disk.

The kernel is asked to start writing each file back while the next ones are downloaded. Otherwise the disk would idle
until the final sync. This only affects speed and only works on Linux; durability comes from the fsync at the end.
"""

from __future__ import annotations

import ctypes
import os
from pathlib import Path
from typing import Any

from matriarch.backup.postgresql.basebackup.exclude import CONTROL
from matriarch.backup.postgresql.basebackup.file_map import File
from matriarch.backup.postgresql.recovery.merge import Span

_START_WRITEBACK = 2  # SYNC_FILE_RANGE_WRITE: start writeback without waiting for it.


def _find() -> Any:
    try:
        call = ctypes.CDLL(None).sync_file_range
    except (AttributeError, OSError):
        return None
    call.argtypes = [ctypes.c_int, ctypes.c_int64, ctypes.c_int64, ctypes.c_uint]
    return call


_call = _find()


def begin(fd: int) -> None:
    """Start writeback of the file's dirty pages. Never raises."""
    if _call is not None:
        _call(fd, 0, 0, _START_WRITEBACK)


UNFINISHED = ".restoring"  # Suffix of pg_control until all other files are on disk.


def name(file: File) -> str:
    """Return the file's path relative to the data directory while the restore is in progress."""
    return file.path + (UNFINISHED if file.path == CONTROL else "")


def create(root: Path, file: File) -> None:
    os.close(_open(root, file))


class Writer:
    """A writer that puts one piece into its place in a file."""

    def __init__(self, root: Path, file: File, where: list[Span]) -> None:
        self.fd = _open(root, file)
        self._where = where
        self._next = 0

    def write(self, data: memoryview, position: int) -> None:
        """Write the needed parts of `data`, which starts at `position` in the piece. Calls must be in piece order."""
        end = position + len(data)
        while self._next < len(self._where):
            span = self._where[self._next]
            begin = max(span.at, position)
            stop = min(span.at + span.size, end)
            if begin < stop:
                self._put(data[begin - position : stop - position], span.offset + begin - span.at)
            if span.at + span.size > end:
                return
            self._next += 1

    def _put(self, data: memoryview, offset: int) -> None:
        while data:
            count = os.pwrite(self.fd, data, offset)
            data = data[count:]
            offset = offset + count

    def close(self, *, good: bool = True) -> None:
        """Close the file. If `good` is False, skip writeback, because the data will be written again."""
        if good:
            begin(self.fd)
        os.close(self.fd)


def _open(root: Path, file: File) -> int:
    return os.open(root / name(file), os.O_RDWR | os.O_CREAT | os.O_CLOEXEC | os.O_NOFOLLOW, file.mode | 0o600)
