"""Confirm that a base backup is still in its store, good and readable, with a few small requests.

A cluster's archiver and both continuous backups of `serve` repeat this every few minutes. A listing is not enough: it
also shows objects that were moved to an archival storage class, or that the credentials may no longer read.
"""

from __future__ import annotations

import hashlib

from matriarch.common.errors import Corrupt, Refused
from matriarch.decide.backup.recovery_point import UNREADABLE
from matriarch.repository import catalog
from matriarch.repository.catalog import Catalog
from matriarch.repository.inventory import Inspector
from matriarch.repository.manifest import Manifest
from matriarch.repository.manifest_index import ManifestIndex
from matriarch.repository.stores.base import Store, try_reading


def prove_base(store: Store, base: Manifest, ancestors: Catalog | ManifestIndex | None = None) -> bool:
    """Return False if the backup is lost or damaged. `ancestors` has the backups that an incremental one builds on.

    Raises Refused if the store does not let it be read, and Unavailable in an outage. Neither proves a loss.
    """
    try:
        stored = store.get(base.key)
        if stored is None or hashlib.sha256(stored).hexdigest() != base.sha256:
            return False
        if not Inspector(store, ancestors or Catalog((), ())).inspect(base).is_good:
            return False
        try_reading_backup(store, base)
    except Corrupt:
        return False
    return True


def try_reading_backup(store: Store, manifest: Manifest) -> None:
    """A lifecycle rule usually moves only large objects to an archival storage class, so this tries the largest."""
    key = manifest.body.object.path
    if manifest.body.beside is not None:
        sizes = {entry.key: entry.size for entry in store.list(catalog.folder_of(manifest))}
        key = max(sizes, key=sizes.__getitem__, default=key)
    try_reading(store, key)


def unreadable(store: Store, refusal: Refused) -> Refused:
    """Describe what the refusal of a proof means."""
    return Refused(f"A restore from {store.address} would fail. {refusal}", reason=UNREADABLE)
