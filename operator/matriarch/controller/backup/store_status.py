"""Build `status.backup.stores` and the store conditions from the results of maintenance Jobs. Pure."""

from __future__ import annotations

from collections.abc import Mapping
from datetime import datetime, timedelta
from typing import Any

from matriarch.api.backup.schedule import BackupScheduleSpec
from matriarch.api.cluster.defaults import RETENTION_DAYS, retention
from matriarch.common.plural import counted
from matriarch.common.progress import size
from matriarch.common.text_limits import MAX_CONDITION_MESSAGE, MAX_SHORT_TEXT, MAX_STATUS_TEXT
from matriarch.controller.backup import archive_bases
from matriarch.controller.backup.context import BackupContext
from matriarch.controller.backup.restorability import is_damaged_in_store
from matriarch.controller.jobs.status import JobStatus
from matriarch.controller.schedule.cron import kept_days
from matriarch.decide.backup.record import BackupRecord
from matriarch.decide.backup.retention import MIN_DAYS
from matriarch.decide.backup.store_maintenance import Expiry, expiry_verdict, shows_no_access
from matriarch.decide.condition_types import ConditionType
from matriarch.decide.conditions import Condition
from matriarch.decide.objects import parse_time, rfc3339, without_none
from matriarch.decide.restore import wal_gaps
from matriarch.decide.restore.wal_gaps import WalGap
from matriarch.decide.waits import WaitState
from matriarch.jobs import result

_MAX_LISTED = 20  # items that are reported individually
ACCEPT = "matriarch.dev/accept-store"
"""The cluster annotation with which a user acknowledges a store's data loss. Its value is `<store>@<lostSince>`."""


def with_job_result(
    entry: dict[str, Any], job_status: JobStatus, now: datetime, *, with_other_credentials: bool = False
) -> dict[str, Any]:
    """Return the store's status entry, updated with the state of its maintenance Job."""
    job = job_status.outcome("store check", now)
    report = job_status.report
    if job.state is WaitState.ABSENT:
        return failed(entry, "The Job was deleted before its result was read.", now)
    if job.state is WaitState.RUNNING:
        return entry | {"error": job.message[:MAX_STATUS_TEXT]} if job.message else entry
    if job.state is WaitState.FAILED or report is None or report.tend is None:
        earlier_failures = int(entry.get("failures") or 0)
        no_access = shows_no_access(job.reason, earlier_failures, with_other_credentials=with_other_credentials)
        return failed(entry, job.message, now, no_access=no_access)
    return _succeeded(entry, report.tend, now)


def failed(entry: dict[str, Any], reason: str, now: datetime, *, no_access: bool = False) -> dict[str, Any]:
    if no_access:
        entry = entry | {"accessError": reason[:MAX_STATUS_TEXT]}
    return entry | {
        "finishedAt": rfc3339(now),
        "failures": int(entry.get("failures") or 0) + 1,
        "error": reason[:MAX_STATUS_TEXT],
    }


def _succeeded(entry: dict[str, Any], report: result.MaintenanceResult, now: datetime) -> dict[str, Any]:
    finished_at = rfc3339(now)
    updated = {k: v for k, v in entry.items() if k not in ("failures", "error", "accessError", "lost", "otherKeys")}
    updated |= {"finishedAt": finished_at, "lookedAt": finished_at, "backups": report.backups}
    if report.other_keys:
        updated["otherKeys"] = [{"keyId": key, "backups": count} for key, count in report.other_keys.items()]
    if report.lost:  # keep the recorded contents, so that the next check still expects them
        since = entry.get("lostSince")
        if since is None or since == entry.get("accepted"):  # a loss after an accepted one must be accepted separately
            since = finished_at
        updated |= {"lost": [text[:MAX_STATUS_TEXT] for text in report.lost[:_MAX_LISTED]], "lostSince": since}
        if report.head is not None:  # accepting the loss accepts every gap up to this sequence number
            updated["sequence"] = max(entry.get("sequence") or 0, report.head.sequence)
    else:
        updated.pop("lostSince", None)
        if report.head is not None:
            updated |= {
                "sequence": report.head.sequence,
                "newestBackup": report.head.id,
                "manifestSha256": report.head.sha256,
            }
        if report.wal is not None and report.wal.newest is not None:
            updated["newestSegment"] = report.wal.newest

    checked_at = entry.get("startedAt") or finished_at
    if report.wal is not None:
        updated["wal"] = _wal(entry.get("wal") or {}, report.wal, finished_at) | _recoverable(report.wal, checked_at)
    elif "wal" in updated:  # the Job found no archive to check
        updated["wal"] = {k: v for k, v in updated["wal"].items() if k not in ("gaps", "gapsUnknown")}
        updated["wal"] |= {"checkedAt": checked_at, "windows": [], "bases": []}
    return updated


