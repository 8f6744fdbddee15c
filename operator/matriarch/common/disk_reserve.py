"""The free space that Matriarch leaves on a disk for other programs.

A local store, a backup's temporary files and the scratch data of a drill often share their disk with the database.
"""

from __future__ import annotations

import shutil
from dataclasses import dataclass
from pathlib import Path

_MAX_BYTES = 1 << 30
_SMALL_DISK_BYTES = 32 << 20  # two WAL segments


def reserve_bytes(total_bytes: int) -> int:
    """Return 5 % of a disk, up to 1 GiB. A small disk keeps up to 10 %, so that PostgreSQL can begin a WAL segment."""
    usual = min(total_bytes // 20, _MAX_BYTES)
    on_small_disk = min(total_bytes // 10, _SMALL_DISK_BYTES)
    return max(usual, on_small_disk)


@dataclass(frozen=True, slots=True)
class DiskSpace:
    free: int
    reserve: int

    def fits(self, needed: int) -> bool:
        """Return whether the reserve is still free after `needed` more bytes."""
        return self.free - needed >= self.reserve


def disk_space(folder: Path) -> DiskSpace | None:
    """Return None if the file system reports no size, as some network file systems do. Raises OSError."""
    usage = shutil.disk_usage(folder)
    if not usage.total:
        return None
    return DiskSpace(free=usage.free, reserve=reserve_bytes(usage.total))
