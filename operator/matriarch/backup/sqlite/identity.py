"""Decide whether a SQLite file is the database that a backup was taken from.

SQLite has no system identifier, and Matriarch writes none into the user's file. Outside Kubernetes, a database is
known by its path, and by the identity in `identity_record.py`, which tells two machines with one path apart. A file at
another path counts as the same database, moved, if the old path is vacant and the file has most of the backup's tables.
"""

from __future__ import annotations

import os
from collections.abc import Collection, Iterator
from datetime import UTC, datetime
from pathlib import Path

from matriarch.backup.sqlite.identity_record import keep_identity, new_identity, read_identity
from matriarch.decide.backup import identities
from matriarch.repository.manifest import Manifest, OpenedManifest
from matriarch.repository.manifest_index import ManifestIndex
from matriarch.repository.stores.base import Store

_COMMON_TABLES = frozenset(("_prisma_migrations",))  # unrelated applications have these too


def previous_backups(store: Store, path: Path) -> list[Manifest]:
    """Return the newest backup of `path`. If it has none, return that of each other file, newest first."""
    by_path: dict[str, Manifest] = {}
    for manifest in ManifestIndex(store).walk():
        if has_same_path(manifest, path):
            return [manifest]
        if manifest.body.sqlite is not None:
            by_path.setdefault(manifest.body.sqlite.path, manifest)
    return list(by_path.values())


def own_recent_backups(store: Store, path: Path) -> Iterator[Manifest]:
    """Yield the backups that were taken of this path with its present identity, newest first."""
    identity = read_identity(path)
    for manifest in ManifestIndex(store).walk():
        if not has_same_path(manifest, path):
            continue
        if manifest.identity == identity:
            yield manifest
        elif identity is None:  # The earlier backups may be those of the machine that has an identity.
            return


def identity_for_backup(store: Store, path: Path) -> str | None:
    """Return the database's identity, and give it one if it has none. None if that cannot be recorded."""
    return keep_identity(path, read_identity(path) or _identity_before_move(store, path) or new_identity())


def _identity_before_move(store: Store, path: Path) -> str | None:
    """A file that was moved without its folder has left its record behind, on this machine."""
    for backup in previous_backups(store, path):
        assert backup.body.sqlite is not None
        earlier_path = Path(backup.body.sqlite.path)
        if backup.identity and not os.path.lexists(earlier_path) and read_identity(earlier_path) == backup.identity:
            return backup.identity
    return None


def adopt_identity(store: Store, restored: Manifest, path: Path) -> None:
    """On a new machine, let a restored file continue the only database that the store has for the backup's path.

    With several, the user has named a backup, perhaps to fill yet another machine. The next backup then assigns a new
    identity, as it does for a copy beside its original. Until its first backup, a machine adopts at each restore.
    """
    own = read_identity(path)
    if restored.identity is None or restored.body.sqlite is None or (own and not identities.adopted_at(own)):
        return
    source = Path(restored.body.sqlite.path)
    if os.path.lexists(source) and not has_same_path(restored, path):
        return
    manifests = list(ManifestIndex(store).walk())
    if own and any(manifest.identity == own for manifest in manifests):
        return
    backups = [
        identities.IdentifiedBackup(manifest.identity, has_own_path=True, rows=rows)
        for manifest in manifests
        if manifest.identity and has_same_path(manifest, source) and (rows := manifest.row_count)
    ]
    if len(identities.find_current(backups)) == 1:
        time = max(datetime.now(UTC), backups[0].rows.finished)  # The other machine's clock may be ahead.
        keep_identity(path, identities.adopted(restored.identity, time), replaces=True)


def has_same_path(backup: Manifest, path: Path) -> bool:
    return backup.body.sqlite is not None and os.path.realpath(backup.body.sqlite.path) == os.path.realpath(path)


def is_same_database(backup: OpenedManifest, path: Path, tables: Collection[str]) -> bool:
    assert backup.body.sqlite is not None
    if has_same_path(backup.manifest, path):
        return True
    return not os.path.lexists(backup.body.sqlite.path) and has_most_tables(backup, tables)


def has_most_tables(backup: OpenedManifest, tables: Collection[str]) -> bool:
    """Return whether more than half of the backup's tables are in `tables`. False if its details are unread."""
    earlier = {table.name for table in backup.details.sqlite_tables} - _COMMON_TABLES
    return 2 * len(earlier.intersection(tables)) > len(earlier)
