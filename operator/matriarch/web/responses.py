"""Convert Backups, Restores and Migrations into responses, which clients can use without knowing Kubernetes."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from datetime import UTC, datetime
from typing import Any
from urllib.parse import quote

from matriarch.decide.backup.record import (
    BackupRecord,
    parse_backups,
    verified_backup_ids,
)
from matriarch.decide.health.cluster import assess_cluster
from matriarch.decide.migration.deploy_backups import deploy_after_resource
from matriarch.decide.migration.progress import is_history_outdated
from matriarch.decide.objects import status_of
from matriarch.kube.client import Object
from matriarch.web import models
from matriarch.web.health import BACKUP_TYPES, backup_faults
from matriarch.web.routes import BACKUPS, RESTORES

CONDITIONS = (*BACKUP_TYPES, "BackupsEncrypted", "BackupKeySaved", "WalExpiry", "ObjectivesMet")
"""The DatabaseCluster conditions that concern backups."""


def timestamp(time: datetime) -> models.Time:
    return models.Time(f"{time.astimezone(UTC):%Y-%m-%dT%H:%M:%SZ}")


def window(start: datetime, end: datetime) -> models.RecoveryWindow:
    """Keep a fraction of a second: before a gap, only the exact end restores the last commit."""
    first, last = (time.astimezone(UTC).isoformat().replace("+00:00", "Z") for time in (start, end))
    return {"start": models.Time(first), "end": models.Time(last)}


def address(obj: Object) -> str:
    """Return the URL path at which a client can poll a Backup or a Restore."""
    metadata = obj["metadata"]
    path = BACKUPS if obj["kind"] == "Backup" else RESTORES
    return f"{path}/{quote(metadata['name'], safe='')}?namespace={quote(metadata['namespace'], safe='')}"


def backup(
    obj: Object, *, proven: frozenset[str] = frozenset(), expiring: Mapping[str, models.Time] | None = None
) -> models.Backup:
    """Return the response for one Backup. `expiring` maps file names to the time when retention deletes them."""
    record = BackupRecord.parse(obj)
    status = record.status
    metadata = obj["metadata"]
    file = status.get("backupName")
    return {
        "backupId": file,
        "id": status.get("id"),
        "name": metadata["name"],
        "namespace": metadata["namespace"],
        "cluster": obj["spec"]["cluster"],
        "method": record.method,
        "state": status.get("phase") or "Pending",
        "message": _message(obj),
        "created": metadata["creationTimestamp"],
        "started": status.get("startedAt"),
        "completed": status.get("finishedAt"),
        "sizeBytes": status.get("sizeBytes"),
        "storedBytes": status.get("storedBytes"),
        "rows": status.get("rows"),
        "encrypted": status.get("encrypted"),
        "verified": record.id in proven and not record.is_unrestorable,
        "suspect": _condition(obj, "Suspect").get("status") == "True",
        "defect": record.defect.message if record.defect else None,
        "store": record.store or obj["spec"].get("store"),
        "expires": (expiring or {}).get(file or ""),
        "beforeDeploy": deploy_after_resource(obj),
        "progress": _progress(status),
        "watch": address(obj),
    }


def restore(obj: Object) -> models.Restore:
    status = status_of(obj)
    metadata = obj["metadata"]
    spec = obj["spec"]
    return {
        "backupId": status.get("backupName"),
        "backup": (spec["source"].get("backup") or {}).get("name"),
        "name": metadata["name"],
        "namespace": metadata["namespace"],
        "cluster": spec["target"]["cluster"],
        "inPlace": "inPlace" in spec,
        "state": status.get("phase") or "Pending",
        "message": _message(obj),
        "created": metadata["creationTimestamp"],
        "started": status.get("startedAt"),
        "completed": status.get("finishedAt"),
        "recoveryTime": (spec.get("recoveryTarget") or {}).get("time"),
        "safetyBackup": status.get("safetyBackup"),
        "steps": _steps(status),
        "progress": _progress(status),
        "watch": address(obj),
    }


def backups(
    found: Iterable[Object], restores: Iterable[Object], schedules: Iterable[Object], most: int
) -> models.Backups:
    """Return the list response with at most `most` backups, newest first. `total` counts all of them."""
    ordered = sorted(found, key=lambda b: (b["metadata"]["creationTimestamp"], b["metadata"]["name"]), reverse=True)
    schedules = tuple(schedules)
    proven = verified_backup_ids(parse_backups(ordered), restores, schedules)
    expiring: dict[str, models.Time] = {}
    for schedule in schedules:
        retention = status_of(schedule).get("retention") or {}
        for entry in retention.get("expiring") or ():
            expiring[entry["backup"]] = entry["after"]
    return {
        "total": len(ordered),
        "backups": [backup(b, proven=proven, expiring=expiring) for b in ordered[:most]],
    }


def health(cluster: Object, schedules: Iterable[Object], now: datetime) -> models.Health:
    """Return the health response. `healthy` needs positive evidence, so it is false while the state is unknown."""
    status = status_of(cluster)
    backup_status = status.get("backup") or {}
    archive = status.get("walArchive")
    runs = [
        (status_of(schedule)["nextRun"], schedule["metadata"]["name"])
        for schedule in schedules
        if status_of(schedule).get("nextRun") and not schedule["spec"].get("suspend")
    ]
    upcoming = min(runs, default=None)
    conditions = [condition for kind in CONDITIONS if (condition := _condition(cluster, kind))]
    assessment = assess_cluster(cluster, now)
    problems = backup_faults(assessment)
    backup_healthy = _condition(cluster, "BackupHealthy")
    if backup_healthy.get("status") not in ("True", "False"):
        problems.append("The cluster's backup health is not known yet.")
    success = occurrence(backup_status.get("lastSuccessAt"), now)
    return {
        "assessment": assessment,
        "healthy": not problems,
        "message": " ".join(problems) or backup_healthy.get("message") or "",
        "cluster": cluster["metadata"]["name"],
        "namespace": cluster["metadata"]["namespace"],
        "lastSuccess": {**success, "backupId": backup_status.get("lastBackupName")} if success is not None else None,
        "lastFailure": occurrence(backup_status.get("lastFailureAt"), now),
        "nextRun": {"at": upcoming[0], "schedule": upcoming[1]} if upcoming is not None else None,
        "walArchive": _wal_archive(archive) if archive is not None else None,
        "conditions": [
            {
                "type": condition["type"],
                "status": condition["status"],
                "reason": condition["reason"],
                "message": condition.get("message"),
            }
            for condition in conditions
        ],
    }


def _wal_archive(status: Mapping[str, Any]) -> models.WalArchive:
    return {
        "lastStoredAt": status.get("lastStoredAt"),
        "lastSegment": status.get("lastSegment"),
        "pending": status.get("pending"),
        "message": status.get("message"),
    }


def migrations(cluster: Object, found: Iterable[Object]) -> models.Migrations:
    """Return the state of a cluster's Migrations. `upToDate` is false if there is none, because nothing is known."""
    entries = [_migration(obj) for obj in sorted(found, key=lambda obj: obj["metadata"]["name"])]
    return {
        "assessment": assess_cluster(cluster, datetime.now(UTC)),
        "upToDate": bool(entries) and all(entry["upToDate"] for entry in entries),
        "cluster": cluster["metadata"]["name"],
        "namespace": cluster["metadata"]["namespace"],
        "migrations": entries,
    }


