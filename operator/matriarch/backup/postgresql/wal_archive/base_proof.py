"""Find the newest good base backup in the archive's folder, and try to read it, with a few requests."""

from __future__ import annotations

from matriarch.common.errors import Refused
from matriarch.repository import catalog
from matriarch.repository.inventory import Inspector
from matriarch.repository.manifest import Manifest
from matriarch.repository.manifest_index import ManifestIndex
from matriarch.repository.stores.base import Store, try_reading


class BaseFinder:
    """All calls block, and raise MatriarchError."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self._keys: list[str] = []
        self._base: Manifest | None = None

    def newest_good(self) -> Manifest | None:
        """The manifests of later logical backups are downloaded only when the listing has changed."""
        index = ManifestIndex(self._store)
        inspector = Inspector(self._store, index)
        known = index.get(self._base.body.id) if self._base and index.keys == self._keys else None
        if known is None or not inspector.inspect(known).is_good:
            known = inspector.first_good(manifest for manifest in index.walk() if manifest.body.physical is not None)
        if known is None and (refused := [each.error for each in index.broken if isinstance(each.error, Refused)]):
            raise refused[0]  # A denial shows no loss.
        self._keys = list(index.keys)
        self._base = known
        return known

    def try_reading(self, base: Manifest) -> None:
        """A lifecycle rule usually moves only large objects to an archival storage class, so this tries the largest."""
        objects = self._store.list(catalog.folder_of(base))
        if (largest := max(objects, key=lambda entry: entry.size, default=None)) is not None:
            try_reading(self._store, largest.key)
