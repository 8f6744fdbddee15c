"""Decide which of the SQLite files in a store are one database. Pure.

A database gets another path when its folder is moved or its machine is replaced. Its identity cannot settle that:
older backups and a new machine have none, and a copy of the folder has the same. A path continues an earlier one if
that is vacant, has similar tables, and got no backup afterwards.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from itertools import takewhile
from pathlib import PurePath


@dataclass(frozen=True, slots=True)
class BackedUpFile:
    path: str
    first: str  # when its oldest backup finished, in RFC 3339
    last: str
    tables: frozenset[str]  # empty if unknown
    exists: bool  # on this machine
    folder_exists: bool = False
    is_private: bool = False  # It has backups in a project's own directory, which no other project uses.


def are_alike(tables: frozenset[str], others: frozenset[str]) -> bool:
    """Return whether two schemas may be one application's, which may have been migrated in between."""
    smaller = min(len(tables), len(others))
    return smaller == 0 or 2 * len(tables & others) > smaller


def continues(later: BackedUpFile, earlier: BackedUpFile) -> bool:
    if earlier.exists or not are_alike(later.tables, earlier.tables):
        return False
    if later.is_private and earlier.is_private:  # A container and its host take turns, each with its own path.
        return earlier.last < later.last
    return earlier.last < later.first


def _may_have_later_data(other: BackedUpFile, own: BackedUpFile) -> bool:
    """The database may have been moved away and back, or be mounted there. Or that is a second instance."""
    if other.exists or other.last <= own.last or not are_alike(other.tables, own.tables):
        return False
    if not other.path and not other.tables:  # PostgreSQL, under another key. A project that moves there keeps its key.
        return False
    may_be_mount = bool(other.tables) and not other.folder_exists
    return own.last < other.first or may_be_mount or (other.is_private and own.is_private)


def find_current_files(
    path: str, tables: frozenset[str], files: Sequence[BackedUpFile], *, may_be_copy: bool
) -> list[BackedUpFile]:
    """Return the file with the newest backups of the database at `path`: none, one, or several that may.

    With `may_be_copy`, the database is new or restored, so its original may still exist beside it.
    """
    own = next((file for file in files if file.path == path), None)
    if own is not None:
        return [own, *(file for file in files if _may_have_later_data(file, own))]
    similar = [file for file in files if are_alike(file.tables, tables) and (may_be_copy or not file.exists)]
    current = [file for file in similar if not any(continues(other, file) for other in files)]
    # On a new machine, a project's folder and file usually keep their names.
    longest = max((_common_ending(path, file.path) for file in current), default=0)
    return [file for file in current if _common_ending(path, file.path) == longest]


def _common_ending(path: str, other: str) -> int:
    pairs = zip(reversed(PurePath(path).parts), reversed(PurePath(other).parts), strict=False)
    return len(list(takewhile(lambda pair: pair[0] == pair[1], pairs)))
