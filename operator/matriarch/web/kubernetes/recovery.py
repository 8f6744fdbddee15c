"""Describe what a cluster can be restored to, from the status of its resources. Pure.

`matriarch verify --recovery` reads the store itself.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from typing import Any

from matriarch.common.errors import Refused
from matriarch.common.reasons import Reason
from matriarch.common.typed_time import to_rfc3339
from matriarch.decide.backup.outcome import is_good_backup
from matriarch.decide.backup.recoverable import recovery_windows
from matriarch.decide.restore.backup_resource_choice import choose_for_target
from matriarch.decide.restore.pitr import Target
from matriarch.kube.client import Object
from matriarch.repository.records import physical_backup
from matriarch.repository.records import status as status_of
from matriarch.web import models, responses

MAX_ENTRIES = 20


def recovery(
    cluster: Object, backups: Sequence[Object], schedules: Sequence[Object], restores: Sequence[Object]
) -> models.Recovery:
    name = cluster["metadata"]["name"]
    finished = sorted(status_of(backup)["finishedAt"] for backup in backups if _is_good(backup))
    backup_names = {backup["metadata"]["name"] for backup in backups}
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


def latest_for_target(cluster: Object | None, backups: Sequence[Object], requested: Object) -> str:
    """Return the Backup that `latest` means with a recovery target. Raises Refused if all ended after the target."""
    status = status_of(cluster or {})
    physical = [physical_backup(backup, status) for backup in backups if _is_physical(backup) and _is_good(backup)]
    target = _parse_target(requested)
    if not physical or target is None:
        return "latest"  # SQLite, or a mistake that the API server or the Restore explains
    if (chosen := choose_for_target(physical, target)) is None:
        oldest = responses.timestamp(min(backup.finished for backup in physical))
        message = f"No physical backup ended before {target.value}. The oldest ended at {oldest}."
        raise Refused(message, reason=Reason.TARGET_TOO_EARLY)
    return chosen.name


def _parse_target(requested: Mapping[Any, Any]) -> Target | None:
    for kind, value in requested.items():
        with suppress(ValueError):
            if kind == "to" and value in ("latest", "immediate"):
                return Target(value)
            if kind in ("time", "lsn", "xid", "name") and isinstance(value, str):
                return Target(kind, to_rfc3339(value) if kind == "time" else value)
    return None


def _is_physical(backup: Object) -> bool:
    return bool(backup["spec"].get("method") == "physical")


def _is_good(backup: Object) -> bool:
    return is_good_backup(backup) and "finishedAt" in status_of(backup)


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
