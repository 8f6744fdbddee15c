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
    if not facts.desired.archives and facts.desired.archive_trouble:
        message = (
            "WAL is not archived, so a restore loses all writes since its backup. Archiving had started "
            f"automatically, and was stopped before WAL could fill the volumes: {facts.desired.archive_trouble} "
            "Fix that and take a physical Backup to restart archiving, or set "
            "spec.backup.walArchive.enabled: false."
        )
        return Condition("ArchivingWal", "False", "ArchiveGivenUp", message)
    if not facts.desired.archives:
        return None
    holder = facts.get(facts.holder) if facts.holder is not None else None
    archive = holder.agent.archive if holder is not None and holder.agent is not None else None
    if archive is None:
        message = "No instance reports on WAL archiving yet: it starts once the primary runs in an updated Pod."
        return Condition("ArchivingWal", "Unknown", "NotStarted", message)
    assert holder is not None
    if archive.error:
        message = (
            f"{holder.name} cannot archive its WAL: {archive.error} It keeps retrying and discards no WAL, so "
            "its volume fills up meanwhile."
        )
        return Condition("ArchivingWal", "False", archive.reason or "StoreUnavailable", message)
    if archive.oldest_pending > LATE:
        message = (
            f"{holder.name} writes WAL faster than it archives it, so losing the whole cluster would lose "
            "more than a minute of writes. The store or its network is too slow, or maxRate is too low; see "
            "status.walArchive."
        )
        return Condition("ArchivingWal", "False", "ArchiveBehind", message)
    return Condition("ArchivingWal", "True", "Archiving", f"{holder.name} archives its WAL within a minute.")
