"""Choose which of several configured stores a backup is read from."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from matriarch.common.errors import MatriarchError
from matriarch.common.reasons import Reason
from matriarch.repository import catalog
from matriarch.repository.catalog import BackupFilter
from matriarch.repository.generations import OpenStore, locate
from matriarch.repository.inventory import Inspector
from matriarch.repository.manifest import Manifest
from matriarch.repository.manifest_index import ManifestIndex
from matriarch.repository.spec import StoreSpec
from matriarch.repository.stored_backup import StoredBackup


@dataclass(frozen=True, slots=True)
class _Match:
    """The requested backup in one store. `good` is that backup if it is good, or for `latest` the newest good one."""

    spec: StoreSpec
    address: str
    backup: StoredBackup
    good: Manifest | None


@dataclass(frozen=True, slots=True)
class StoreChoice:
    spec: StoreSpec | None
    """None if no store has the backup."""
    address: str  # of the backup's folder
    warnings: list[str]


def choose_store(
    specs: Sequence[StoreSpec], open_folder: OpenStore, backup_id: str, among: BackupFilter, prefer_good: bool
) -> StoreChoice:
    """Choose the store with the newest backup that `backup_id` names, or with `prefer_good` the newest good one."""
    matches = []
    warnings = []
    for spec in specs:
        try:
            matches.append(_find(spec, open_folder, backup_id, among))
        except MatriarchError as error:
            if getattr(error, "reason", "") != Reason.BACKUP_NOT_FOUND:
                warnings.append(f"A store is skipped: {error}")
    if not matches:
        return StoreChoice(None, "", warnings)
    matches.sort(key=lambda match: match.backup.manifest.body.finished, reverse=True)
    chosen = matches[0]
    if prefer_good:
        chosen = max(matches, key=lambda match: match.good.body.finished if match.good else "")
    skipped = matches[: matches.index(chosen)]
    warnings += [
        f"{each.address} is skipped, although it may have later writes. {each.backup.problem}" for each in skipped
    ]
    return StoreChoice(chosen.spec, chosen.address, warnings)


def _find(spec: StoreSpec, open_folder: OpenStore, backup_id: str, among: BackupFilter) -> _Match:
    store = open_folder(spec.below(locate(spec, open_folder, backup_id, among) or ""))
    manifest = catalog.find(store, backup_id, among=among)
    index = ManifestIndex(store)
    inspector = Inspector(store, index)
    backup = inspector.inspect(manifest)
    good: Manifest | None = manifest
    if not backup.is_good:
        same_kind = (other for other in index.walk() if other.body.kind == manifest.body.kind and among(store, other))
        good = inspector.first_good(same_kind) if backup_id == "latest" else None
    return _Match(spec, store.address, backup, good)
