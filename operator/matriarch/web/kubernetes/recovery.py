"""Describe what a cluster can be restored to, from the status of its resources. Pure.

`matriarch verify --recovery` reads the store itself.
"""

from __future__ import annotations

from collections.abc import Sequence
from datetime import UTC, datetime, timedelta

from matriarch.decide.backup.record import parse_backups
from matriarch.decide.backup.recovery_point import recovery_windows
from matriarch.decide.objects import status_of
from matriarch.kube.client import Object
from matriarch.web import models, responses

MAX_ENTRIES = 20


def recovery(
    cluster: Object, backups: Sequence[Object], schedules: Sequence[Object], restores: Sequence[Object]
) -> models.Recovery:
    name = cluster["metadata"]["name"]
    records = parse_backups(backups)
    finished = sorted(responses.timestamp(b.finished_at) for b in records if b.is_good and b.finished_at)
    backup_names = {backup.name for backup in records}
    related = [
        entry
        for entry in map(responses.restore, restores)
        if entry["cluster"] == name or entry["backup"] in backup_names
    ]
    drills = [_drill(schedule, drill) for schedule in schedules for drill in status_of(schedule).get("drills") or ()]
    return {
        "cluster": name,
        "namespace": cluster["metadata"]["namespace"],
        "windows": _shipping_window(cluster) or _archive_windows(cluster),
        "onlyLocal": False,
        "restoreCommand": None,
        "oldestBackupAt": finished[0] if finished else None,
        "newestBackupAt": finished[-1] if finished else None,
        "schedules": [_schedule(schedule) for schedule in schedules],
        "drills": sorted(drills, key=lambda drill: drill["completed"] or "", reverse=True)[:MAX_ENTRIES],
        "restores": sorted(related, key=lambda restore: restore["created"] or "", reverse=True)[:MAX_ENTRIES],
    }


def _archive_windows(cluster: Object) -> list[models.RecoveryWindow]:
    windows = recovery_windows(status_of(cluster))
    return [{"start": models.Time(since), "end": models.Time(until)} for since, until in windows]


def _shipping_window(cluster: Object) -> list[models.RecoveryWindow]:
    """Return the period that SQLite's continuous shipping certainly covers: since it last became healthy."""
    status = status_of(cluster)
    shipping = (status.get("sqlite") or {}).get("shipping") or {}
    condition = next((entry for entry in status.get("conditions") or () if entry["type"] == "Shipping"), None)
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
