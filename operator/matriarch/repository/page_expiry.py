"""Decide with a store's listing which chains of changed pages retention keeps.

A chain is deleted with its base. A base can be kept for years, though, so its chains also expire by age.
"""

from __future__ import annotations

from collections.abc import Container
from datetime import datetime

from matriarch.repository import page_chains
from matriarch.repository.catalog import Catalog
from matriarch.repository.manifest_index import id_in_key
from matriarch.repository.names import parse_timestamp
from matriarch.repository.stores.base import Store


def bases_in_window(store: Store, backups: Catalog, since: datetime) -> tuple[str, ...]:
    """Return the IDs of the backups whose chains have a state from `since` on."""
    return tuple(
        backup_id
        for backup_id in page_chains.backups_with_chains(store)
        if (manifest := backups.get(backup_id)) is not None
        and (parse_timestamp(manifest.body.finished) >= since or _was_written_since(store, backup_id, since))
    )


def expire_chains(store: Store, backups: Catalog, good: Container[str], since: datetime | None) -> None:
    """Delete the chains of deleted backups, and those that ended before `since` and before a good backup began.

    `good` has the IDs of the good backups that this retention covers. The chains of all others are left alone.
    """
    deleted: set[str] | None = None
    for backup_id in list(page_chains.backups_with_chains(store)):
        if backups.get(backup_id) is None:
            # A writer may add to a chain just after its base is deleted, and releases before 0.7 delete only the base.
            deleted = _deleted_backups(store) if deleted is None else deleted
            if backup_id in deleted:
                page_chains.delete_chains(store, backup_id)
        elif since is not None and backup_id in good and _is_superseded(store, backups, backup_id, good, since):
            page_chains.delete_chains(store, backup_id)


def _was_written_since(store: Store, backup_id: str, since: datetime) -> bool:
    last_write = page_chains.last_write(store, backup_id)
    return last_write is not None and last_write >= since


def _deleted_backups(store: Store) -> set[str]:
    """A base without a tombstone was lost, or is newer than the catalog."""
    tombstones = {id_in_key(entry.key) for entry in store.list("tombstones")}
    return tombstones - {id_in_key(entry.key) for entry in store.list("manifests")}


def _is_superseded(store: Store, backups: Catalog, backup_id: str, good: Container[str], since: datetime) -> bool:
    base = backups.get(backup_id)
    assert base is not None
    if parse_timestamp(base.body.finished) >= since:
        return False
    last_write = page_chains.last_write(store, backup_id)
    if last_write is None or last_write >= since:
        return False
    # Otherwise the chain has the newest state of its file, or the only one with data.
    return any(
        later.body.id in good
        and later.body.sqlite == base.body.sqlite
        and later.body.rows > later.bookkeeping_rows
        and parse_timestamp(later.body.started) > last_write
        for later in backups.manifests
    )
