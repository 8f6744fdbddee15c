"""Whether a cluster's backups are in order: its condition BackupHealthy."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from typing import Literal


@dataclass(frozen=True, slots=True, kw_only=True)
class HealthFacts:
    """What a cluster's BackupHealthy condition rests on."""

    configured: bool
    now: datetime
    last_success: datetime | None
    last_failure: datetime | None
    last_failure_name: str = ""
    last_failure_message: str = ""
    last_suspect: datetime | None = None
    last_suspect_name: str = ""
    due: Mapping[str, datetime | None]
    """The newest scheduled time of each schedule that is not suspended, of those that are OVERDUE_AFTER ago, for an
    hourly one always has a newer one; None: it has not come yet."""
    succeeded: Mapping[str, datetime | None]
    """When the newest good backup of each schedule ended: one schedule's do not stand in for another's."""
    archives: bool | None = None
    """Whether WAL is archived; None: there is no bucket for it."""
    replaced: bool = False
    """A Restore in place replaced the data, and no good backup is from after it."""
    broken: Mapping[str, str] = field(default_factory=dict)
    """Why a schedule that is not suspended can never make a backup, as a sentence, by its name."""


OVERDUE_AFTER = timedelta(hours=2)
"""A scheduled backup that is not complete this long after its time is overdue; as long as a slow one may take before
somebody should look."""


def backup_health(facts: HealthFacts) -> tuple[Literal["True", "False", "Unknown"], str, str]:
    """Status, reason and message of the cluster's BackupHealthy condition."""
    if not facts.configured:
        return (
            "False",
            "NotConfigured",
            "This cluster has no backup store: set spec.backup.stores and make a BackupSchedule.",
        )
    if facts.last_failure is not None and (facts.last_success is None or facts.last_failure > facts.last_success):
        return "False", "LastBackupFailed", f"Backup {facts.last_failure_name} failed: {facts.last_failure_message}"
    if facts.last_suspect is not None and (facts.last_success is None or facts.last_suspect > facts.last_success):
        return (
            "False",
            "LastBackupSuspect",
            f"Pages of Backup {facts.last_suspect_name} fail their checksum, so it does not count. Look at that disk.",
        )
    if facts.replaced:
        return (
            "False",
            "DataReplaced",
            "A Restore in place replaced the data, and no backup is from after it: make a physical Backup now.",
        )
    late = sorted(
        (due, name)
        for name, due in facts.due.items()
        if due is not None
        and facts.now - due >= OVERDUE_AFTER
        and ((done := facts.succeeded.get(name)) is None or done < due)
    )
    if late:
        due, name = late[0]
        return (
            "False",
            "Overdue",
            f"BackupSchedule {name} was due at {_at(due)} and no backup of it is complete since.",
        )
    if facts.broken:  # good backups of others, or by hand, do not stand in for what it was to make
        name = min(facts.broken)
        return "False", "InvalidSchedule", f"BackupSchedule {name} makes no backups: {facts.broken[name]}"
    if facts.last_success is None:
        if not facts.due:
            return "False", "NoBackup", "No backup was ever made: make a BackupSchedule, or a Backup by hand."
        return "Unknown", "NoBackupYet", "The first scheduled backup has not been made yet."
    lost = ""
    if facts.archives is False:
        lost = (
            " What is written after it would be lost with the volumes: a physical Backup into the first store begins"
            " the WAL archive, which brings that down to a minute."
        )
    if not facts.due:
        message = f"The newest backup is of {_at(facts.last_success)}; no schedule makes more.{lost}"
        return "True", "BackedUpByHand", message
    return "True", "BackedUp", f"The newest backup is of {_at(facts.last_success)}.{lost}"


def _at(time: datetime) -> str:
    return f"{time:%Y-%m-%dT%H:%M:%SZ}"


def newest(times: Iterable[datetime | None]) -> datetime | None:
    """The newest of times of which some may be unknown."""
    return max((time for time in times if time is not None), default=None)
