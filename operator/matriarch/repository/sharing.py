"""Notes in a cluster's folder of who deletes there, by which two that share it see each other: see
decide.backup.sharing.
"""

from __future__ import annotations

from datetime import datetime

from matriarch.common.errors import Unavailable
from matriarch.common.reasons import Reason
from matriarch.decide.backup import sharing
from matriarch.repository.crypto.format import canonical
from matriarch.repository.stores.base import Store

NOTES = "tended"
"""Folder of the notes, one for each cluster that ever was here: `tended/<uid>.json`."""


def note(store: Store, uid: str) -> None:
    """Before each look for what may go: of two that come at the same time, one sees the other."""
    key = f"{NOTES}/{uid}.json"
    try:
        store.put(key, canonical({"format": 1}))
    except Unavailable as error:
        if error.reason != Reason.STORE_FULL or store.size(key) is None:
            raise  # else the former note will do: what makes room must not wait for room


def shared(store: Store, uid: str, now: datetime) -> str | None:
    """Apply `decide.backup.sharing.shared` for this cluster UID (empty: a user). `now` is the store's time."""
    seen = {e.key.rpartition("/")[2].removesuffix(".json"): e.modified for e in store.list(NOTES)}
    return sharing.shared(uid, seen, now)
