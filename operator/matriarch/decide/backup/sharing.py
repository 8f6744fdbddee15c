"""Detect two clusters that back up to the same folder, where one's retention would delete what the other needs.

Neither the name nor the system identifier distinguishes them. A replica cluster in another Kubernetes cluster has the
same ones as its source, and thus the same folder if it uses the same store. The UID alone is not enough either, because
a cluster that was deleted and recreated on its volumes has a new UID but continues in its own folder. In that case,
however, the old UID never shows up again. Pure.
"""

from __future__ import annotations

from collections.abc import Mapping
from datetime import datetime, timedelta

from matriarch.decide.backup.store_maintenance import MAX_PAUSE, OVERDUE_AFTER

GONE_AFTER: timedelta = OVERDUE_AFTER + 2 * MAX_PAUSE
"""A cluster that has not visited the folder for this long is gone, because a live cluster's Jobs run more often.

This must be less than MAX_FROZEN_TIME, or a cluster that was merely recreated would raise an alert.
"""


def check_shared_folder(own: str, seen: Mapping[str, datetime], now: datetime) -> str | None:
    """Return a sentence that explains why nothing may be deleted, or None if no other cluster uses the folder.

    `seen` maps each cluster's UID to its last visit. `own` is empty for a manual run, which acts for the cluster that
    visited last.
    """
    alive = {uid: at for uid, at in seen.items() if now - at < GONE_AFTER}
    own = own or max(alive, key=lambda uid: (alive[uid], uid), default="")
    last, other = max(((at, uid) for uid, at in alive.items() if uid != own), default=(now, ""))
    if not other:
        return None
    return (
        f"Another DatabaseCluster (UID {other}) keeps its backups in this folder too, so nothing is deleted: "
        "give one of the two its own prefix. If that cluster is gone, deletion resumes automatically after "
        f"{last + GONE_AFTER:%Y-%m-%d %H:%M} UTC."
    )
