"""Whether two clusters keep their backups in one folder, where the retention of one takes what the other needs.

Neither name nor database system tells them apart: a replica cluster in another Kubernetes has those of its source, and
with the same store the same folder. Nor does the UID alone: a cluster that was deleted and created again over its
volumes has another one, and goes on in its own folder. But by the UID of before nobody comes any more. Pure.
"""

from __future__ import annotations

from collections.abc import Mapping
from datetime import datetime, timedelta

from matriarch.decide.backup.store_maintenance import LONGEST_PAUSE, STARVED

AWAY: timedelta = STARVED + 2 * LONGEST_PAUSE
"""Who was not here for so long is gone: the Jobs of one that lives come more often. Less than FROZEN_LONG, or somebody
would be called for a cluster that was only created again."""


def shared(own: str, seen: Mapping[str, datetime], now: datetime) -> str | None:
    """Why nothing may be deleted, as a sentence; None where nobody else is here.

    `seen`: when the cluster of each UID was here last. `own` is empty for a person, who means whoever came last.
    """
    alive = {uid: at for uid, at in seen.items() if now - at < AWAY}
    own = own or max(alive, key=lambda uid: (alive[uid], uid), default="")
    last, other = max(((at, uid) for uid, at in alive.items() if uid != own), default=(now, ""))
    if not other:
        return None
    return (
        f"Another DatabaseCluster (UID {other}) keeps its backups in this folder too, so nothing is deleted that it "
        "may need: give one of the two a prefix of its own. If that one is gone, this passes by itself after "
        f"{last + AWAY:%Y-%m-%d %H:%M} UTC."
    )