def _wal(before: Mapping[str, Any], wal: result.WalResult, finished_at: str) -> dict[str, Any]:
    status: dict[str, Any] = {
        "step": wal.step,
        "goingFiles": wal.going,
        "goingBytes": wal.going_bytes,
        "keptFiles": wal.kept,
        "keptBytes": wal.kept_bytes,
        "keptFrom": wal.before,
        "keptFor": wal.because[:MAX_SHORT_TEXT] or None,
        "nextAt": rfc3339(wal.again),
        "frozen": wal.frozen[:MAX_STATUS_TEXT] if wal.frozen else None,
        "frozenSince": (before.get("frozenSince") or finished_at) if wal.frozen else None,
        "gaps": None if wal.gaps is None else [_gap(gap) for gap in wal.gaps],
        "gapsUnknown": wal.unsure,
        "oldestBackupAt": rfc3339(wal.oldest_backup),
        "oldestBackupSchedule": wal.oldest_schedule,
    }
    deletion = {k: before[k] for k in ("deletedFiles", "deletedBytes", "deletedAt") if k in before}
    if wal.deleted:
        deletion = {"deletedFiles": wal.deleted, "deletedBytes": wal.deleted_bytes, "deletedAt": finished_at}
    return without_none(status) | deletion


def _recoverable(wal: result.WalResult, checked_at: str) -> dict[str, Any]:
    if wal.bases is None:
        return {}
    return {
        "checkedAt": checked_at,
        "windows": [{"since": rfc3339(since), "until": rfc3339(until)} for since, until in wal.windows],
        "bases": [
            {"id": base.id, "finishedAt": rfc3339(base.finished), "timeline": base.timeline, "lsn": base.lsn}
            for base in wal.bases
        ],
    }


def _gap(gap: result.GapResult) -> dict[str, Any]:
    return without_none(
        {"since": rfc3339(gap.since), "lacking": gap.lacking[:MAX_SHORT_TEXT], "until": rfc3339(gap.until)}
    )


def conditions(context: BackupContext, stores: list[dict[str, Any]]) -> list[Condition]:
    store_conditions = []
    if stores:
        store_conditions.append(_intact_condition(context.name, stores, _earlier_damage(context)))
    archive = context.archive
    if archive is not None:
        entry = next((e for e in stores if e["name"] == archive.name), {})
        wal = entry.get("wal") or {}
        status, reason, message = expiry_verdict(
            Expiry(
                now=context.now,
                automatic=archive.expires,
                ran=bool(wal),
                frozen=wal.get("frozen"),
                frozen_since=parse_time(wal.get("frozenSince")),
                failures=int(entry.get("failures") or 0),
                error=entry.get("error") or "",
                outcome=_outcome(wal),
                oldest_backup=parse_time(wal.get("oldestBackupAt")),
                needed_days=_needed_days(context, archive.window_days),
                holder=_explain_oldest_backup(context, wal),
            )
        )
        store_conditions.append(Condition(ConditionType.WAL_EXPIRY, status, reason, message[:MAX_CONDITION_MESSAGE]))
        if (gap := archive_bases.reported_gap(context)) is not None:
            store_conditions.append(wal_gaps.condition([gap]))
        elif (gaps := _archive_gaps(wal)) is not None:
            store_conditions.append(wal_gaps.condition(gaps))
    return store_conditions


def _needed_days(context: BackupContext, window_days: int) -> int:
    """The backup at the start of the window is up to twice as old as the window."""
    specs = [BackupScheduleSpec.model_validate(schedule["spec"]) for schedule in context.schedules]
    rules = [kept_days(spec, context.now, least_count=MIN_DAYS) for spec in specs if spec.method == "physical"]
    store_days = [retention(spec).store_days or 0 for spec in specs]
    return max(RETENTION_DAYS, 2 * window_days, *rules, *store_days)


