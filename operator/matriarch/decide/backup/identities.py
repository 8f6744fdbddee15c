"""Decide by their identities which SQLite backups are another database's. Pure.

A backup has no identity if it is from before 0.8, or if its database's folder was read-only. Only the paths, in
`own_files.py`, can place such a backup, or find the backups of a machine that has no identity yet.

A machine that adopts an identity appends the time to it, as `ORIGIN.MILLISECONDS`. It is not yet known whether the
other machine is lost. If that one stores a later backup, it was not, and each of the two keeps its own backups.
"""

from __future__ import annotations

import math
import re
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from itertools import dropwhile

from matriarch.decide.backup.emptied import RowCount, find_current_emptying

_IN_USE_FOR = timedelta(days=8)  # after its last backup, which allows for a weekly schedule


@dataclass(frozen=True, slots=True)
class IdentifiedBackup:
    identity: str
    has_own_path: bool
    rows: RowCount


def origin_of(identity: str) -> str:
    return identity.partition(".")[0]


def adopted_at(identity: str) -> datetime | None:
    """Return None for the machine that created the identity."""
    milliseconds = identity.partition(".")[2]
    return datetime.fromtimestamp(int(milliseconds) / 1000, UTC) if re.fullmatch("[0-9]{13}", milliseconds) else None


def adopted(identity: str, time: datetime) -> str:
    return f"{origin_of(identity)}.{math.ceil(time.timestamp() * 1000)}"


def find_ancestors(own: str, newest_first: Sequence[IdentifiedBackup]) -> set[str]:
    """Return the identities that this one continues, because their backups ended before it was adopted."""
    if (since := adopted_at(own)) is None:
        return set()
    return {other for other, last in _last_of_relatives(own, newest_first).items() if last <= since}


def find_current(newest_first: Sequence[IdentifiedBackup]) -> set[str]:
    """Return the identities that no other one continues."""
    identities = {backup.identity for backup in newest_first}
    return identities.difference(*(find_ancestors(identity, newest_first) for identity in identities))


def find_rivals(own: str, newest_first: Sequence[IdentifiedBackup]) -> set[str]:
    """Return the identities whose newest backup a user may mean as well as this one's.

    An original that is still in use is a rival of its copy, which may have been a rehearsal of a move. A copy is a
    rival of an original that has stored nothing since, because it may have replaced it.
    """
    own_last = next((backup.rows.finished for backup in newest_first if backup.identity == own), None)
    if own_last is None:
        return set()
    own_since = adopted_at(own)
    rivals = set()
    for other, last in _last_of_relatives(own, newest_first).items():
        since = adopted_at(other)
        if own_since is not None and (since is None or since < own_since):
            is_rival = last > max(own_since, own_last - _IN_USE_FOR)
        else:
            is_rival = since is not None and own_last <= since
        if is_rival:
            rivals.add(other)
    return rivals


def _last_of_relatives(own: str, newest_first: Sequence[IdentifiedBackup]) -> dict[str, datetime]:
    """Return the time of the last backup of each other identity with the same origin."""
    last: dict[str, datetime] = {}
    for backup in newest_first:
        if backup.identity != own and origin_of(backup.identity) == origin_of(own):
            last.setdefault(backup.identity, backup.rows.finished)
    return last


def find_ended(own: str, newest_first: Sequence[IdentifiedBackup]) -> IdentifiedBackup | None:
    """Return the last backup of another identity, if its backups ended before those of this one began.

    That may be a lost machine, whose replacement took a backup before the restore. A database that is still in use
    soon has a later backup.
    """
    earlier = list(dropwhile(lambda backup: backup.identity == own, newest_first))
    if len(earlier) == len(newest_first) or any(backup.identity == own for backup in earlier):
        return None
    return next(iter(earlier), None)


def find_predecessors(own: str, newest_first: Sequence[IdentifiedBackup]) -> set[str]:
    """Return the other identities whose backups may hold this database's data. Usually there are none."""
    if all(backup.identity != own for backup in newest_first):  # The file may have been restored from another path.
        at_own_path = {backup.identity for backup in newest_first if backup.has_own_path}
        return {backup.identity for backup in newest_first} - at_own_path
    lost = _lost_predecessor(own, newest_first)
    return {lost} if lost else set()


def _lost_predecessor(own: str, newest_first: Sequence[IdentifiedBackup]) -> str | None:
    """Return the identity that has ended, if this database is still empty.

    The earlier backups must then count, so that the loss is reported and a restore asks for a backup's name.
    """
    if (ended := find_ended(own, newest_first)) is None:
        return None
    own_counts = [backup.rows for backup in newest_first if backup.identity == own]
    emptying = find_current_emptying([*own_counts, ended.rows])
    return ended.identity if emptying and emptying.last_with_data is ended.rows else None
