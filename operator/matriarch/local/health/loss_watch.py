"""Notice that a store has lost backups. A cluster remembers its stores in its status, and this machine in a file.

`decide/backup/losses.py` has the rules.
"""

from __future__ import annotations

import contextlib
import time
from collections.abc import Iterable, Mapping, Sequence

import msgspec

from matriarch.decide.backup.integrity import Missing
from matriarch.decide.backup.losses import MAX_REMEMBERED, Loss, SeenBackup, find_losses, remember
from matriarch.local import last_results
from matriarch.local.health.earlier_versions import advise_earlier_versions
from matriarch.repository import integrity
from matriarch.repository.catalog import Catalog, read_catalog
from matriarch.repository.generations import OpenStore, list_generations
from matriarch.repository.manifest import Manifest
from matriarch.repository.spec import ExpectedStore, KnownManifest, StoreSpec
from matriarch.repository.stores.base import Store
from matriarch.settings.acknowledged import how_to_acknowledge, is_acknowledged_now, readable_project
from matriarch.settings.stores import address

_KIND = "seen-backups"
_MAX_AGE = 600.0  # seconds for which the tombstones are not read again while the manifests stay the same

_Folders = list[tuple[Store, Catalog]]


class LossWatch:
    """Watches one store with all its generations."""

    def __init__(self, spec: StoreSpec, open_folder: OpenStore) -> None:
        self.address = address(spec)
        self._spec = spec
        self._open_folder = open_folder
        self._seen: tuple[SeenBackup, ...] = ()  # The file may not be writable.
        self._last: tuple[object, tuple[Loss, ...]] | None = None

    def check(self, catalogs: Mapping[str, Catalog]) -> tuple[Loss, ...]:
        """Return all losses, also the acknowledged ones. Blocks.

        `catalogs` has those that the caller has already read, by the address of their folder.
        """
        if self._spec.s3 is not None and self._spec.s3.as_of is not None:  # An earlier view lacks the later backups.
            return ()
        saved = _load(self._spec)
        seen = tuple({backup.sha256: backup for backup in (*self._seen, *saved)}.values())
        folders = self._read_folders(catalogs)
        if (last := self._last) is not None and last[0] == _state(seen, folders):
            return last[1]

        missing = _find_missing(folders, seen)
        if catalogs and _has_new(missing, seen):
            # Another process may have stored and remembered a backup after the caller's listing.
            folders = self._read_folders({})
            missing = _find_missing(folders, seen)
        damaged_ids = {broken.id for _, listing in folders for broken in listing.broken}
        seen = remember(seen, _stored(folders), missing, damaged_ids)
        if seen != saved:
            _save(self._spec, seen)
        losses = find_losses(seen, missing)
        self._seen = seen
        self._last = (_state(seen, folders), losses)
        return losses

    def _read_folders(self, catalogs: Mapping[str, Catalog]) -> _Folders:
        stores = map(self._open_folder, list_generations(self._spec, self._open_folder(self._spec)))
        return [(store, catalogs.get(store.address) or read_catalog(store)) for store in stores]


def remember_backup(spec: StoreSpec, manifest: Manifest) -> None:
    """Remember a backup that was just stored, without reading the store."""
    seen = _load(spec)
    lost = [backup for backup in seen if backup.lost_with]
    others = [backup for backup in seen if not backup.lost_with and backup.sha256 != manifest.sha256]
    others.append(SeenBackup(manifest.body.id, manifest.sha256))
    _save(spec, (*lost, *others[-MAX_REMEMBERED:]))


def describe_losses(store_address: str, losses: Iterable[Loss]) -> str | None:
    """Return None if there are none, or if a user has acknowledged all of them."""
    losses = list(losses)
    tokens = [token for token in dict.fromkeys(loss.token for loss in losses) if not is_acknowledged_now(token)]
    if not tokens:
        return None
    first, *others = [loss.message for loss in losses if loss.token in tokens]
    more = f" There are {len(others)} more such findings." if len(others) > 1 else "".join(f" {o}" for o in others)
    versions = advise_earlier_versions(store_address)
    return (
        f"{store_address} has lost backups, so retention waits. {first}{more}{versions} After investigating, "
        f"{how_to_acknowledge(readable_project(), ','.join(tokens))}."
    )


def _find_missing(folders: _Folders, seen: Sequence[SeenBackup]) -> list[Missing]:
    """A backup is missing if no generation has it."""
    expected = ExpectedStore(backups=tuple(KnownManifest(id=backup.id, sha256=backup.sha256) for backup in seen))
    by_folder = []
    gaps = []
    for store, listing in folders:
        found = integrity.find_missing(store, listing, expected)
        by_folder.append({item.sha256: item for item in found if not item.is_gap})
        if not any(map(_is_of_cluster, listing.manifests)):
            gaps += [item for item in found if item.is_gap]
    missing = [item for digest, item in by_folder[0].items() if all(digest in found for found in by_folder)]
    return missing + gaps


def _has_new(missing: Sequence[Missing], seen: Sequence[SeenBackup]) -> bool:
    known = {backup.sha256 for backup in seen if backup.lost_with}
    return any(not item.is_gap and item.sha256 not in known for item in missing)


def _is_of_cluster(manifest: Manifest) -> bool:
    """The operator watches a cluster's folder, and knows which of its losses were acknowledged."""
    return manifest.body.origin.cluster is not None


def _stored(folders: _Folders) -> list[SeenBackup]:
    oldest_first = (manifest for _, listing in reversed(folders) for manifest in reversed(listing.manifests))
    return [SeenBackup(manifest.body.id, manifest.sha256) for manifest in oldest_first if not _is_of_cluster(manifest)]


def _state(seen: Sequence[SeenBackup], folders: _Folders) -> object:
    broken = [broken.key for _, listing in folders for broken in listing.broken]
    return time.monotonic() // _MAX_AGE, set(seen), _stored(folders), broken


def _load(spec: StoreSpec) -> tuple[SeenBackup, ...]:
    with contextlib.suppress(ValueError):
        return msgspec.convert(last_results.load_of_store(spec, _KIND) or (), tuple[SeenBackup, ...])
    return ()


def _save(spec: StoreSpec, seen: Sequence[SeenBackup]) -> None:
    last_results.save_of_store(spec, _KIND, msgspec.to_builtins(seen))
