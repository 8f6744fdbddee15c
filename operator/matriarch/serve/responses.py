"""Convert the store's contents and the operations of `matriarch serve` into responses. Pure."""

from __future__ import annotations

from datetime import UTC, datetime
from urllib.parse import quote

from matriarch.common.typed_time import to_rfc3339
from matriarch.decide.migration.deploy_backups import deploy_after_manifest
from matriarch.repository.manifest import Manifest
from matriarch.repository.names import parse_timestamp
from matriarch.repository.stored_backup import StoredBackup
from matriarch.serve.operations import Operation
from matriarch.web import models
from matriarch.web.responses import timestamp
from matriarch.web.routes import BACKUPS, RESTORES

NAMESPACE = "local"


def backup_name(manifest: Manifest) -> str:
    return manifest.body.resource or manifest.body.name


def finished(manifest: Manifest) -> models.Time:
    return timestamp(parse_timestamp(manifest.body.finished))


def stored_backup(cluster: str, stored: StoredBackup, *, verified: bool = False) -> models.Backup:
    manifest = stored.manifest
    body = stored.manifest.body
    operation = Operation(
        "Backup",
        backup_name(manifest),
        manifest=manifest,
        state="Complete",
        message=" ".join(body.warnings),
        started=parse_timestamp(body.started),
        completed=parse_timestamp(body.finished),
    )
    return {**backup(cluster, operation), "verified": verified and stored.is_good, "defect": stored.problem or None}


def backup(cluster: str, operation: Operation) -> models.Backup:
    body = operation.manifest.body if operation.manifest is not None else None
    return {
        "backupId": body.file if body else None,
        "id": body.id if body else None,
        "name": operation.name,
        "namespace": NAMESPACE,
        "cluster": cluster,
        "method": "physical" if body and body.physical else "logical",
        "state": operation.state,
        "message": operation.message,
        "created": timestamp(operation.started),
        "started": timestamp(operation.started),
        "completed": timestamp(operation.completed) if operation.completed else None,
        "sizeBytes": body.size if body else None,
        "storedBytes": body.stored_size if body else None,
        "rows": body.rows if body and not body.physical else None,
        "encrypted": body.encryption is not None if body else None,
        "verified": False,
        "suspect": bool(body and body.suspect),
        "defect": None,
        "store": None,
        "expires": None,
        "beforeDeploy": deploy_after_manifest(body.schedule) if body else None,
        "progress": _progress(operation),
        "watch": f"{BACKUPS}/{quote(operation.name, safe='')}",
    }


def restore(cluster: str, operation: Operation) -> models.Restore:
    manifest = operation.manifest  # None until the backup is chosen
    target = operation.recovery_target
    return {
        "backupId": manifest.body.file if manifest else operation.requested_backup,
        "backup": backup_name(manifest) if manifest else None,
        "name": operation.name,
        "namespace": NAMESPACE,
        "cluster": operation.target or cluster,
        "inPlace": operation.target is None,
        "state": operation.state,
        "message": operation.message,
        "created": timestamp(operation.started),
        "started": timestamp(operation.started),
        "completed": timestamp(operation.completed) if operation.completed else None,
        "recoveryTime": models.Time(to_rfc3339(target.value)) if target and target.kind == "time" else None,
        "safetyBackup": None,
        "steps": [],
        "progress": _progress(operation),
        "watch": f"{RESTORES}/{quote(operation.name, safe='')}",
    }


def _progress(operation: Operation) -> models.Progress | None:
    if operation.completed is not None:
        return None
    status = operation.tracker.read().to_status(timestamp(datetime.now(UTC)))
    return {
        "step": status.get("step"),
        "percent": status.get("percent"),
        "estimatedCompletion": status.get("estimatedCompletion"),
    }
