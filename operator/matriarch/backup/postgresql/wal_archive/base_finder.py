"""Find and prove the newest good base backup in the archive's folder, with a few requests."""

from __future__ import annotations

from matriarch.common.errors import Refused
from matriarch.repository.base_proof import prove_base
from matriarch.repository.manifest import Manifest
from matriarch.repository.manifest_index import ManifestIndex
from matriarch.repository.stores.base import Store


class BaseFinder:
    def __init__(self, store: Store) -> None:
        self._store = store
        self._keys: list[str] = []
        self._base: Manifest | None = None

    def newest_proved(self) -> Manifest | None:
        """Blocks, and raises as `prove_base` does.

        The manifests of later logical backups are downloaded only when the listing has changed.
        """
        index = ManifestIndex(self._store)
        base = self._base if index.keys == self._keys else None
        if base is None or not prove_base(self._store, base, index):
            physical = (manifest for manifest in index.walk() if manifest.body.physical is not None)
            base = next((manifest for manifest in physical if prove_base(self._store, manifest, index)), None)
        if base is None and (refused := [each.error for each in index.broken if isinstance(each.error, Refused)]):
            raise refused[0]  # A denial shows no loss.
        self._keys = list(index.keys)
        self._base = base
        return base
