"""List the backups of a store, each with its defects. This is the only definition of a good stored backup.

No data is read. Changed bytes are known only once a verification, a drill or a restore has recorded them
(`failed_checks.py`). `backup/postgresql/wal_archive/restorable.py` adds the recoverable ranges of time.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from enum import StrEnum
from functools import cache

from matriarch.decide.backup.chain import chain_of
from matriarch.repository import catalog, failed_checks, manifest_reader
from matriarch.repository.catalog import Catalog
from matriarch.repository.crypto.keys import Kek
from matriarch.repository.manifest import Manifest
from matriarch.repository.stores.base import Store


class DefectKind(StrEnum):
    INCOMPLETE = "Incomplete"
    SUSPECT = "Suspect"
    FAILED_CHECK = "FailedCheck"
    NOT_AUTHENTIC = "NotAuthentic"


@dataclass(frozen=True, slots=True)
class Defect:
    kind: DefectKind
    text: str
    """A clause about the backup, such as "its data is missing"."""
    is_inherited: bool = False


@dataclass(frozen=True, slots=True)
class StoredBackup:
    manifest: Manifest
    defects: tuple[Defect, ...] = ()
    """Its own defects, then those of the backups that it builds on."""
    opens: bool = True
    """Whether the given keys authenticate its whole chain. Lacking the key is not a defect of the backup."""

    @property
    def id(self) -> str:
        return self.manifest.body.id

    @property
    def is_good(self) -> bool:
        return not self.defects

    def is_good_except(self, *tolerated: DefectKind) -> bool:
        return all(defect.kind in tolerated for defect in self.defects)

    def has(self, kind: DefectKind) -> bool:
        return any(defect.kind is kind for defect in self.defects)

    @property
    def problem(self) -> str:
        """A sentence about the first defect, or "" for a good backup."""
        return f"{self.manifest.body.name} is not good: {self.defects[0].text}." if self.defects else ""


def inspect_backups(
    store: Store, known: Catalog, keys: Iterable[Kek], kind: catalog.Kind | None = None
) -> Iterator[StoredBackup]:
    """Yield the backups of the catalog, newest first. Each costs a few requests, which are made on demand.

    An unavailable store raises Unavailable, because it is no evidence against a backup.
    """
    keys = tuple(keys)
    parents = known.parents
    by_id = {manifest.body.id: manifest for manifest in known.manifests}
    checked = {entry.key for entry in store.list(catalog.CHECKS)} if by_id else set()

    @cache
    def inspect(backup_id: str) -> StoredBackup:
        manifest = by_id[backup_id]
        authentic = manifest_reader.is_authentic(store, manifest, keys)
        defects = list(_data_defects(store, manifest, by_id.get(parents[backup_id] or "")))
        if catalog.check_key(manifest) in checked and (failure := failed_checks.read_failure(store, manifest)):
            defects.append(Defect(DefectKind.FAILED_CHECK, f"it {failure}"))
        if authentic is False:
            defects.append(Defect(DefectKind.NOT_AUTHENTIC, "its manifest is not authentic"))
        return StoredBackup(manifest, tuple(defects), authentic is True)

    for manifest in known.manifests:
        if kind not in (None, manifest.body.kind):
            continue
        own = inspect(manifest.body.id)
        chain = chain_of(manifest.body.id, parents)
        if isinstance(chain, str):
            gone = Defect(DefectKind.INCOMPLETE, f"it builds on {chain}, which is gone", is_inherited=True)
            yield StoredBackup(manifest, (gone, *own.defects), opens=False)
            continue
        ancestors = [inspect(backup_id) for backup_id in chain[1:]]
        inherited = [
            Defect(defect.kind, f"it builds on {ancestor.id}: {defect.text}", is_inherited=True)
            for ancestor in ancestors
            for defect in ancestor.defects
        ]
        yield StoredBackup(manifest, (*own.defects, *inherited), all(each.opens for each in (own, *ancestors)))


def _data_defects(store: Store, manifest: Manifest, parent: Manifest | None) -> Iterator[Defect]:
    body = manifest.body
    if not catalog.is_complete(store, manifest):
        is_missing = store.size(body.object.path) is None
        yield Defect(DefectKind.INCOMPLETE, "its data is missing" if is_missing else "its data has another size")
    if body.suspect:
        yield Defect(DefectKind.SUSPECT, "pages were bad when it was made")
    link = body.physical.lineage if body.physical is not None else None
    if parent is not None and link is not None and link.parent_sha256 != parent.sha256:
        yield Defect(DefectKind.INCOMPLETE, f"it builds on {parent.body.id}, which is not the one that it was made on")