def _explain_oldest_backup(context: BackupContext, wal: Mapping[str, Any]) -> str:
    if (schedule := wal.get("oldestBackupSchedule")) is None:
        reason = "belongs to no schedule"
    elif any(resource["metadata"]["name"] == schedule for resource in context.schedules):
        reason = f"is pinned or was the last to be verified, or the retention of BackupSchedule {schedule} is on hold"
    else:
        reason = f"belongs to BackupSchedule {schedule}, which no longer exists"
    return (
        f"{size(wal.get('keptBytes') or 0)} of WAL are kept for {wal.get('keptFor')}. The oldest physical backup, "
        f"from {wal.get('oldestBackupAt')}, {reason}. Set retention.storeDays on a physical BackupSchedule, or run "
        "`matriarch delete-backup`."
    )


def _archive_gaps(wal: Mapping[str, Any]) -> list[WalGap] | str | None:
    """Return the gaps in the archive, the reason why they are unknown, or None before the first check."""
    if wal.get("gaps") is None:
        return wal.get("gapsUnknown")
    return [
        WalGap(since=since, until=parse_time(gap.get("until")), lacking=gap["lacking"])
        for gap in wal["gaps"]
        if (since := parse_time(gap["since"])) is not None
    ]


def _outcome(wal: Mapping[str, Any]) -> str:
    kept = f"{wal.get('keptFiles', 0)} files are kept; the oldest is needed by {wal.get('keptFor') or 'nothing'}."
    if not wal.get("goingFiles"):
        return kept
    when = f" and will be deleted after {wal['nextAt']}" if wal.get("nextAt") else ""
    return f"{wal['goingFiles']} files ({size(wal.get('goingBytes') or 0)}) are no longer needed{when}; {kept}"


def _earlier_damage(context: BackupContext) -> list[BackupRecord]:
    """Return the recent damaged Backups that a good one has followed. BackupHealthy reports the others."""
    newest_good = max((b.finished_at for b in context.own if b.is_good and b.finished_at), default=None)
    if newest_good is None:
        return []
    since = context.now - timedelta(days=RETENTION_DAYS)
    return [b for b in context.own if is_damaged_in_store(b) and b.finished_at and since < b.finished_at < newest_good]


def _intact_condition(cluster: str, stores: list[dict[str, Any]], damaged: list[BackupRecord]) -> Condition:
    for entry in stores:
        if entry.get("lost"):
            more = f" And {len(entry['lost']) - 1} more." if len(entry["lost"]) > 1 else ""
            message = (
                f"Store {entry['name']} has lost data: {entry['lost'][0]}{more} It was emptied, rolled back "
                "or tampered with, so deletion from it is suspended. See "
                "docs/runbooks/MatriarchBackupStoreLost.md. To acknowledge the loss after investigating: "
                f"kubectl annotate dbc {cluster} --overwrite {ACCEPT}={entry['name']}@{entry['lostSince']}"
            )
            return Condition(ConditionType.STORE_INTACT, "False", "BackupsLost", message[:MAX_CONDITION_MESSAGE])
    if damaged:
        first = damaged[0]
        message = (
            f"{counted(len(damaged), 'earlier backup')} cannot be restored. Backup {first.name}: {first.failure_mark}"
        )
        return Condition(ConditionType.STORE_INTACT, "False", "EarlierBackupDamaged", message[:MAX_CONDITION_MESSAGE])
    for entry in stores:
        if entry.get("failures"):
            message = f"Store {entry['name']} could not be checked: {entry.get('error', '')}"
            return Condition(ConditionType.STORE_INTACT, "Unknown", "NotChecked", message[:MAX_CONDITION_MESSAGE])
    if not all(entry.get("lookedAt") for entry in stores):
        return Condition(
            ConditionType.STORE_INTACT, "Unknown", "FirstLook", "The stores are being checked for the first time."
        )
    return Condition(ConditionType.STORE_INTACT, "True", "Intact", "No store has lost a backup or WAL.")
