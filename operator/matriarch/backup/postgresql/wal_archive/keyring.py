"""Manage the data keys of the WAL archive: generate one each day, and open those of existing objects.

Each process uses one data key per day, wrapped with the cluster's key, because a key service would otherwise be called
for every segment. Each object carries the slots of its data key, so reading it needs only the object and a key
encryption key.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterable, Mapping
from typing import Any

from matriarch.common.errors import Refused
from matriarch.repository.crypto.keys import Dek, Kek, open_slots
from matriarch.repository.manifest_reader import added_slots
from matriarch.repository.stores.base import Entry

DAY = 86400.0  # seconds

Slots = tuple[Mapping[str, str], ...]


class Keyring:
    """A thread-safe set of keys. The first of `keys` wraps new data keys, and all of them open existing ones.

    `reread` returns the current keys, because the Secret can be replaced while the process runs for months. The new key
    wraps from then on, and the earlier keys can still open. Nothing changes if `reread` raises Refused or returns a
    public key first.
    """

    def __init__(
        self, keys: Iterable[Kek], now: Callable[[], float], reread: Callable[[], Iterable[Kek]] | None = None
    ) -> None:
        self._keys = tuple(keys)
        self._reread = reread
        self._now = now
        self._lock = threading.Lock()
        self._opened_keys: dict[str, Dek] = {}
        self._current: tuple[float, Dek, Slots] | None = None

    @property
    def encrypts(self) -> bool:
        return bool(self._keys)

    def current(self) -> tuple[Dek, Slots]:
        """Return today's data key and its slots."""
        day = self._now() // DAY
        with self._lock:
            self._renew()
            if self._current is None or self._current[0] != day:
                dek = Dek.generate()
                self._current = (day, dek, (self._keys[0].wrap(dek),))
                self._opened_keys[dek.id] = dek
            return self._current[1:]

    def _renew(self) -> None:
        if self._reread is None or not self._keys:
            return
        try:
            fresh = tuple(self._reread())
        except Refused:
            return
        if fresh and fresh[0].opens and fresh[0].id != self._keys[0].id:
            ids = {key.id for key in fresh}
            self._keys = (*fresh, *(key for key in self._keys if key.id not in ids))
            self._current = None

    def open(
        self,
        dek_id: str,
        slots: Iterable[Mapping[str, Any]],
        read: Callable[[str], bytes | None],
        list_folder: Callable[[str], Iterable[Entry]],
    ) -> Dek:
        """Return an object's data key, from its own slots or from one added to the store later and loaded by `read`.

        Raises Refused (KeyMissing, WrongKey) or Corrupt (ManifestCorrupt).
        """
        with self._lock:
            if (cached := self._opened_keys.get(dek_id)) is not None:
                return cached
            self._renew()  # A replica wraps nothing, but compares files that the primary wrote with a new key.
        all_slots = list(slots)
        all_slots += added_slots(dek_id, all_slots, self._keys, read, list_folder)
        dek = open_slots(dek_id, all_slots, self._keys, what="The WAL")
        with self._lock:
            self._opened_keys[dek_id] = dek
        return dek
