"""Describe what a cluster can be restored to, from the status of its resources. Pure.

The result is as current as the last repository maintenance. `matriarch verify --recovery` reads the store itself.
"""

from __future__ import annotations

from collections.abc import Sequence
from datetime import UTC, datetime, timedelta

from matriarch.common.errors import Refused
from matriarch.kube.client import Object
from matriarch.repository.records import status as status_of
from matriarch.web import models, responses

MAX_ENTRIES = 20


def recovery(
    cluster: Object, backups: Sequence[Object], schedules: Sequence[Object], restores: Sequence[Object]
) -> models.Recovery:
    name = cluster["metadata"]["name"]
    finished = sorted(status_of(backup)["finishedAt"] for backup in backups if _is_good(backup))
    backup_names = {backup["metadata"]["name"] for backup in backups}
    related = [r for r in map(responses.restore, restores) if r["cluster"] == name or r["backup"] in backup_names]
    drills = [_drill(schedule, drill) for schedule in schedules for drill in status_of(schedule).get("drills") or ()]
    return {
        "cluster": name,
        "namespace": cluster["metadata"]["namespace"],
        "windows": _shipping_window(cluster) or _archive_windows(cluster, backups),
        "oldestBackupAt": finished[0] if finished else None,
        "newestBackupAt": finished[-1] if finished else None,
        "schedules": [_schedule(schedule) for schedule in schedules],
        "drills": sorted(drills, key=lambda drill: drill["completed"] or "", reverse=True)[:MAX_ENTRIES],
        "restores": sorted(related, key=lambda restore: restore["created"] or "", reverse=True)[:MAX_ENTRIES],
    }


def recovery_sources(backups: Sequence[Object], target: Object) -> Sequence[Object]:
    """Return the backups among which `latest` chooses for a recovery target: physical ones that ended before it."""
    physical = [backup for backup in backups if _is_physical(backup) and _is_good(backup)]
    if not physical:
        return backups  # SQLite, or a mistake that the Restore explains
    try:
        time = datetime.fromisoformat(target["time"])
        earlier = [backup for backup in physical if datetime.fromisoformat(status_of(backup)["finishedAt"]) <= time]
    except (KeyError, TypeError, ValueError):  # another kind of target, or a time that the API server rejects
        return physical
    if not earlier:
        oldest = min(status_of(backup)["finishedAt"] for backup in physical)
        message = f"No physical backup ended before {target['time']}: choose a time after {oldest}."
        raise Refused(message, reason="BackupNotFound")
    return earlier


def _is_physical(backup: Object) -> bool:
    return bool(backup["spec"].get("method") == "physical")


def _is_good(backup: Object) -> bool:
    summary = responses.backup(backup)
    return summary["state"] == "Complete" and summary["completed"] is not None and not summary["suspect"]


def _archive_windows(cluster: Object, backups: Sequence[Object]) -> list[models.RecoveryWindow]:
    """Return one window for each stretch of archived WAL without a gap. It starts at the stretch's first backup."""
    status = status_of(cluster)
    archive = status.get("walArchive") or {}
    if not archive.get("lastStoredAt"):
        return []
    stores = (status.get("backup") or {}).get("stores") or ()
    store: Object = next((each for each in stores if each["name"] == archive.get("store")), {})
    ends = [*sorted(gap["since"] for gap in (store.get("wal") or {}).get("gaps") or ()), archive["lastStoredAt"]]
    starts = sorted(
        status_of(backup)["finishedAt"]
        for backup in backups
        if _is_physical(backup) and _is_good(backup) and responses.backup(backup)["store"] == archive.get("store")
    )
    windows: list[models.RecoveryWindow] = []
    for previous, end in zip(["", *ends], ends, strict=False):
        if start := next((time for time in starts if previous < time <= end), None):
            windows.append({"start": start, "end": end})
    return windows


def _shipping_window(cluster: Object) -> list[models.RecoveryWindow]:
    """Return the period that SQLite's continuous shipping certainly covers: since it last became healthy."""
    status = status_of(cluster)
    shipping = (status.get("sqlite") or {}).get("shipping") or {}
    condition = next((each for each in status.get("conditions") or () if each["type"] == "Shipping"), None)
    if condition is None or condition["status"] != "True" or not shipping.get("shippedUntil"):
        return []
    kept_from = datetime.now(UTC) - timedelta(days=min(shipping.get("recoveryWindowDays") or 0, 36_500))
    start = max(condition["lastTransitionTime"], responses.timestamp(kept_from))
    return [{"start": start, "end": shipping["shippedUntil"]}] if start <= shipping["shippedUntil"] else []


def _schedule(schedule: Object) -> models.Schedule:
    spec = schedule["spec"]
    return {
        "name": schedule["metadata"]["name"],
        "cron": spec["cron"],
        "timeZone": spec.get("timeZone") or "UTC",
        "suspended": bool(spec.get("suspend")),
        "nextRun": status_of(schedule).get("nextRun"),
    }


def _drill(schedule: Object, drill: Object) -> models.Drill:
    return {
        "schedule": schedule["metadata"]["name"],
        "backupId": drill.get("backupId"),
        "result": drill["result"],
        "message": drill.get("message") or "",
        "completed": drill.get("finishedAt"),
        "rtoSeconds": drill.get("rtoSeconds"),
        "rpoSeconds": drill.get("rpoSeconds"),
    }
