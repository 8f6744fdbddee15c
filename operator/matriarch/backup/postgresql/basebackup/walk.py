"""List the directories and files of a data directory that belong in a backup.

The server keeps running during the walk. A file that disappears was dropped, and replay handles that.
"""

from __future__ import annotations

import os
import stat
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from matriarch.backup.postgresql.basebackup.exclude import WAL_FOLDERS, includes_contents, is_excluded
from matriarch.backup.postgresql.basebackup.pack_plan import DataFile
from matriarch.common.errors import Refused
from matriarch.common.reasons import Reason


@dataclass(frozen=True, slots=True)
class DataSubdirectory:
    path: str
    mode: int


@dataclass(frozen=True, slots=True)
class Tree:
    """The result of a walk, sorted by path. `skipped` holds warnings about entries that are not regular files."""

    folders: tuple[DataSubdirectory, ...]
    files: tuple[DataFile, ...]
    skipped: tuple[str, ...]

    @property
    def size(self) -> int:
        return sum(f.size for f in self.files)


def walk(root: Path, check: Callable[[], None] = lambda: None) -> Tree:
    """List the data directory. `check` can raise to abort. Raises Refused (BadSpec) if there are tablespaces."""
    folders: list[DataSubdirectory] = []
    files: list[DataFile] = []
    skipped: list[str] = []
    waiting = [""]
    while waiting:
        directory = waiting.pop()
        check()
        try:
            entries = {e.name: e for e in os.scandir(root / directory)}
        except FileNotFoundError:
            continue  # A database was dropped.
        for name, entry in entries.items():
            path = f"{directory}/{name}" if directory else name
            try:
                facts = entry.stat(follow_symlinks=False)
            except FileNotFoundError:
                continue
            if directory == "pg_tblspc":
                raise Refused(
                    f"The server has a tablespace ({path}), which physical backups do not support yet. Use "
                    "logical backups, or move its tables into the default tablespace and drop it.",
                    reason=Reason.BAD_SPEC,
                )
            mode = stat.S_IMODE(facts.st_mode)
            if stat.S_ISDIR(facts.st_mode) or path == "pg_wal":  # pg_wal may be a link to another volume.
                if name.startswith("pgsql_tmp"):
                    continue
                folders.append(DataSubdirectory(path, mode if stat.S_ISDIR(facts.st_mode) else 0o700))
                if includes_contents(path):
                    waiting.append(path)
            elif is_excluded(path, lambda other: other.rpartition("/")[2] in entries):  # noqa: B023 - used at once
                continue
            elif not stat.S_ISREG(facts.st_mode):
                skipped.append(f"{path} is not a regular file and is not in the backup.")
            else:
                files.append(DataFile(path, facts.st_size, int(facts.st_mtime), mode))
    folders += [DataSubdirectory(path, 0o700) for path in WAL_FOLDERS]
    by_path = {f.path: f for f in folders}
    return Tree(
        tuple(by_path[p] for p in sorted(by_path)), tuple(sorted(files, key=lambda f: f.path)), tuple(sorted(skipped))
    )
