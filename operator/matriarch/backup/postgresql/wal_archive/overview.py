"""Read a store's backups together with its WAL archive, for listings and health checks. All calls block."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace

from matriarch.backup.postgresql.wal_archive.listing import read_listing
from matriarch.backup.postgresql.wal_archive.restorable import Restorable, end_of, restorable
from matriarch.repository.catalog import BackupFilter, Catalog, every_backup
from matriarch.repository.crypto.keys import Kek
from matriarch.repository.inventory import Inspector, read_inventory
from matriarch.repository.manifest_index import ManifestIndex
from matriarch.repository.stored_backup import StoredBackup
from matriarch.repository.stores.base import Store

RECENT_BACKUPS = 100


def read_everything(store: Store, keys: tuple[Kek, ...]) -> tuple[Catalog, Restorable]:
    """Inspect every backup, while another thread lists the archive."""
    with ThreadPoolExecutor(1, thread_name_prefix="list") as pool:
        listing = pool.submit(read_listing, store)
        inventory = read_inventory(store, keys)
    return inventory.catalog, restorable(store, keys, listing=listing.result(), backups=inventory.backups)


def read_recent(store: Store, keys: tuple[Kek, ...], among: BackupFilter = every_backup) -> tuple[Catalog, Restorable]:
    """Inspect the newest backups and the WAL after them. If those cannot be restored, inspect everything."""
    index = ManifestIndex(store)
    if len(index.keys) > RECENT_BACKUPS:
        recent = Catalog.of(index, index.keys[:RECENT_BACKUPS])
        selected = [manifest for manifest in recent.manifests if among(store, manifest)]
        backups = tuple(Inspector(store, index, keys).inspect_many(selected))
        contents = restorable_now(store, (), backups)
        if any(backup.is_good for backup in backups) and not contents.archive_problem:
            return recent, contents
    inventory = read_inventory(store, keys)
    backups = tuple(backup for backup in inventory.backups if among(store, backup.manifest))
    return inventory.catalog, restorable_now(store, (), backups)


def restorable_now(store: Store, keys: tuple[Kek, ...], backups: tuple[StoredBackup, ...]) -> Restorable:
    """Like `restorable`, but if the newest good physical backup reaches the archive's end, omit the earlier ranges."""
    newest = next((b for b in backups if b.is_good and b.manifest.body.physical is not None), None)
    if newest is not None:
        contents = restorable(store, keys, listing=read_listing(store, end_of(newest.manifest.body)), backups=(newest,))
        if not contents.archive_problem:
            return replace(contents, backups=backups)
    return restorable(store, keys, backups=backups)
