"""Check a cluster's recovery objectives (RPO and RTO) against its backups, its WAL archive and its drills.

All durations are in seconds. Pure.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from datetime import datetime
from typing import Literal

ARCHIVE_DELAY = 60
"""The most that a working archive lags behind.

Slices take 20 s. Where they fail, the agent closes the segment within 45 s of a write. See docs/backup/backups.md.
"""


@dataclass(frozen=True, slots=True, kw_only=True)
class DrillMeasurement:
    """The latest drill of one schedule."""

    schedule: str
    finished: datetime
    passed: bool
    rto: float | None = None
    rpo: float | None = None


@dataclass(frozen=True, slots=True)
class Exposure:
    seconds: float | None
    cause: str


@dataclass(frozen=True, slots=True, kw_only=True)
class ObjectiveFacts:
    """The inputs of the compliance check."""

    now: datetime
    rpo: int | None
    rto: int | None
    covered_until: datetime | None
    """When the newest good backup started. It does not contain later commits."""
    archive: bool
    """Whether WAL is archived, and the same store has a physical backup to replay it onto."""
    archive_works: bool
    archive_waits: int
    """Seconds that the oldest completed WAL file has waited to be stored."""
    drills: tuple[DrillMeasurement, ...]
    lost: str | None = None
    """A store that has lost backups or WAL. None of its backups counts as good."""
    schedule: str | None = None
    """One of the cluster's BackupSchedules."""
    drill_schedule: str | None = None
    """One that has `spec.drill`."""
    has_unrestorable: bool = False
    """Whether a backup does not count because it failed to restore."""
    of_members: Exposure | None = None
    """Set for a multi-primary or sharded cluster, which has no archive of its own."""
    shipped_until: datetime | None = None
    """The time up to which a SQLite cluster's changes are in an intact store."""
    obstacle: str | None = None
    """Why the stores restore nothing now. See `recovery_point.obstacle`."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Compliance:
    """The result of the compliance check.

    `exposure` is the seconds of writes that would be lost if everything but the store were lost now. It is None if
    there is no backup.
    """

    status: Literal["True", "False", "Unknown"]
    reason: str
    message: str
    exposure: float | None
    drill: DrillMeasurement | None


def exposure(facts: ObjectiveFacts) -> float | None:
    if facts.obstacle is not None:
        return None
    if facts.of_members is not None:
        return facts.of_members.seconds
    if facts.archive and facts.archive_works:
        return float(facts.archive_waits + ARCHIVE_DELAY)
    stored_until = max(filter(None, (facts.covered_until, facts.shipped_until)), default=None)
    if stored_until is None:
        return None
    return max((facts.now - stored_until).total_seconds(), 0.0)


def check_objectives(facts: ObjectiveFacts) -> Compliance:
    """Check the objectives. Messages contain no values that change with time, which avoids needless status writes."""
    lost = exposure(facts)
    drill = _preferred_drill(facts)
    status, reason, message = _verdict(facts, lost, drill)
    return Compliance(status=status, reason=reason, message=message, exposure=lost, drill=drill)


def _preferred_drill(facts: ObjectiveFacts) -> DrillMeasurement | None:
    """Return the drill of the recovery path that a user would choose.

    A passed drill that meets both objectives is preferred. Otherwise the newest passed drill is returned.
    """
    good = [d for d in facts.drills if d.passed]
    meeting = [d for d in good if _meets_objective(d.rto, facts.rto) and _meets_objective(d.rpo, facts.rpo)]
    return newest(meeting or good)


def newest(drills: Iterable[DrillMeasurement]) -> DrillMeasurement | None:
    return max(drills, key=lambda d: (d.finished, d.schedule), default=None)


def _meets_objective(measured: float | None, wanted: int | None) -> bool:
    return wanted is None or measured is None or measured <= wanted


def _verdict(
    facts: ObjectiveFacts, lost: float | None, drill: DrillMeasurement | None
) -> tuple[Literal["True", "False", "Unknown"], str, str]:
    caused_by_drill = facts.has_unrestorable and drill is None and bool(facts.drills)
    if facts.rpo is not None and (lost is None or lost > facts.rpo) and not caused_by_drill:
        return "False", "RpoMissed", f"More than {facts.rpo} s of writes could be lost: {exposure_cause(facts)}"
    if drill is None and facts.drills:
        failed = newest(facts.drills)
        assert failed is not None
        return (
            "False",
            "DrillFailed",
            f"Restores are unverified: the latest drill of BackupSchedule {failed.schedule} failed.",
        )
    if drill is None and facts.drill_schedule:
        return (
            "Unknown",
            "NotDrilled",
            f"The first drill of BackupSchedule {facts.drill_schedule} has not finished yet.",
        )
    if drill is None:
        return "Unknown", "NotDrilled", "No drill has measured a restore yet: set spec.drill of a BackupSchedule."
    if not _meets_objective(drill.rto, facts.rto):
        message = (
            f"The latest drill of BackupSchedule {drill.schedule} took {drill.rto:.0f} s to restore, more "
            f"than the {facts.rto} s of spec.objectives.rto: use physical backups, and take them more often "
            "if much WAL is replayed."
        )
        return "False", "RtoMissed", message
    if not _meets_objective(drill.rpo, facts.rpo):
        message = (
            f"The latest drill of BackupSchedule {drill.schedule} restored data that was {drill.rpo:.0f} s "
            f"old, more than the {facts.rpo} s of spec.objectives.rpo: back up more often, or archive WAL."
        )
        return "False", "RpoMissed", message
    return "True", "Met", "The potential data loss and the results of the latest drill are within the objectives."


def exposure_cause(facts: ObjectiveFacts) -> str:
    if facts.obstacle is not None:
        return facts.obstacle
    if facts.of_members is not None:
        return facts.of_members.cause
    if facts.archive and facts.archive_works:
        return "WAL waits to be archived, or the objective is below the normal archiving delay of one minute."
    if facts.archive:
        return "WAL is not archived, or the archive has a gap; see the conditions ArchivingWal and WalContinuous."
    if facts.shipped_until is not None:
        return "changes are shipped too late; see the condition Shipping and spec.replication.syncIntervalMilliseconds."
    if facts.lost is not None:
        return f"store {facts.lost} has lost data, so none of its backups counts; see the condition StoreIntact."
    if facts.covered_until is None and facts.schedule:
        return f"BackupSchedule {facts.schedule} has no good backup yet. To take one now, run `matriarch backup`."
    if facts.covered_until is None:
        return "there is no good backup. Create a BackupSchedule."
    return (
        f"the newest good backup began at {facts.covered_until:%Y-%m-%dT%H:%M:%SZ}. Back up more often, or "
        "take physical backups to the first of spec.backup.stores, which starts WAL archiving if that store "
        "is a bucket. For SQLite, see the condition Shipping instead."
    )
