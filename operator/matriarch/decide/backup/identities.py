"""Decide by their identities which SQLite backups are another database's. Pure.

A backup has no identity if it is from before 0.8, or if its database's folder was read-only. Only the paths, in
`own_files.py`, can place such a backup, or find the backups of a machine that has no identity yet.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from itertools import takewhile

from matriarch.decide.backup.emptied import RowCount, find_current_emptying


@dataclass(frozen=True, slots=True)
class IdentifiedBackup:
    identity: str
    has_own_path: bool
    rows: RowCount


def find_predecessors(own: str, newest_first: Sequence[IdentifiedBackup]) -> set[str]:
    """Return the other identities whose backups may hold this database's data. Usually there are none."""
    if all(backup.identity != own for backup in newest_first):  # The file may have been restored from another path.
        at_own_path = {backup.identity for backup in newest_first if backup.has_own_path}
        return {backup.identity for backup in newest_first} - at_own_path
    lost = _lost_predecessor(own, newest_first)
    return {lost} if lost else set()


def _lost_predecessor(own: str, newest_first: Sequence[IdentifiedBackup]) -> str | None:
    """Return the identity of a database whose backups ended before this one began, if this one is still empty.

    That is a new machine on which a backup ran before the restore. The earlier backups must count, so that the loss is
    reported and a restore asks for a backup's name. A database that is still in use soon has a later backup.
    """
    own_backups = list(takewhile(lambda backup: backup.identity == own, newest_first))
    earlier = newest_first[len(own_backups) :]
    if not own_backups or not earlier or any(backup.identity == own for backup in earlier):
        return None
    emptying = find_current_emptying([backup.rows for backup in (*own_backups, earlier[0])])
    return earlier[0].identity if emptying and emptying.last_with_data is earlier[0].rows else None