def _migration(obj: Object) -> models.Migration:
    status = status_of(obj)
    ready = _condition(obj, "Ready")
    current = status.get("observedGeneration") == obj["metadata"]["generation"]
    history = {} if is_history_outdated(obj) else status.get("history") or {}
    findings: list[models.StatementFinding] = [
        {"migration": finding["migration"], "kind": finding["kind"], "message": finding["message"]}
        for finding in status.get("findings") or ()
    ]
    has_readable_history = obj["spec"].get("tool") != "command"
    return {
        "name": obj["metadata"]["name"],
        "upToDate": has_readable_history and current and ready.get("status") == "True",
        "state": (status.get("phase") if current else None) or "Pending",
        "reason": ready.get("reason"),
        "message": ready.get("message") or "",
        "checked": (status.get("run") or {}).get("finishedAt"),
        "backup": status.get("backup"),
        "appliedCount": history.get("appliedCount"),
        "pendingCount": history.get("pendingCount"),
        "latest": history.get("latest"),
        "pending": history.get("pending") or [],
        "failed": history.get("failed") or [],
        "changed": history.get("changed") or [],
        "missing": history.get("missing") or [],
        "outOfOrder": history.get("outOfOrder") or [],
        "invalidIndexes": status.get("invalidIndexes") or [],
        "findings": findings if history.get("pendingCount") else [],
        "history": [
            {"name": entry["name"], "deployed": entry.get("deployedAt"), "backup": entry.get("backup")}
            for entry in status.get("deployHistory") or ()
        ],
        "run": {
            "steps": _steps(status),
            "findings": findings,
            "warnings": history.get("warnings") or [],
            "rehearsal": [_rehearsed(timing) for timing in status.get("rehearsal") or ()],
            "deployed": [
                {"name": timing["name"], "milliseconds": timing["milliseconds"]}
                for timing in status.get("deployed") or ()
            ],
        },
    }


def _rehearsed(timing: Mapping[str, Any]) -> models.RehearsedMigration:
    return {
        "name": timing["name"],
        "milliseconds": timing["milliseconds"],
        "lock": timing.get("lock"),
        "lost": timing.get("lost") or [],
        "changed": timing.get("changed") or [],
        "notCompared": timing.get("notCompared") or [],
    }


def _steps(status: Mapping[str, Any]) -> list[models.StepSummary]:
    steps = status.get("steps") or ()
    return [{"name": step["name"], "state": step["state"], "message": step.get("message")} for step in steps]


def occurrence(at: models.Time | None, now: datetime) -> models.Occurrence | None:
    if at is None:
        return None
    return {"at": at, "ageSeconds": max(0, int((now - datetime.fromisoformat(at)).total_seconds()))}


def _condition(obj: Object, kind: str) -> Mapping[str, Any]:
    return next((c for c in status_of(obj).get("conditions") or () if c["type"] == kind), {})


def _message(obj: Object) -> str:
    error = status_of(obj).get("error") or {}
    return str(error.get("message") or _condition(obj, "Ready").get("message") or "")


def _progress(status: Mapping[str, Any]) -> models.Progress | None:
    """Return the progress of the running Job, if there is one."""
    progress = status.get("progress") or {}
    if not progress or status.get("finishedAt"):
        return None
    return {
        "step": progress.get("step"),
        "percent": progress.get("percent"),
        "estimatedCompletion": progress.get("estimatedCompletion"),
    }
