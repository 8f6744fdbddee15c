"""Apply `decide/backup/emptied.py` to the manifests in a store."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace
from itertools import islice, repeat

from matriarch.common.errors import Corrupt, Refused
from matriarch.common.reasons import Reason
from matriarch.decide.backup.emptied import Emptying, RowCount, find_current_emptying
from matriarch.repository.catalog import BackupFilter, every_backup
from matriarch.repository.crypto.keys import Kek
from matriarch.repository.history import Located
from matriarch.repository.manifest import Manifest, database_tags
from matriarch.repository.manifest_index import ManifestIndex
from matriarch.repository.manifest_reader import open_manifest
from matriarch.repository.stores.base import Store

SEARCHED_BACKUPS = 1000  # before a restore


def read_tags(store: Store, manifest: Manifest, keys: tuple[Kek, ...]) -> frozenset[str] | None:
    """Return the tags of a backup's databases. For a cluster and before 0.7, they are known only with the key."""
    if manifest.databases is not None:
        return manifest.databases
    try:
        details = open_manifest(store, manifest, keys).details
    except (Refused, Corrupt):
        return None
    return database_tags(database.name for database in details.databases)


def read_emptying(
    newest: Manifest, history: Iterable[Located], among: BackupFilter, keys: tuple[Kek, ...], limit: int
) -> Emptying | None:
    """Return the emptying that `newest` is a backup of, if it lies within `limit` backups."""
    if newest.body.kind != "logical":
        return None
    backups: list[Located] = []
    for store, manifest in islice((located for located in history if among(*located)), limit):
        if backups or manifest.sha256 == newest.sha256:
            backups.append((store, manifest))
    if current_emptying(manifest for _, manifest in backups) is None:
        return None
    # The larger backup may be of other databases. Older manifests must be downloaded again to show that.
    return current_emptying(
        replace(manifest, databases=read_tags(store, manifest, keys)) for store, manifest in backups
    )


def read_emptying_at(
    state: RowCount, history: Iterable[Located], among: BackupFilter, keys: tuple[Kek, ...]
) -> Emptying | None:
    """Return the emptying that a state after all backups is part of, such as the end of a WAL archive."""
    counts = [state]
    for store, manifest in islice((located for located in history if among(*located)), SEARCHED_BACKUPS):
        if (count := manifest.row_count) is not None:
            counts.append(replace(count, databases=read_tags(store, manifest, keys) or frozenset()))
    return find_current_emptying(counts)


def current_emptying(newest_first: Iterable[Manifest]) -> Emptying | None:
    return find_current_emptying([count for manifest in newest_first if (count := manifest.row_count)])


def require_not_emptied(
    store: Store, index: ManifestIndex, newest: Manifest, keys: tuple[Kek, ...], advice: str
) -> None:
    """Raise Refused (BackupAmbiguous) if the newest backup in a cluster's folder is of an emptied database."""
    history = zip(repeat(store), index.walk())
    if (emptying := read_emptying(newest, history, every_backup, keys, SEARCHED_BACKUPS)) is not None:
        raise Refused(f"{emptying.message} {advice}", reason=Reason.BACKUP_AMBIGUOUS)
