"""Check the backups that a deletion would leave.

The catalog shows only sizes, and a SQLite backup checks only the structure of its pages. Without this, a deletion
could leave nothing but backups with changed bytes, or of a file whose indexes disagree with their tables.

Such a file may only have a stale index and all its rows, so retention continues, but keeps the last consistent backup.
"""

from __future__ import annotations

import logging
from collections.abc import Collection
from dataclasses import dataclass, replace
from functools import partial

from matriarch.backup.postgresql.verify import verify_backup
from matriarch.backup.sqlite import restore
from matriarch.backup.sqlite.scratch import scratch_database
from matriarch.common.cancellation import StopFlag
from matriarch.common.errors import Corrupt, MatriarchError
from matriarch.common.progress import ProgressTracker
from matriarch.repository import manifest_reader
from matriarch.repository.catalog import BackupFilter, every_backup
from matriarch.repository.crypto.keys import Kek
from matriarch.repository.inventory import Inventory
from matriarch.repository.manifest import Manifest
from matriarch.repository.spec import Retention
from matriarch.repository.stores.base import Store
from matriarch.sql.sqlite.database import translate_errors
from matriarch.sql.sqlite.integrity import require_intact

log = logging.getLogger(__name__)


@dataclass(slots=True)
class _Survivors:
    unreadable: tuple[str, ...] = ()
    inconsistent: tuple[str, ...] = ()  # An index disagrees with its table.
    last_consistent: tuple[str, ...] = ()  # the newest intact backup, if only inconsistent ones would remain


def checked_retention(
    store: Store,
    inventory: Inventory,
    rules: Retention,
    expired: Collection[str],
    keys: tuple[Kek, ...],
    tracker: ProgressTracker,
    stop: StopFlag,
    among: BackupFilter = every_backup,
) -> Retention:
    """Return the rules, with the damaged backups among those that remain when `expired` are deleted."""
    # A logical backup is no substitute for a base backup, so an intact one of the same method must remain.
    for method in {manifest.body.kind for manifest in inventory.catalog.manifests if manifest.body.id in expired}:
        tracker.step("Reading a backup that remains")
        same_method = partial(_has_method, method, among)
        survivors = _read_survivors(store, inventory, expired, keys, tracker, stop, same_method)
        unrestorable = (*rules.unrestorable, *survivors.unreadable)
        rules = replace(rules, unrestorable=unrestorable, pinned=(*rules.pinned, *survivors.last_consistent))
    return rules


def _has_method(method: str, among: BackupFilter, store: Store, manifest: Manifest) -> bool:
    return manifest.body.kind == method and among(store, manifest)


def find_damaged_survivors(
    store: Store,
    inventory: Inventory,
    to_delete: Collection[str],
    keys: tuple[Kek, ...],
    tracker: ProgressTracker,
    stop: StopFlag,
    among: BackupFilter = every_backup,
) -> tuple[str, ...]:
    """Return the IDs of the remaining backups that are no substitute for the deleted ones."""
    survivors = _read_survivors(store, inventory, to_delete, keys, tracker, stop, among)
    return survivors.unreadable + (survivors.inconsistent if survivors.last_consistent else ())


def _read_survivors(
    store: Store,
    inventory: Inventory,
    to_delete: Collection[str],
    keys: tuple[Kek, ...],
    tracker: ProgressTracker,
    stop: StopFlag,
    among: BackupFilter = every_backup,
) -> _Survivors:
    """Read full backups until one is intact: first those that remain, and those of an empty database last."""
    store_catalog = inventory.catalog
    survivors = _Survivors()
    good = [backup.manifest for backup in inventory.backups if backup.is_good and among(store, backup.manifest)]
    for manifest in sorted(good, key=lambda m: (m.body.physical is None and not m.body.tables, m.body.id in to_delete)):
        body = manifest.body
        is_deleted = manifest.body.id in to_delete
        if body.parent is not None or (is_deleted and not survivors.inconsistent):
            continue
        read = verify_backup(store, store_catalog, manifest, keys, allow_unencrypted=True, tracker=tracker, stop=stop)
        if read.fault is not None:
            survivors.unreadable += (body.id,)
        elif read.whole and body.sqlite is not None and _fails_integrity_check(store, manifest, keys, stop):
            survivors.inconsistent += (body.id,)
        else:
            return replace(survivors, last_consistent=(body.id,) if is_deleted else ())
    return survivors


def _fails_integrity_check(store: Store, manifest: Manifest, keys: tuple[Kek, ...], stop: StopFlag) -> bool:
    """The result is not recorded in the store, because such a backup still restores the file as it was."""
    opened = manifest_reader.open_trusted(store, manifest, keys, allow_unencrypted=True)
    try:
        with scratch_database() as copy, translate_errors(opened.body.name):
            restore.download(store, opened, copy.file, ProgressTracker(), stop)
            require_intact(copy.open(stop), opened.body.name)
    except Corrupt as error:
        log.warning("warning: %s Run `matriarch inspect integrity` on the database.", error)
        return True
    except MatriarchError as error:  # A full disk is a common reason to delete backups.
        stop.check()
        log.warning("warning: The indexes of %s were not checked: %s", opened.body.name, error)
    return False
