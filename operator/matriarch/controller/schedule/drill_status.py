"""Build the drill fields of a BackupSchedule's status. Pure."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from matriarch.api.backup.drill import ANNOTATION
from matriarch.api.backup.schedule import BackupSchedule
from matriarch.common.text_limits import MAX_STATUS_TEXT
from matriarch.controller.backup.context import BackupContext
from matriarch.controller.schedule import cron, drill_job
from matriarch.decide.backup.objectives import ARCHIVE_DELAY
from matriarch.decide.objects import parse_time, rfc3339, status_of, without_none
from matriarch.decide.public_errors import public_message
from matriarch.decide.restore.drill import DrillPlan, FinishedDrill, LastDrill
from matriarch.decide.restore.retention_hold import blocking_drill, hold_message, is_conclusive
from matriarch.jobs import result
from matriarch.jobs.drill_spec import DrillResult
from matriarch.kube.client import Object

MAX_RECORDS = 10
"""The number of drill records in a status.

Besides the latest records, two always stay: the newest passed drill, whose backup retention keeps, and the newest
conclusive drill, which may put retention on hold.
"""


def drill_status(
    resource: Object, plan: DrillPlan, context: BackupContext, report: result.Result | None, backup: Object | None
) -> dict[str, Any]:
    """Return the fields `drill`, `lastDrill` and `drills`. `backup` is the Backup of the starting or running drill."""
    previous = status_of(resource)
    status = _present(resource, plan, context, backup)
    records = [_public_record(record) for record in previous.get("drills") or ()]
    last = _public_record(previous["lastDrill"]) if "lastDrill" in previous else None
    if plan.ended is not None:
        active = (previous.get("drill") or {}).get("active") or {}
        measurements = report.drill if report is not None and plan.ended.passed else None
        last = _record(plan.ended, context, measurements, backup, active.get("archiveBehindSeconds"))
        records = kept_records([last, *records])
    fields = {"drill": status or None, "lastDrill": last, "drills": records or None}
    return without_none(fields)


def stored_message(message: str, reason: str) -> str:
    """Return the message of an earlier drill. An operator before 0.8 stored what a failed query had returned."""
    return public_message(message, reason, "the Job's log of the next drill")[:MAX_STATUS_TEXT]


def _public_record(record: Mapping[str, Any]) -> dict[str, Any]:
    if "message" not in record:
        return dict(record)
    return {**record, "message": stored_message(record["message"], record.get("reason", ""))}


def kept_records(records: list[dict[str, Any]]) -> list[dict[str, Any]]:
    passed = next((n for n, r in enumerate(records) if r.get("result") == "Passed"), None)
    conclusive = next((n for n, r in enumerate(records) if is_conclusive(_last(r))), None)
    stay = {n for n in (passed, conclusive) if n is not None}
    others = [n for n in range(len(records)) if n not in stay][: MAX_RECORDS - len(stay)]
    return [records[n] for n in sorted([*stay, *others])]


def _last(record: Mapping[str, Any]) -> LastDrill:
    return LastDrill(
        passed=record.get("result") == "Passed",
        backup=record.get("backup") or "",
        reason=record.get("reason") or "",
        message=record.get("message") or "",
        planned="scheduledFor" in record,
    )


def retention_hold_reason(schedule: BackupSchedule, status: Mapping[str, Any]) -> str:
    """Return why a failed drill puts retention on hold, or an empty string if retention may delete.

    The hold ends when the user removes the spec field or the annotation that requested the drill.
    """
    blocking = blocking_drill(map(_last, status.get("drills") or ()))
    if blocking is None:
        return ""
    asked = schedule.spec.drill is not None or (not blocking.planned and ANNOTATION in schedule.metadata.annotations)
    return hold_message(blocking, schedule.metadata.name) if asked else ""


def _present(resource: Object, plan: DrillPlan, context: BackupContext, backup: Object | None) -> dict[str, Any]:
    schedule = BackupSchedule.model_validate(resource)
    before = status_of(resource).get("drill") or {}
    active = None if plan.ended is not None else before.get("active")
    if active is not None and plan.job_seen:
        active = {**active, "jobSeen": True}
    if plan.begin is not None and backup is not None:
        active = {
            "backup": plan.begin.backup,
            "job": drill_job.name_of(schedule, backup["metadata"]["uid"], context.now.isoformat()),
            "startedAt": rfc3339(context.now),
            "scheduledFor": rfc3339(plan.begin.scheduled),
            "archiveBehindSeconds": drill_job.archive_behind(context, backup),
        }
        active = without_none(active)
    fields = {
        "since": rfc3339(plan.since),
        "timing": cron.timing(schedule, schedule.spec.drill.cron) if schedule.spec.drill else None,
        "nextRun": rfc3339(plan.next_run),
        "lastRun": rfc3339(plan.last_run),
        "handled": plan.handled,
        "active": active,
    }
    return without_none(fields)


def _record(
    ended: FinishedDrill, context: BackupContext, figures: DrillResult | None, backup: Object | None, behind: int | None
) -> dict[str, Any]:
    record: dict[str, Any] = {
        "backup": ended.backup,
        "backupId": status_of(backup).get("id"),
        "result": "Passed" if ended.passed else "Failed",
        "reason": ended.reason or "Unknown",
        "message": ended.message[:MAX_STATUS_TEXT],
        "startedAt": rfc3339(ended.started),
        "finishedAt": rfc3339(context.now),
        "scheduledFor": rfc3339(ended.scheduled),
    }
    if figures is not None:
        newest = parse_time(figures.newest_transaction)
        record |= {
            "downloadSeconds": figures.download,
            "replaySeconds": figures.replay,
            "checkSeconds": figures.checks,
            "rtoSeconds": round(figures.recovery, 3),
            "rpoSeconds": _rpo(figures.age, behind),
            "newestTransactionAt": rfc3339(newest),
            "sizeBytes": figures.size,
            "tables": figures.tables,
            "queries": figures.queries,
            "lsn": figures.lsn,
            "timeline": figures.timeline,
        }
    return without_none(record)


def _rpo(age: float, behind: int | None) -> float:
    """Return the measured RPO in seconds, which is the smaller of two upper bounds.

    The age of the newest transaction overstates the loss for an idle database. In that case the archive has no backlog,
    which gives the tighter bound.
    """
    return age if behind is None else min(age, float(behind + ARCHIVE_DELAY))


def latest(status: Mapping[str, Any], *, asked: bool) -> Mapping[str, Any] | None:
    """Return the record of the latest drill, if it is still relevant.

    A scheduled drill is ignored once `spec.drill` is removed, because no later drill would ever supersede its result.
    """
    last: Mapping[str, Any] | None = status.get("lastDrill")
    return last if asked or last is None or "scheduledFor" not in last else None


def drill_gauges(status: Mapping[str, Any], *, asked: bool, overdue: bool) -> dict[str, float]:
    """Return the drill gauges of one schedule by metric name. Unknown values are omitted."""
    last = latest(status, asked=asked)
    drills = status.get("drills") or ()
    gauges: dict[str, float] = {}
    if last is not None or overdue or (status.get("drill") or {}).get("nextRun"):
        gauges["matriarch_drill_overdue"] = float(overdue)
    if last is not None:
        gauges["matriarch_drill_failed"] = float(last.get("result") != "Passed")
    good = next((d for d in drills if d.get("result") == "Passed"), None)
    if good is None:
        return gauges
    finished = parse_time(good.get("finishedAt"))
    if finished is not None:
        gauges["matriarch_drill_last_success_timestamp_seconds"] = finished.timestamp()
    for name, field in _FIELDS.items():
        if (value := good.get(field)) is not None:
            gauges[f"matriarch_drill_{name}_seconds"] = float(value)
    return gauges


_FIELDS = {
    "download": "downloadSeconds",
    "replay": "replaySeconds",
    "check": "checkSeconds",
    "rto": "rtoSeconds",
    "rpo": "rpoSeconds",
}
