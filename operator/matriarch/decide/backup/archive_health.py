"""Report as a condition whether WAL archiving keeps up. Pure."""

from __future__ import annotations

from matriarch.decide.cluster.facts import ClusterSnapshot
from matriarch.decide.conditions import Condition

# Seconds that a completed WAL file may wait. Added to archive_timeout, a longer wait misses the promised RPO.
LATE = 60.0


def condition(facts: ClusterSnapshot) -> Condition | None:
    """Return the ArchivingWal condition, or None if the cluster does not archive.

    The message contains no metrics. They change constantly and are reported elsewhere in the status.
    """
    if not facts.wish.archives and facts.wish.archive_trouble:
        message = (
            "Nothing is archived, so a restore loses what was written since its backup. An archive that nobody asked "
            f"for was given up before it fills the volumes: {facts.wish.archive_trouble} Mend that and make a physical "
            "Backup, which tries it again, or set spec.backup.walArchive.enabled: false."
        )
        return Condition("ArchivingWal", "False", "ArchiveGivenUp", message)
    if not facts.wish.archives:
        return None
    holder = facts.get(facts.holder) if facts.holder is not None else None
    told = holder.agent.archive if holder is not None and holder.agent is not None else None
    if told is None:
        message = "No instance says anything of its archive yet: it begins when its Pod was replaced and leads."
        return Condition("ArchivingWal", "Unknown", "NotStarted", message)
    assert holder is not None
    if told.error:
        message = (
            f"{holder.name} cannot store its WAL: {told.error} It is tried again all the time and nothing is dropped, "
            "so the volume fills meanwhile."
        )
        return Condition("ArchivingWal", "False", told.reason or "StoreUnavailable", message)
    if told.oldest_pending > LATE:
        message = (
            f"{holder.name} writes more WAL than it stores, so a loss of the whole cluster would lose more than a "
            "minute. The store, its network or maxRate is too slow; see status.walArchive."
        )
        return Condition("ArchivingWal", "False", "ArchiveBehind", message)
    return Condition("ArchivingWal", "True", "Archiving", f"{holder.name} stores what it writes within a minute.")
