"""Notes in a cluster's folder of who deletes there, by which two that share it see each other: see decide.sharing."""

from __future__ import annotations

from datetime import datetime

from matriarch.backup.format import canonical
from matriarch.backup.reasons import Reason
from matriarch.backup.store import Store
from matriarch.decide import sharing
from matriarch.errors import Unavailable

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
    """As decide.sharing.shared, for the cluster of this UID or, where it is empty, a person. `now`: the store's."""
    seen = {e.key.rpartition("/")[2].removesuffix(".json"): e.modified for e in store.list(NOTES)}
    return sharing.shared(uid, seen, now)
