"""List the backups of a store, each with its defects. This is the only definition of a good stored backup.

No data is read. Changed bytes are known only once a verification, a drill or a restore has recorded them
(`failed_checks.py`). `backup/postgresql/wal_archive/restorable.py` adds the recoverable ranges of time.
"""

from __future__ import annotations

import logging
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace

from matriarch.common.errors import Refused
from matriarch.common.workers import map_ahead
from matriarch.decide.backup.failed_checks import Depth
from matriarch.repository import catalog, failed_checks, manifest_reader
from matriarch.repository.catalog import BackupFilter, Catalog, every_backup
from matriarch.repository.crypto.keys import Kek
from matriarch.repository.manifest import FullManifest, Manifest
from matriarch.repository.manifest_index import ManifestIndex
from matriarch.repository.stored_backup import Defect, DefectKind, StoredBackup
from matriarch.repository.stores.base import PARALLEL_REQUESTS, Store

log = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class Inventory:
    """The manifests of a store, and their backups in the same order."""

    catalog: Catalog
    backups: tuple[StoredBackup, ...]


class Inspector:
    """Inspects single backups, with a few requests for each link of their chains.

    An unavailable store raises Unavailable, because it is no evidence against a backup.
    """

    def __init__(self, store: Store, manifests: Catalog | ManifestIndex, keys: Iterable[Kek] = ()) -> None:
        self._store = store
        self._manifests = manifests
        self._keys = tuple(keys)
        self._checked = {entry.key for entry in store.list(catalog.CHECKS)}
        # These are by manifest key.
        self._links: dict[str, StoredBackup] = {}
        self._authentic: Mapping[str, bool | None] = {}
        self._complete: set[str] = set()

    def inspect(self, manifest: Manifest) -> StoredBackup:
        link = self._inspect_link(manifest)
        defects = list(link.defects)
        opens = link.opens
        passed = {link.id}
        parent_id = manifest.body.parent
        while parent_id is not None:
            if parent_id in passed or (parent := self._manifests.get(parent_id)) is None:
                missing_parent = Defect(
                    DefectKind.INCOMPLETE, f"it builds on {parent_id}, which is gone", is_inherited=True
                )
                return StoredBackup(manifest, (missing_parent, *link.defects), opens=False)
            ancestor = self._inspect_link(parent)
            defects += [
                replace(defect, text=f"it builds on {parent_id}: {defect.text}", is_inherited=True)
                for defect in ancestor.defects
            ]
            opens = opens and ancestor.opens
            passed.add(parent_id)
            parent_id = parent.body.parent
        return StoredBackup(manifest, tuple(defects), opens)

    def first_good(self, manifests: Iterable[Manifest]) -> Manifest | None:
        return next((manifest for manifest in manifests if self.inspect(manifest).is_good), None)

    def inspect_many(self, manifests: Sequence[Manifest]) -> Iterator[StoredBackup]:
        """Like `inspect`, with parallel requests."""
        for _ in map_ahead(self._inspect_link, manifests, PARALLEL_REQUESTS):
            pass
        return map(self.inspect, manifests)

    def inspect_all(self, store_catalog: Catalog, authentic: Mapping[str, bool | None]) -> Iterator[StoredBackup]:
        """Inspect a whole catalog with fewer requests. `authentic` has the known results of `is_authentic`."""
        self._authentic = authentic
        self._complete = catalog.complete_backups(self._store, store_catalog) if store_catalog.manifests else set()
        return self.inspect_many(store_catalog.manifests)

    def _inspect_link(self, manifest: Manifest) -> StoredBackup:
        """Inspect a backup without its ancestors."""
        if manifest.key not in self._links:
            if manifest.key in self._authentic:
                authentic = self._authentic[manifest.key]
            else:
                authentic = manifest_reader.is_authentic(self._store, manifest, self._keys)
            defects = list(self._data_defects(manifest))
            if authentic is False:
                defects.append(Defect(DefectKind.NOT_AUTHENTIC, "its manifest is not authentic"))
            self._links[manifest.key] = StoredBackup(manifest, tuple(defects), authentic is True)
        return self._links[manifest.key]

    def _data_defects(self, manifest: Manifest) -> Iterator[Defect]:
        store = self._store
        body = manifest.body
        if manifest.key not in self._complete and not catalog.is_complete(store, manifest):
            is_missing = store.size(body.object.path) is None
            yield Defect(DefectKind.INCOMPLETE, "its data is missing" if is_missing else "its data has another size")
        if body.suspect:
            yield Defect(DefectKind.SUSPECT, "pages were bad when it was made")
        link = body.physical.lineage if body.physical is not None else None
        parent = self._manifests.get(body.parent) if body.parent is not None else None
        if parent is not None and link is not None and link.parent_sha256 != parent.sha256:
            yield Defect(DefectKind.INCOMPLETE, f"it builds on {body.parent}, which is not the one that it was made on")
        if catalog.check_key(manifest) in self._checked and (failure := failed_checks.read_failure(store, manifest)):
            yield Defect(DefectKind.FAILED_CHECK, f"it {failure}", failure=failure)


def read_inventory(store: Store, keys: Iterable[Kek]) -> Inventory:
    """Read and inspect every backup. Each manifest is downloaded once."""
    keys = tuple(keys)
    authentic: dict[str, bool | None] = {}

    def authenticate(manifest: FullManifest) -> None:
        authentic[manifest.key] = manifest_reader.is_authentic(store, manifest, keys)

    index = ManifestIndex(store, authenticate)
    store_catalog = Catalog.of(index, index.keys)
    return Inventory(store_catalog, tuple(Inspector(store, store_catalog, keys).inspect_all(store_catalog, authentic)))


def check_before_restore(
    store: Store, manifest: Manifest, *, is_latest: bool, among: BackupFilter = every_backup
) -> None:
    """Warn before a bad backup is restored. Raise Refused if it was chosen only as the newest and its data is bad.

    Damaged objects may have been repaired since, and a restore verifies them anyway. No earlier backup is chosen
    instead, because it lacks the later writes.
    """
    if not is_latest and not any(store.list(catalog.CHECKS)):
        return
    index = ManifestIndex(store)
    inspector = Inspector(store, index)
    backup = inspector.inspect(manifest)
    if backup.is_good_except(DefectKind.SUSPECT):  # The caller refuses or accepts bad pages.
        return
    body = manifest.body
    failure = backup.failure
    problem = backup.problem if failure is None else f"{body.name} {failure}."
    if is_latest:
        others = (m for m in index.walk() if m.body.kind == body.kind and m.body.sequence < body.sequence)
        if (earlier := inspector.first_good(m for m in others if among(store, m))) is not None:
            problem += f" The newest backup without a known fault is {earlier.body.name}, which lacks the later writes."
    if failure is not None and failure.depth is not Depth.READ:
        if is_latest:
            message = f"{problem} Name the backup to restore, with --backup or source.store.backupId."
            raise Refused(message, reason=failure.reason)
        log.warning("warning: %s", problem)
    elif is_latest:
        log.warning("warning: %s Trying the failed backup again.", problem)
