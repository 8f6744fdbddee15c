"""Detect two clusters that share a folder, from the notes that each leaves before it deletes.

See `decide.backup.sharing`.
"""

from __future__ import annotations

from datetime import datetime

from matriarch.common.errors import Unavailable
from matriarch.common.reasons import Reason
from matriarch.decide.backup import sharing
from matriarch.repository.crypto.format import canonical
from matriarch.repository.stores.base import Store

NOTES = "tended"
"""Folder with one note for each cluster that has ever used the store: `tended/<uid>.json`."""


def write_note(store: Store, uid: str) -> None:
    """Write this cluster's note. Call it before planning deletions, so that concurrent runs are detected."""
    key = f"{NOTES}/{uid}.json"
    try:
        store.put(key, canonical({"format": 1}))
    except Unavailable as error:
        if error.reason != Reason.STORE_FULL or store.size(key) is None:
            raise  # on a full store the old note suffices: freeing space must not need space


def shared(store: Store, uid: str, now: datetime) -> str | None:
    """Apply `decide.backup.sharing.check_shared_folder` for this cluster UID (empty: a user). `now` is the store's
    time.
    """
    seen = {e.key.rpartition("/")[2].removesuffix(".json"): e.modified for e in store.list(NOTES)}
    return sharing.check_shared_folder(uid, seen, now)
