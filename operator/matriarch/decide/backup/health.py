"""Compute a cluster's BackupHealthy condition."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from typing import Literal

from matriarch.decide.backup import emptied
from matriarch.decide.backup.emptied import Emptying
from matriarch.decide.objects import rfc3339

STORE_INACCESSIBLE = "StoreInaccessible"


@dataclass(frozen=True, slots=True, kw_only=True)
class HealthFacts:
    """The inputs of a cluster's BackupHealthy condition."""

    configured: bool
    now: datetime
    last_success: datetime | None
    last_failure: datetime | None
    is_failure_last_in_its_store: bool = False
    """Whether only other stores have a newer backup."""
    last_failure_name: str = ""
    last_failure_message: str = ""
    last_suspect: datetime | None = None
    last_suspect_name: str = ""
    last_suspect_failure: str | None = None
    """Why that backup did not restore, if its defect is not a bad page."""
    due: Mapping[str, datetime | None]
    """For each schedule that is not suspended, the newest scheduled time that is at least OVERDUE_AFTER ago.

    Later times are left out, because an hourly schedule always has one. The value is None if no such time has come yet.
    """
    succeeded: Mapping[str, datetime | None]
    """When the newest good backup of each schedule finished. One schedule's backups do not count for another."""
    archives: bool | None = None
    """Whether WAL is archived, or None if there is no bucket for it."""
    archive_trouble: str = ""
    """Why WAL archiving was abandoned, if it was."""
    replaced: bool = False
    """Whether the data was restored or upgraded, and no good backup leads to it yet."""
    archive_problem: str | None = None
    """A sentence on why the WAL archive has no usable base backup."""
    store_problem: str | None = None
    """A sentence on why a store with backups cannot be accessed."""
    emptying: Emptying | None = None
    """The newest logical backup is of an emptied database, and no Restore has followed it."""
    running_name: str = ""
    broken: Mapping[str, str] = field(default_factory=dict)
    """For each schedule that is not suspended but can never make a backup, a sentence that explains why."""


OVERDUE_AFTER = timedelta(hours=2)
"""A scheduled backup is overdue if it is not complete this long after its time. This allows for a slow backup."""


def backup_health(facts: HealthFacts) -> tuple[Literal["True", "False", "Unknown"], str, str]:
    """Return the status, reason and message of the cluster's BackupHealthy condition."""
    if not facts.configured:
        return (
            "False",
            "NotConfigured",
            "This cluster has no backup store: set spec.backup.stores and create a BackupSchedule.",
        )

    # The newest attempt failed, or has a defect.
    has_failed_last = facts.last_failure is not None and (
        facts.last_success is None or facts.last_failure > facts.last_success
    )
    if has_failed_last or facts.is_failure_last_in_its_store:
        return "False", "LastBackupFailed", f"Backup {facts.last_failure_name} failed: {facts.last_failure_message}"
    if facts.last_suspect is not None and (facts.last_success is None or facts.last_suspect > facts.last_success):
        if facts.last_suspect_failure is not None:
            message = f"Backup {facts.last_suspect_name} is not good: fix the cause and take another."
            return "False", "LastBackupUnrestorable", f"{message} {facts.last_suspect_failure}"
        return (
            "False",
            "LastBackupSuspect",
            (
                f"Pages of Backup {facts.last_suspect_name} fail their checksum, so it does not count as good. "
                "Check the source instance's disk."
            ),
        )

    if facts.store_problem is not None:
        return "False", STORE_INACCESSIBLE, facts.store_problem

    # No backup leads to the current data.
    if facts.replaced:
        until = f"Backup {facts.running_name} is complete" if facts.running_name else "there is a new Backup"
        return (
            "False",
            "DataReplaced",
            f"The data was restored or upgraded. New writes cannot be restored until {until}.",
        )
    if facts.archive_problem is not None:
        until = f"Backup {facts.running_name} is complete" if facts.running_name else "there is a new physical Backup"
        return "False", "NoBaseBackup", f"{facts.archive_problem} New writes cannot be restored until {until}."

    if facts.emptying is not None and facts.emptying.is_problem(facts.now):
        advice = f"If the data was lost, restore Backup {facts.emptying.last_with_data.backup}."
        return "False", emptied.REASON, f"{facts.emptying.message} {advice}"

    # A schedule does not produce its backups.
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
            f"BackupSchedule {name} was due at {rfc3339(due)} and has completed no backup since.",
        )
    if facts.broken:  # manual backups and those of other schedules do not make up for this one
        name = min(facts.broken)
        return "False", "InvalidSchedule", f"BackupSchedule {name} makes no backups: {facts.broken[name]}"

    if facts.last_success is None:
        if not facts.due:
            return "False", "NoBackup", "This cluster has never been backed up: create a BackupSchedule or a Backup."
        return "Unknown", "NoBackupYet", "The first scheduled backup has not completed yet."
    advice = ""
    if facts.archive_trouble:
        advice = f" Later writes would be lost with the volumes, because WAL is not archived: {facts.archive_trouble}"
    elif facts.archives is False:
        advice = (
            " Later writes would be lost with the volumes. A physical Backup to the first store starts "
            "WAL archiving, which reduces that loss to a minute."
        )
    if not facts.due:
        message = f"The newest backup is from {rfc3339(facts.last_success)}; no further backups are scheduled.{advice}"
        return "True", "BackedUpByHand", message
    return "True", "BackedUp", f"The newest backup is from {rfc3339(facts.last_success)}.{advice}"


def newest(times: Iterable[datetime | None]) -> datetime | None:
    """Return the newest of the times, ignoring unknown ones."""
    return max((time for time in times if time is not None), default=None)
