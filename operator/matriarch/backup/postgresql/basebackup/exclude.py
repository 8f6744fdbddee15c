"""Decide which files of a data directory belong in a backup, by the rules of PostgreSQL's BASE_BACKUP. Pure.

The sources are "Making a Base Backup Using the Low Level API" in the manual, and src/backend/backup/basebackup.c of
PostgreSQL 17. The two signal files are excluded as well, because a restore writes the one it needs. So are the socket
that a manually restored copy has in its data directory, and its lock file, which names a process on another machine.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from dataclasses import dataclass

# The server rebuilds the contents of these directories, so they are backed up empty.
EMPTIED = frozenset(
    {"pg_dynshmem", "pg_notify", "pg_replslot", "pg_serial", "pg_snapshots", "pg_stat_tmp", "pg_subtrans", "pg_wal"}
)
# Subdirectories of pg_wal that PostgreSQL expects. WAL files are added by name after backup mode has ended.
WAL_FOLDERS = ("pg_wal/archive_status", "pg_wal/summaries")
_FILES = frozenset(
    {
        "postmaster.pid",
        "postmaster.opts",
        "backup_label",
        "backup_label.old",
        "tablespace_map",
        "tablespace_map.old",
        "backup_manifest",
        "postgresql.auto.conf.tmp",
        "current_logfiles.tmp",
        "recovery.signal",
        "standby.signal",
    }
)
CONTROL = "global/pg_control"
_RELATION = re.compile(r"(?P<node>\d+)(?:_(?P<fork>fsm|vm|init))?(?:\.(?P<segment>[1-9]\d*))?")
_TEMPORARY = re.compile(r"t\d+_\d+(?:_(?:fsm|vm|init))?(?:\.\d+)?")
_DATABASE = re.compile(r"base/\d+")


@dataclass(frozen=True, slots=True)
class Relation:
    """One file of a relation. `segment` counts from 0."""

    node: str
    fork: str  # main, fsm, vm, init
    segment: int


def relation(path: str) -> Relation | None:
    """Parse a path relative to the data directory as a relation file. Return None for any other file."""
    folder, _, name = path.rpartition("/")
    if folder != "global" and not _DATABASE.fullmatch(folder):
        return None
    match = _RELATION.fullmatch(name)
    if match is None:
        return None
    return Relation(match["node"], match["fork"] or "main", int(match["segment"] or 0))


def is_logged(path: str) -> bool:
    """Return whether the file belongs to a relation's main fork, whose changes are all WAL-logged by page."""
    part = relation(path)
    return part is not None and part.fork == "main"


def includes_contents(folder: str) -> bool:
    """Return whether the backup includes the contents of this directory."""
    return folder not in EMPTIED and not folder.rpartition("/")[2].startswith("pgsql_tmp")


def is_excluded(path: str, exists: Callable[[str], bool]) -> bool:
    """Return whether a file is excluded. `exists` reports whether another path exists."""
    folder, _, name = path.rpartition("/")
    if not folder and (name in _FILES or name.startswith(".s.PGSQL.")):
        return True
    if path == CONTROL or name.startswith(("pgsql_tmp", "pg_internal.init")):
        return True  # pg_control is read separately, after all other files.
    if _DATABASE.fullmatch(folder) and _TEMPORARY.fullmatch(name):
        return True
    part = relation(path)
    # Recovery resets an unlogged relation from its init fork.
    return part is not None and part.fork != "init" and exists(f"{folder}/{part.node}_init")
