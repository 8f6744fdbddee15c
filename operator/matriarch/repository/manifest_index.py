"""Read a store's manifests on demand.

The key of a manifest has its sequence number and its backup's ID. One listing therefore shows which backups exist and
in which order they were completed, and only the manifests that matter need to be downloaded.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass

from matriarch.common.errors import Corrupt, MatriarchError, Refused
from matriarch.common.workers import map_ahead
from matriarch.repository.manifest import FullManifest, Manifest
from matriarch.repository.manifest_cache import download_manifest
from matriarch.repository.stores.base import PARALLEL_REQUESTS, Store

NEIGHBORS = 8
"""Backups can overlap, and clocks differ. A search by time or position therefore also reads this many adjacent ones."""
_MAX_BATCH = 256
_BYTES_IN_FLIGHT = 8 << 20  # The manifest of a database with very many tables has megabytes.


@dataclass(frozen=True, slots=True)
class BrokenManifest:
    """An unreadable manifest. It is reported, and neither it nor its data is deleted."""

    key: str
    error: MatriarchError

    @property
    def id(self) -> str:
        return id_in_key(self.key)


def id_in_key(key: str) -> str:
    """Return the backup ID in the key of a manifest or a tombstone."""
    return key.removesuffix(".json").rpartition("-")[2]


def sequence_in_key(key: str) -> int:
    """Return the sequence number in the key of a manifest or a tombstone, or 0 if it has none."""
    digits = key.rpartition("/")[2].partition("-")[0]
    return int(digits) if digits.isdecimal() else 0


class ManifestIndex:
    """The manifests that one listing showed. `keys` has the newest first, and `broken` those found unreadable so far.

    `on_read` sees each manifest before its details are dropped. It is called from several threads.
    """

    def __init__(self, store: Store, on_read: Callable[[FullManifest], None] = lambda _: None) -> None:
        self._store = store
        self._on_read = on_read
        self._read: dict[str, Manifest | None] = {}
        self.broken: list[BrokenManifest] = []
        self.keys: list[str] = []
        largest = 1
        for entry in store.list("manifests"):
            self.keys.append(entry.key)
            largest = max(largest, entry.size)
        self.keys.sort(key=sequence_in_key, reverse=True)
        self._workers = max(1, min(PARALLEL_REQUESTS, _BYTES_IN_FLIGHT // largest))

    def read(self, keys: Iterable[str]) -> list[Manifest]:
        """Download manifests in parallel. Broken ones, and those deleted since the listing, are left out."""
        keys = list(keys)
        new = [key for key in keys if key not in self._read]
        self._read.update(zip(new, map_ahead(self.download, new, self._workers), strict=True))
        return [manifest for key in keys if (manifest := self._read[key]) is not None]

    def download(self, key: str) -> Manifest | None:
        """Read one manifest without keeping it."""
        try:
            if (raw := download_manifest(self._store, key)) is None:
                return None
            manifest = FullManifest.parse(raw, where=key)
        except (Corrupt, Refused) as error:
            self.broken.append(BrokenManifest(key, error))
            return None
        self._on_read(manifest)
        return manifest.light

    def get(self, backup_id: str) -> Manifest | None:
        ending = f"-{backup_id}.json"
        return next(iter(self.read(key for key in self.keys if key.endswith(ending))), None)

    def recent(self) -> list[Manifest]:
        return self.read(self.keys[:NEIGHBORS])

    def walk(self, keys: Sequence[str] | None = None) -> Iterator[Manifest]:
        """Yield these manifests, or else all of them, newest first. They are read in growing batches."""
        keys = self.keys if keys is None else keys
        start = 0
        size = NEIGHBORS
        while batch := keys[start : start + size]:
            yield from self.read(batch)
            start += size
            size = min(2 * size, _MAX_BATCH)

    def keys_from(self, is_early_enough: Callable[[Manifest], bool]) -> list[str]:
        """Return the keys from shortly above the newest backup that is early enough, which is found by bisection."""
        if any(map(is_early_enough, self.recent())):
            return self.keys
        # An unreadable manifest counts as early, so that it cannot hide a newer one.
        boundary = bisect_left(self.keys, x=True, key=lambda key: all(map(is_early_enough, self.read([key]))))
        return self.keys[max(0, boundary - NEIGHBORS) :]
