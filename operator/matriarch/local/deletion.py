"""Delete named backups from one store, for `matriarch delete-backup`. `repository/expire.py` has the refusals."""

from __future__ import annotations

from collections.abc import Sequence

from matriarch.backup.survivors import find_damaged_survivors
from matriarch.common.cancellation import StopFlag
from matriarch.common.progress import ProgressTracker
from matriarch.local.ownership.backups import Subject, own_backups
from matriarch.repository import catalog, expire
from matriarch.repository.catalog import BackupFilter, every_backup
from matriarch.repository.crypto.keys import Kek
from matriarch.repository.history import merge
from matriarch.repository.inventory import read_inventory
from matriarch.repository.manifest import Manifest
from matriarch.repository.stores.base import Store
from matriarch.settings.acknowledged import is_acknowledged_now


def find_backups(store: Store, names: Sequence[str], among: BackupFilter) -> list[Manifest]:
    """Return each named backup once. `among` has those of which `latest` is the newest."""
    return list(catalog.find_all(store, catalog.read_catalog(store), names, among).values())


def delete_backups(
    store: Store,
    chosen: Sequence[Manifest],
    subject: Subject | None,
    keys: tuple[Kek, ...],
    tracker: ProgressTracker,
    stop: StopFlag,
    *,
    allow_last_good: bool,
) -> list[str]:
    """Return the file names, in the order of deletion. `subject` is the project's database. Blocks."""
    files = {manifest.body.id: manifest.body.file for manifest in chosen}
    tracker.step("Reading manifests")
    inventory = read_inventory(store, keys)
    among: BackupFilter = every_backup
    if subject:
        own = own_backups(subject, keys)
        own.learn(merge([(store, inventory.catalog.manifests)]), completely=True)
        if any(own.includes(store, manifest) for manifest in chosen):
            among = own.includes  # Another database's backup is no substitute for the last good one.
    damaged: tuple[str, ...] = ()
    if not allow_last_good:
        tracker.step("Reading a backup that remains")
        damaged = find_damaged_survivors(store, inventory, files.keys(), keys, tracker, stop, among)
    tracker.step("Deleting")
    deleted = expire.delete(
        store,
        files,
        keys,
        allow_last_good=allow_last_good,
        damaged=damaged,
        among=among,
        is_accepted=is_acknowledged_now,
    )
    return [files[backup_id] for backup_id in deleted]
