"""Choose what a Restore of a whole multi-primary or sharded cluster reads: each member's backup, and the spec."""

from __future__ import annotations

import json
from dataclasses import dataclass
from datetime import datetime, timedelta

from matriarch.api.restore import Restore
from matriarch.common.errors import Refused
from matriarch.controller.backup.context import creation_time
from matriarch.controller.env import Env
from matriarch.controller.restore.physical import check_recovery_target
from matriarch.controller.topology.recovery.locate import ParentStore, locate, member_restore, parent_store
from matriarch.decide.objects import parse_time
from matriarch.decide.topology.members import COORDINATOR
from matriarch.decide.verdict import Verdict
from matriarch.jobs.locate_spec import LocateTask
from matriarch.kube.client import Object

NEXT_POINT_TIMEOUT = timedelta(seconds=90)


@dataclass(frozen=True, slots=True)
class Sources:
    restores: list[Object]
    """One for every member of a sharded cluster. Of writers, one becomes `w1`, and the others join it."""
    spec: Object | None
    """The source's spec, if it is known."""
    status: Object
    """Fields for the status of the parent's Restore."""


async def choose_sources(resource: Object, restore: Restore, backup: Object | None, env: Env) -> Sources | Verdict:
    """`backup` is the parent's complete Backup, or None for a store. Raises Refused."""
    target = resource["spec"].get("recoveryTarget") or {}
    if backup is not None and _is_enough(backup["status"], target):
        return _sources_from_backup(resource, backup["status"])
    if target.keys() & {"lsn", "xid"} or target.get("to") == "immediate":
        message = "Each member has its own WAL: set recoveryTarget to `to: latest`, a time or a restore point's name."
        raise Refused(message, reason="UnsupportedByMode")
    if invalid := check_recovery_target(restore):
        return invalid
    until = datetime.fromisoformat(target["time"]) if "time" in target else creation_time(resource)
    if "time" in target and until > env.now():
        raise Refused(f"recoveryTarget.time {target['time']} is in the future.", reason="TargetTooLate")
    source = await parent_store(restore, backup, env)
    if "name" not in target and await _awaits_point(source, until, env):
        return Verdict.working("RestorePointPending", f"Waiting for the next point of {source.parent}.")
    return await _sources_from_store(resource, source, backup, until, env)


def _is_enough(backup: Object, target: Object) -> bool:
    """Only the store knows the later restore points, and which writer has archived last."""
    return target in ({}, {"to": "immediate"}) if "restorePoint" in backup else target != {"to": "latest"}


def _sources_from_backup(resource: Object, backup: Object) -> Sources:
    point = backup.get("restorePoint")
    name = resource["spec"]["target"]["cluster"]
    parts = {entry["name"]: entry["backup"] for entry in backup["members"]}
    target = {"name": point["name"]} if point else resource["spec"].get("recoveryTarget")
    restores = [
        member_restore(resource, name, member, {"backup": {"name": part}}, target)
        for member, part in (parts if point else {"w1": parts[min(parts)]}).items()
    ]
    status = _point_fields(point["name"], point["createdAt"], creation_time(resource)) if point else {}
    return Sources(restores, json.loads(backup["clusterSpec"]), status | {"backupName": backup["backupName"]})


async def _awaits_point(source: ParentStore, until: datetime, env: Env) -> bool:
    """Return whether a running source is about to record the writes before `until`."""
    if source.live is None or env.now() - until > NEXT_POINT_TIMEOUT:
        return False
    status = (await env.kube.get("DatabaseCluster", source.namespace, source.parent) or {}).get("status") or {}
    is_available = any((c["type"], c["status"]) == ("Available", "True") for c in status.get("conditions") or ())
    covered = parse_time(status.get("restorePoints", {}).get("coveredUntil"))
    return is_available and source.live.endswith(COORDINATOR) and (covered is None or covered <= until)


async def _sources_from_store(
    resource: Object, source: ParentStore, backup: Object | None, until: datetime, env: Env
) -> Sources | Verdict:
    target = resource["spec"].get("recoveryTarget") or {"to": "latest"}
    name = resource["spec"]["target"]["cluster"]
    spec = json.loads(backup["status"]["clusterSpec"]) if backup else None
    replication = (spec or resource["spec"]["target"].get("overrides") or {}).get("replication")
    sharded = (replication or {}).get("sharded") or {}
    shards = sharded.get("shards", 2) if "engine" in sharded else None
    task = LocateTask(
        folder=source.place.folder or None, time=target.get("time"), name=target.get("name"), shards=shards
    )
    if isinstance(located := await locate(resource, source, task, env), Verdict):
        return located
    if not located.spec and replication is None:
        message = "The store has no record of this cluster's spec: set target.overrides.replication to what it was."
        raise Refused(message, reason="UnsupportedByMode")
    parts = {entry.split()[0]: source.source(entry) for entry in located.sources}
    status = _point_fields(located.name, located.time, until)
    if COORDINATOR in parts:
        restores = [
            member_restore(resource, name, m, part, {"name": located.name}, source.live) for m, part in parts.items()
        ]
    else:
        ((writer, part),) = parts.items()
        restores = [member_restore(resource, name, "w1", part, target, source.live and f"{source.parent}-{writer}")]
        status = {"location": part["store"]["cluster"]}
    status["backupName"] = backup["status"]["backupName"] if backup else located.sources[0].split()[2]
    return Sources(restores, json.loads(located.spec) if located.spec else spec, status)


def _point_fields(name: str, created: str, until: datetime) -> Object:
    lost = max(0, round((until - datetime.fromisoformat(created)).total_seconds()))
    return {"restorePoint": {"name": name, "createdAt": created}, "rpoSeconds": lost}
