"""Report as a condition whether WAL archiving keeps up. Pure."""

from __future__ import annotations

from matriarch.decide.cluster import rollout
from matriarch.decide.cluster.facts import ClusterSnapshot, Instance
from matriarch.decide.condition_types import ConditionType
from matriarch.decide.conditions import Condition

# Seconds that a completed WAL file may wait. Added to archive_timeout, a longer wait misses the promised RPO.
MAX_ARCHIVE_DELAY = 60.0


def condition(facts: ClusterSnapshot) -> Condition | None:
    """Return the ArchivingWal condition, or None if the cluster does not archive.

    The message contains no metrics. They change constantly and are reported elsewhere in the status.
    """
    if not facts.desired.archives and facts.desired.archive_trouble:
        message = (
            "WAL is not archived, so a restore loses all writes since its backup. Archiving had stored "
            f"nothing, and was stopped before WAL could fill the volumes: {facts.desired.archive_trouble} "
            "Fix that and take a physical Backup to restart archiving, or set "
            "spec.backup.walArchive.enabled: false."
        )
        return Condition(ConditionType.ARCHIVING_WAL, "False", "ArchiveGivenUp", message)
    if not facts.desired.archives:
        return None
    holder = facts.primary
    if holder is not None and _needs_restart(holder):
        message = (
            f"No WAL is archived until {holder.name} restarts with the archive's settings, so point-in-time recovery "
            f"does not cover current writes.{_hold_note(facts)}"
        )
        return Condition(ConditionType.ARCHIVING_WAL, "False", "WaitingForRestart", message)
    archive = holder.agent.archive if holder is not None and holder.agent is not None else None
    if archive is None:
        message = "No instance reports on WAL archiving yet: it starts once the primary runs in an updated Pod."
        return Condition(ConditionType.ARCHIVING_WAL, "Unknown", "NotStarted", message)
    assert holder is not None
    if archive.reason == "NotStarted":  # The archiver of a new cluster starts before initdb.
        return Condition(ConditionType.ARCHIVING_WAL, "Unknown", "NotStarted", f"{holder.name} has no WAL yet.")
    if archive.error:
        message = (
            f"{holder.name} cannot archive its WAL: {archive.error.rstrip('.')}. "
            "It keeps retrying and discards no WAL, so "
            f"its volume fills up meanwhile.{_hold_note(facts)}"
        )
        return Condition(ConditionType.ARCHIVING_WAL, "False", archive.reason or "StoreUnavailable", message)
    if archive.oldest_pending > MAX_ARCHIVE_DELAY:
        message = (
            f"{holder.name} writes WAL faster than it archives it, so losing the whole cluster would lose "
            "more than a minute of writes. The store or its network is too slow, or maxRate is too low; see "
            "status.walArchive."
        )
        return Condition(ConditionType.ARCHIVING_WAL, "False", "ArchiveBehind", message)
    return Condition(
        ConditionType.ARCHIVING_WAL, "True", "Archiving", f"{holder.name} archives its WAL within a minute."
    )


def _needs_restart(primary: Instance) -> bool:
    if primary.agent is None:
        return False
    if "archive_mode" in primary.agent.pending:  # PostgreSQL offers no WAL, so the archiver may look healthy
        return primary.agent.pending["archive_mode"][0] == "off"
    fails = primary.agent.archive is None or bool(primary.agent.archive.error)
    return fails and primary.pod is not None and primary.pod.lacks_archive_secrets


def _hold_note(facts: ClusterSnapshot) -> str:
    if not rollout.is_held(facts):
        return ""
    return (
        f" holdRestarts delays a pending restart until {facts.restarts_held_until:%Y-%m-%d %H:%M} UTC; "
        f"`matriarch restart {facts.desired.cluster}` starts it now."
    )
