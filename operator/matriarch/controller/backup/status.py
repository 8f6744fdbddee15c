"""Build the status of a Backup from its previous status, the plan and the Job's result."""

from __future__ import annotations

from collections.abc import Mapping
from datetime import datetime
from typing import Any

from matriarch.api.backup.spec import MAX_WARNING_LENGTH, MAX_WARNINGS, BackupStatus
from matriarch.common.text_limits import MAX_CONDITION_MESSAGE
from matriarch.decide.backup.plan import BackupPlan
from matriarch.decide.condition_types import ConditionType
from matriarch.decide.conditions import Condition, common_status, readiness_conditions
from matriarch.decide.jobs import Phase
from matriarch.decide.objects import rfc3339, status_of, without_none
from matriarch.decide.sqlite.backup import is_sqlite_backup
from matriarch.decide.verdict import Verdict
from matriarch.jobs import result
from matriarch.kube.client import Object

JOBS_OWN = ("progress",)
"""Status fields that the Job writes under its own field manager. The controller never applies them."""


def one_shot_status(resource: Object, phase: Phase, verdict: Verdict, now: datetime, *more: Condition) -> Object:
    """Return the status fields that Backups and Restores share.

    Besides Ready, Reconciling and Stalled, a finished one gets Complete or Failed, so that `kubectl wait
    --for=condition=Complete` works.
    """
    desired = readiness_conditions(verdict)
    ending: Object = {"finishedAt": rfc3339(now)} if phase.over else {}
    if phase is Phase.COMPLETE:
        desired.append(Condition(ConditionType.COMPLETE, "True", verdict.reason, verdict.message))
        if verdict.reason == "Suspect":
            desired.append(Condition(ConditionType.SUSPECT, "True", "PageChecksums", verdict.message))
    elif phase is Phase.FAILED:
        desired.append(Condition(ConditionType.FAILED, "True", verdict.reason, verdict.message))
        ending["error"] = {"reason": verdict.reason, "message": verdict.message[:MAX_CONDITION_MESSAGE]}
    return common_status(resource, phase, [*desired, *more], now) | ending


def backup_status(
    backup: Object,
    plan: BackupPlan,
    *,
    now: datetime,
    job: str | None,
    begun: Mapping[str, Any],
    report: result.Result | None,
) -> dict[str, Any]:
    """Return the whole status that the controller applies. `begun` holds the fields chosen when the backup begins."""
    status = {key: value for key, value in status_of(backup).items() if key not in JOBS_OWN}
    status |= {**begun, **one_shot_status(backup, plan.phase, plan.verdict, now)}
    if plan.jobs_created:
        status["attempt"] = plan.jobs_created
    if plan.job_seen and job is not None:
        status["job"] = job
    elif not plan.finished:
        status.pop("job", None)  # the next Job has not been observed yet
    status["lacksSince"] = rfc3339(plan.lacks_since)
    if plan.phase is Phase.COMPLETE and report is not None and report.backup is not None:
        status |= result_fields(report.backup)
        if report.warnings:
            status["warnings"] = [warning[:MAX_WARNING_LENGTH] for warning in report.warnings[:MAX_WARNINGS]]
    return without_none(status)


def file_count(status: BackupStatus) -> int:
    """Return the number of files in a physical backup, or 0."""
    return (status.physical.files or 0) if status.physical is not None else 0


def restored_size(status: BackupStatus) -> int:
    """Return the bytes that a restore needs, or 0 if unknown.

    For an incremental backup, this includes the data inherited from its parents.
    """
    whole = status.physical.whole_bytes if status.physical is not None else None
    return whole or status.size_bytes or 0


def result_fields(backup: result.BackupResult) -> dict[str, Any]:
    """Convert the engine's result for a complete backup into status fields."""
    fields = {
        "id": backup.id,
        "backupName": backup.name,
        "location": backup.location,
        "manifestSha256": backup.manifest_sha256,
        "startedAt": rfc3339(backup.started),
        "finishedAt": rfc3339(backup.finished),
        "sizeBytes": backup.size,
        "storedBytes": backup.stored_size,
        "sha256": backup.sha256,
        "encrypted": backup.encrypted,
        "keyId": backup.key_id,
        "instance": backup.instance,
        "lsn": backup.snapshot_lsn,
        "timeline": backup.timeline,
        "systemIdentifier": backup.system_identifier,
        "postgresVersion": backup.server_version,
        "databases": backup.database_count or len(backup.databases) or None,
        "tables": backup.tables if backup.physical is None else None,
        "rows": backup.rows if backup.physical is None else None,
        "bookkeepingRows": backup.bookkeeping_rows or None,
        "physical": _physical(backup.physical) if backup.physical is not None else None,
    }
    if is_sqlite_backup(backup.name):
        fields |= dict.fromkeys(("lsn", "timeline", "postgresVersion"))
    return without_none(fields)


def _physical(found: result.PhysicalResult) -> dict[str, Any]:
    fields: dict[str, Any] = {
        "startLsn": found.start_lsn,
        "files": found.files,
        "pages": found.pages,
        "pagesChecked": found.pages_checked,
        "badPages": found.bad_pages,
        "type": found.type,
        "parent": found.parent,
        "increments": found.increments if found.parent is not None else None,
        "fullBecause": found.full_because,
        "wholeBytes": found.whole_size,
    }
    return without_none(fields)
