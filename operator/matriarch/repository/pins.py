"""Keep a copy of a cluster's pins in its folder, for the commands that delete backups without Kubernetes.

The labels of the Backup resources decide, and each check of the store copies them. The record is overwritten, because
that Job may be unable to delete. It is not authenticated, since it only ever keeps backups. Older releases ignore it.
"""

from __future__ import annotations

import contextlib
import json
import logging
from collections.abc import Iterable

from matriarch.common.errors import Corrupt, MatriarchError
from matriarch.common.reasons import Reason
from matriarch.repository.catalog import PINS
from matriarch.repository.crypto.format import canonical
from matriarch.repository.stores.base import Store

log = logging.getLogger(__name__)


def read_pins(store: Store) -> tuple[str, ...]:
    """Return the pinned backups' IDs, or their resources' names. Raises Corrupt."""
    if (raw := store.get(PINS)) is None:
        return ()
    with contextlib.suppress(ValueError, KeyError, TypeError, RecursionError):
        if isinstance(pinned := json.loads(raw)["pinned"], list):
            return tuple(map(str, pinned))
    raise Corrupt(
        f"{PINS} in {store.address} is damaged, so any backup may be pinned. The cluster's next check of the store "
        "repairs it. If the cluster is gone, delete that object.",
        reason=Reason.OBJECT_CORRUPT,
    )


def write_pins(store: Store, pinned: Iterable[str]) -> None:
    """Write only a change. A failure must not stop the check of the store, which tries again on its next run."""
    pinned = tuple(sorted(pinned))
    with contextlib.suppress(Corrupt):
        if read_pins(store) == pinned:
            return
    try:
        store.put(PINS, canonical({"format": 1, "pinned": list(pinned)}))
    except MatriarchError as error:
        log.warning("The store cannot record which backups are pinned: %s", error)
