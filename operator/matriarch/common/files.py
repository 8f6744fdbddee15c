"""Flush and measure files."""

import errno
import os
from pathlib import Path


def fsync(*paths: Path) -> None:
    """Flush files or directories to disk, in this order."""
    for path in paths:
        descriptor = os.open(path, os.O_RDONLY)
        try:
            os.fsync(descriptor)
        finally:
            os.close(descriptor)


def file_size(path: Path) -> int:
    """Return the size in bytes, or 0 if the file is missing or cannot be reached."""
    try:
        return path.stat().st_size
    except OSError:
        return 0


def is_disk_full(error: OSError) -> bool:
    return error.errno in (errno.ENOSPC, errno.EDQUOT)
