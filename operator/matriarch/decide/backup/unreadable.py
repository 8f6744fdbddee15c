"""Find the Backups that a replaced key has made unreadable, and the backup that must follow. Pure.

Such a Backup is marked as unrestorable, so it counts neither for health nor for the recovery window. Its data is
intact, and the mark is removed once a key opens it again. The functions take the complete Backups of one store.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence

from matriarch.decide.backup.record import (
    BackupRecord,
    finish_order,
    newest_backup,
)

_PREFIX = "Its key was replaced"  # Backups store it, so the text must not change.
MARK = f"{_PREFIX}. With the old key, `matriarch keys rotate` makes it readable again."
MAX_REPORTED_KEYS = 5
"""A store check reports at most this many missing keys."""


def is_unreadable(backup: BackupRecord) -> bool:
    return (backup.failure_mark or "").startswith(_PREFIX)


def find_unopened(backups: Iterable[BackupRecord], missing_keys: Mapping[str, int]) -> set[str]:
    """Return the names of the Backups that a store check could not open, given their number for each key ID.

    A rotation covers everything that was written before it. So if only some backups of a key are affected, they are
    its newest.
    """
    remaining = Counter(missing_keys)
    may_omit_keys = len(missing_keys) >= MAX_REPORTED_KEYS  # One passphrase has an ID for each salt.
    names: set[str] = set()
    for backup in sorted(backups, key=finish_order, reverse=True):
        key_id = backup.status.get("keyId")
        if key_id is None:
            continue
        is_probably_omitted = may_omit_keys and bool(names) and key_id not in missing_keys
        if remaining[key_id] > 0 or is_probably_omitted:
            remaining[key_id] -= 1
            names.add(backup.name)
    return names


def backup_to_repeat(backups: Sequence[BackupRecord]) -> BackupRecord | None:
    """Return the unreadable Backup that no good one has followed yet.

    A physical backup comes first. It makes up for a logical one too, but WAL cannot be replayed onto a logical one.
    """
    physical = [backup for backup in backups if backup.is_physical]
    for candidates in (physical, backups):
        relevant = [backup for backup in candidates if backup.is_good or is_unreadable(backup)]
        newest = newest_backup(relevant)
        if newest is not None and is_unreadable(newest):
            return newest
    return None
