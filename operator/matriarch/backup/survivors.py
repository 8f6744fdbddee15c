"""Check the backups that a deletion would leave.

The catalog shows only sizes, and a SQLite backup checks only the structure of its pages. Without this, a deletion
could leave nothing but backups with changed bytes, or of a file whose indexes disagree with their tables.
"""

from __future__ import annotations

import logging
from collections.abc import Collection
from dataclasses import replace

from matriarch.backup.postgresql.verify import verify_backup
from matriarch.backup.sqlite import restore
from matriarch.backup.sqlite.scratch import scratch_database
from matriarch.common.cancellation import StopFlag
from matriarch.common.errors import Corrupt, MatriarchError
from matriarch.common.progress import ProgressTracker
from matriarch.repository import catalog, expire, manifest_reader
from matriarch.repository.crypto.keys import Kek
from matriarch.repository.inventory import inspect_backups
from matriarch.repository.manifest import Manifest
from matriarch.repository.spec import Retention
from matriarch.repository.stores.base import Store
from matriarch.sql.sqlite.database import translate_errors
from matriarch.sql.sqlite.integrity import require_intact

log = logging.getLogger(__name__)


def checked_retention(
    store: Store, rules: Retention, keys: tuple[Kek, ...], tracker: ProgressTracker, stop: StopFlag
) -> Retention:
    """Return the rules, with the damaged backups among those that they would keep."""
    expired = expire.plan(store, catalog.read_catalog(store), keys, rules, store.now()).delete
    return replace(rules, unrestorable=find_damaged_survivors(store, expired, keys, tracker, stop) if expired else ())


def find_damaged_survivors(
    store: Store, to_delete: Collection[str], keys: tuple[Kek, ...], tracker: ProgressTracker, stop: StopFlag
) -> tuple[str, ...]:
    """Read the full backups that a deletion would leave, until one is intact. Return the IDs of the damaged ones."""
    known, damaged = catalog.read_catalog(store), list[str]()
    survivors = [b.manifest for b in inspect_backups(store, known, keys) if b.is_good and b.id not in to_delete]
    for manifest in sorted(survivors, key=lambda m: m.body.physical is None and not m.body.tables):  # empty ones last
        if manifest.body.parent is not None:
            continue
        read = verify_backup(store, known, manifest, keys, allow_unencrypted=True, tracker=tracker, stop=stop)
        is_readable_file = read.whole and manifest.body.sqlite is not None
        if read.fault is None and not (is_readable_file and _fails_integrity_check(store, manifest, keys, stop)):
            break
        damaged.append(manifest.body.id)
    return tuple(damaged)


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
