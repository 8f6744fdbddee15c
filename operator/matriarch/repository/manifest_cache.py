"""Let a command download each manifest once, however many of its steps look at the store.

A manifest never changes, and only a listing says which ones exist, so a remembered one cannot bring back a deleted
backup. A process that keeps running must clear it, or it would not notice later damage.
"""

from __future__ import annotations

from weakref import WeakKeyDictionary

from matriarch.repository.stores.base import Store

_MAX_BYTES = 32 << 20  # about ten thousand ordinary manifests


class ManifestCache:
    def __init__(self) -> None:
        self._manifests: dict[tuple[str, str], bytes] = {}
        self._size = 0

    def attach(self, store: Store) -> Store:
        """Serve the manifests of this store from now on, and return it."""
        _caches[store] = self
        return store

    def clear(self) -> None:
        self._manifests = {}
        self._size = 0

    def download(self, store: Store, key: str) -> bytes | None:
        if (raw := self._manifests.get((store.address, key))) is None:
            raw = store.get(key)
            if raw is not None and self._size + len(raw) <= _MAX_BYTES:
                self._manifests[store.address, key] = raw
                self._size += len(raw)
        return raw


_caches = WeakKeyDictionary[Store, ManifestCache]()


def download_manifest(store: Store, key: str) -> bytes | None:
    cache = _caches.get(store)
    return store.get(key) if cache is None else cache.download(store, key)
