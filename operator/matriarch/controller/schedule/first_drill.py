"""Take a backup before a drill that would otherwise test a database from before its data arrived.

A schedule's first backup starts as soon as the cluster runs, so it usually precedes the migrations and the data. The
drill stays due until the new Backup has ended, which the Backup's own timeouts ensure. If that one fails or is empty
too, the drill runs anyway. It accepts a database without tables unless the cluster is known to have had one.
"""

from __future__ import annotations

from matriarch.api.backup.schedule import BackupSchedule
from matriarch.common.digests import short_digest
from matriarch.common.reasons import Reason
from matriarch.controller.backup import base_backup
from matriarch.controller.backup.context import BackupContext, is_base, is_finished
from matriarch.decide.backup.record import (
    BackupRecord,
)
from matriarch.decide.objects import annotations_of, rfc3339, status_of
from matriarch.decide.topology.schedule import SCHEDULE_OF
from matriarch.resources.backup import SCHEDULED_FOR


def awaited_backup(schedule: BackupSchedule, context: BackupContext) -> str | None:
    """Return the name of the Backup that the next drill waits for, which may not exist yet. Pure."""
    # The name changes when a drill ends, so each drill takes at most one backup.
    last = schedule.status.last_drill
    identity = f"{schedule.metadata.uid}/{last.finished_at if last is not None else ''}"
    name = f"{schedule.metadata.name}-drill-{short_digest(identity, length=8)}"
    if (backup := context.backup_named(name)) is not None:
        return None if is_finished(backup) else name

    is_members_copy = SCHEDULE_OF in schedule.metadata.labels  # Only the parent's schedule takes backups.
    if schedule.spec.suspend or is_members_copy or not base_backup.can_start(context):
        return None
    return name if _lacks_backup_with_data(schedule, context) else None


def has_had_tables(context: BackupContext) -> bool:
    """Return whether a backup or a drill has found a table, also in an earlier cluster of this name. Pure.

    The evidence lasts: a schedule always keeps the record of its newest passed drill.
    """
    findings = [backup.status for backup in context.records]
    for schedule in context.schedules:
        findings += status_of(schedule).get("drills") or ()
    return any(found.get("tables") for found in findings)


def _lacks_backup_with_data(schedule: BackupSchedule, context: BackupContext) -> bool:
    own = [b for b in context.records if b.schedule == schedule.metadata.name]
    if not own:  # Its Backups were deleted, or it took no immediate one because the cluster already had a backup.
        return schedule.status.last_run is not None or schedule.spec.immediate is not False
    complete = [backup for backup in own if backup.can_attempt_restore]
    if not complete:
        return any(_is_immediate(backup, schedule) and not is_finished(backup.resource) for backup in own)
    return all(_may_precede_data(backup, schedule, context) for backup in complete)


def _is_immediate(backup: BackupRecord, schedule: BackupSchedule) -> bool:
    return annotations_of(backup.resource).get(SCHEDULED_FOR) == rfc3339(schedule.metadata.creation_timestamp)


def _may_precede_data(backup: BackupRecord, schedule: BackupSchedule, context: BackupContext) -> bool:
    if is_base(context, backup):  # The drill replays the archived WAL.
        return False
    # A physical backup does not count its tables, so only a drill finds it empty.
    drills = schedule.status.drills or ()
    found_empty = {drill.backup for drill in drills if drill.reason == Reason.EMPTY_BACKUP or drill.tables == 0}
    is_empty = backup.status.get("tables") == 0 or backup.name in found_empty
    return is_empty or _is_immediate(backup, schedule)
