"""List the backups of a store, each with its state. All calls block."""

from __future__ import annotations

from typing import NamedTuple

from matriarch.backup.postgresql.wal_archive.overview import read_everything
from matriarch.backup.postgresql.wal_archive.restorable import Restorable
from matriarch.common.errors import Corrupt, Refused
from matriarch.common.reasons import Reason
from matriarch.common.workers import map_ahead
from matriarch.decide.backup.failed_checks import Depth, FailedCheck
from matriarch.repository import manifest_reader
from matriarch.repository.catalog import Catalog, read_catalog
from matriarch.repository.crypto.keys import Kek
from matriarch.repository.inventory import Inspector
from matriarch.repository.manifest import Manifest, OpenedManifest
from matriarch.repository.manifest_index import ManifestIndex
from matriarch.repository.stored_backup import DefectKind, StoredBackup
from matriarch.repository.stores.base import PARALLEL_REQUESTS, Store

_LABELS = {DefectKind.INCOMPLETE: "incomplete", DefectKind.SUSPECT: "Suspect", DefectKind.NOT_AUTHENTIC: "damaged"}


class BackupState(NamedTuple):
    """A backup's state in the listing. One that is not `usable` makes the exit code DEGRADED."""

    text: str
    usable: bool


class FolderListing(NamedTuple):
    """The backups of one generation."""

    address: str
    catalog: Catalog
    states: dict[str, BackupState]
    restorable: Restorable


def list_folder(store: Store, keys: tuple[Kek, ...]) -> FolderListing:
    catalog, restorable = read_everything(store, keys)
    states = dict(
        map_ahead(lambda backup: (backup.id, state_of(store, backup, keys)), restorable.backups, PARALLEL_REQUESTS)
    )
    return FolderListing(store.address, catalog, states, restorable)


def state_of(store: Store, backup: StoredBackup, keys: tuple[Kek, ...]) -> BackupState:
    manifest = backup.manifest
    if backup.defects:
        defect = backup.defects[0]
        label = _LABELS.get(DefectKind.INCOMPLETE if defect.is_inherited else defect.kind)
        return BackupState(f"{label}: {defect.text}" if label else defect.text.removeprefix("it "), usable=False)
    if manifest.body.encryption is None:
        return BackupState("complete, unencrypted", usable=True)
    if not keys:
        return BackupState("complete, encrypted", usable=True)
    if backup.opens and all(key.opens for key in keys):
        return BackupState("complete, authentic", usable=True)
    try:
        manifest_reader.open_manifest(store, manifest, keys)
    except Refused as error:
        return BackupState(
            "complete, another key" if error.reason == Reason.WRONG_KEY else f"complete, {error.reason}", usable=True
        )
    except Corrupt:
        return BackupState("damaged: its manifest is not authentic", usable=False)
    return BackupState("complete, authentic", usable=True)


def remaining_failure(store: Store, opened: OpenedManifest) -> FailedCheck | None:
    """Return a failure that reading the backup cannot refute."""
    failure = Inspector(store, ManifestIndex(store)).inspect(opened.manifest).failure
    return None if failure is None or failure.depth is Depth.READ else failure


def newest_backup(store: Store) -> tuple[Catalog, Manifest]:
    """Return the backup that was just taken, with a catalog of it alone. Raises Corrupt if its manifest is damaged."""
    index = ManifestIndex(store)
    listing = Catalog.of(index, index.keys[:1])
    if listing.broken:
        raise listing.broken[0].error
    return listing, listing.manifests[0]


def list_manifests(store: Store) -> tuple[Manifest, ...]:
    return read_catalog(store).manifests
