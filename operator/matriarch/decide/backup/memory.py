"""Choose the default memory limit of Jobs that hold the file map of a physical backup. Pure.

These are limits and not requests, so a generous value reserves nothing on the node.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from matriarch.decide.objects import status_of

_BYTES_PER_FILE = 4096  # A backup needs about 1.7 KiB. The rest is for its parent's map, and for growth.
_FILES_PER_TABLE = 10  # with its TOAST table, indexes and forks
_VOLUME_PER_ENTRY = 16 << 20  # A large file has an entry for each of its pieces.
_BACKUP_MEBIBYTES = 320  # mostly the buffers of two workers for data and one for WAL
_RESTORE_MEBIBYTES = 768  # includes PostgreSQL
_MAX_DOUBLINGS = 4


def backup_memory(backups: Sequence[Mapping[str, Any]], volume_bytes: int) -> str:
    """Return the limit of the next physical backup, given the cluster's Backups, oldest first.

    A backup that is killed reports no count, so each such failure since the last success doubles the limit.
    """
    files = 0
    kills = 0
    for backup in backups:
        status = status_of(backup)
        if counted := (status.get("physical") or {}).get("files"):
            files = counted
            kills = 0
        elif backup["spec"].get("method") != "physical":
            files = max(files, (status.get("tables") or 0) * _FILES_PER_TABLE)
        elif (status.get("error") or {}).get("reason") == "OutOfMemory":
            kills += 1
    mebibytes = _BACKUP_MEBIBYTES + _map_mebibytes(files + volume_bytes // _VOLUME_PER_ENTRY)
    return f"{mebibytes * 2 ** min(kills, _MAX_DOUBLINGS)}Mi"


def restore_memory(files: int) -> str:
    """Return the limit of a Job that restores a physical backup with this many files."""
    return f"{_RESTORE_MEBIBYTES + _map_mebibytes(files)}Mi"


def _map_mebibytes(entries: int) -> int:
    return (entries * _BYTES_PER_FILE) >> 20
