"""Describe what a cluster can be restored to, from the status of its resources. Pure.

`matriarch verify --recovery` reads the store itself.
"""

from __future__ import annotations

from collections.abc import Sequence
from datetime import UTC, datetime, timedelta

from matriarch.common.errors import Refused
from matriarch.decide.backup.record import parse_backups
from matriarch.decide.backup.recovery_point import recovery_windows, why_unreadable
from matriarch.decide.objects import status_of
from matriarch.kube.client import Object
from matriarch.resources import names
from matriarch.web import models, responses

MAX_ENTRIES = 20


def recovery(
    namespace: str,
    name: str,
    cluster: Object | None,
    backups: Sequence[Object],
    schedules: Sequence[Object],
    restores: Sequence[Object],
) -> models.Recovery:
    """`cluster` is None if it was deleted. The caller adds the copies."""
    records = parse_backups(backups)
    finished = sorted(responses.timestamp(b.finished_at) for b in records if b.is_good and b.finished_at)
    sources = {("backup", backup.name) for backup in records}
    sources |= {("schedule", schedule["metadata"]["name"]) for schedule in schedules}
    related = [
        responses.restore(restore)
        for restore in restores
        if restore["spec"]["target"]["cluster"] == name or _source_of(restore) in sources
    ]
    drills = [_drill(schedule, drill) for schedule in schedules for drill in status_of(schedule).get("drills") or ()]
    return {
        "cluster": name,
        "namespace": namespace,
        "isDeleted": cluster is None,
        "windows": (_shipping_window(cluster) or _archive_windows(cluster)) if cluster is not None else [],
        "isDrilling": any(map(_is_drilling, schedules)),
        "copies": [],
        "onlyLocal": False,
        "restoreCommand": None,
        "oldestBackupAt": finished[0] if finished else None,
        "newestBackupAt": finished[-1] if finished else None,
        "schedules": [_schedule(schedule) for schedule in schedules],
        "drills": sorted(drills, key=lambda drill: drill["completed"] or "", reverse=True)[:MAX_ENTRIES],
        "restores": sorted(related, key=lambda restore: restore["created"] or "", reverse=True)[:MAX_ENTRIES],
    }


def _source_of(restore: Object) -> tuple[str, str] | None:
    source = restore["spec"]["source"]
    return next(((kind, source[kind]["name"]) for kind in ("backup", "schedule") if kind in source), None)


def copy(restore: Object, target: Object) -> models.Copy | None:
    """Return None if another cluster has taken the name of the one that the Restore made."""
    status = status_of(restore)
    metadata = target["metadata"]
    if "inPlace" in restore["spec"] or status.get("targetUid", metadata["uid"]) != metadata["uid"]:
        return None
    place = f"{metadata['name']} -n {metadata['namespace']}"
    return {
        "restore": restore["metadata"]["name"],
        "name": metadata["name"],
        "database": None,
        "tables": None,
        "rows": (status.get("verification") or {}).get("rows"),
        "connectCommand": None if target["spec"].get("engine") == "sqlite" else f"matriarch psql {place}",
        "removeCommand": f"kubectl delete databasecluster {place}",
    }


def schedule_to_drill(cluster: str, schedules: Sequence[Object], requested: str | None) -> str:
    """Return the name of the requested schedule, or of the only one. Raises Refused."""
    known = sorted(schedule["metadata"]["name"] for schedule in schedules)
    if not known:
        raise Refused(f"{cluster} has no BackupSchedule. A drill tests a schedule's newest backup.", reason="NotFound")
    if requested is None and len(known) == 1:
        return str(known[0])
    if requested is None or requested not in known:
        raise Refused(f"Set schedule to one of these: {', '.join(known)}.", reason="BadRequest")
    return requested


def _is_drilling(schedule: Object) -> bool:
    drill = status_of(schedule).get("drill") or {}
    requested = (schedule["metadata"].get("annotations") or {}).get(names.DRILL)
    return bool(drill.get("active")) or (bool(requested) and requested != drill.get("handled"))


def _archive_windows(cluster: Object) -> list[models.RecoveryWindow]:
    windows = recovery_windows(status_of(cluster))
    return [{"start": models.Time(since), "end": models.Time(until)} for since, until in windows]


def _shipping_window(cluster: Object) -> list[models.RecoveryWindow]:
    """Return the period that SQLite's continuous shipping certainly covers: since it last became healthy."""
    status = status_of(cluster)
    shipping = (status.get("sqlite") or {}).get("shipping") or {}
    condition = next((entry for entry in status.get("conditions") or () if entry["type"] == "Shipping"), None)
    if condition is None or condition["status"] != "True" or not shipping.get("shippedUntil") or why_unreadable(status):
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
