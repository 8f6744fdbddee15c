"""Create the Backup or Restore that a request asks for, request a drill, and find the copies that Restores made."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from datetime import UTC, datetime
from urllib.parse import urlencode

from matriarch.common.errors import Refused
from matriarch.decide.backup.choice import (
    SourceCluster,
    parse_target,
)
from matriarch.decide.backup.record import parse_backups
from matriarch.decide.restore.pitr import LATEST
from matriarch.kube.client import Kube, Object
from matriarch.kube.errors import Conflict, Forbidden
from matriarch.kube.listing import backups_of
from matriarch.repository.resource_names import find_resource
from matriarch.resources import names
from matriarch.web import models, requests
from matriarch.web.kubernetes import recovery
from matriarch.web.kubernetes.lookup import get_resource, list_of_cluster
from matriarch.web.requests import ResourceRequest
from matriarch.web.routes import RECOVERY


async def find_earlier_request(kube: Kube, request: ResourceRequest, namespace: str) -> Object | None:
    """Return the resource that an earlier request with the same Idempotency-Key created, if there is one."""
    if request.kept_name is None:
        return None
    existing = await kube.get(request.kind, namespace, request.kept_name)
    return requests.check_same_request(existing, request) if existing is not None else None


async def create(kube: Kube, request: ResourceRequest, namespace: str, cluster: str) -> Object:
    name = request.kept_name or request.new_name(cluster, datetime.now(UTC))
    if request.action == "create":
        await get_resource(kube, "DatabaseCluster", namespace, cluster)
        spec = requests.backup_for(request, cluster)
    else:
        spec = await _restore_spec(kube, request, namespace, cluster)
    try:
        return await kube.create(requests.resource(request, namespace, name, spec), strict=True)
    except Conflict as error:
        earlier = await find_earlier_request(kube, request, namespace) if error.exists else None
        if earlier is None:
            raise
        return earlier  # an identical concurrent request created it


async def _restore_spec(kube: Kube, request: ResourceRequest, namespace: str, cluster: str) -> Object:
    target = request.given.get("target")
    if target is None:
        await get_resource(kube, "DatabaseCluster", namespace, cluster)
    elif await kube.get("DatabaseCluster", namespace, target) is not None:
        raise Refused(
            f"DatabaseCluster {target} already exists: choose another name, or omit target to replace the "
            f"data of {cluster}.",
            reason="TargetExists",
        )
    backups = parse_backups(await backups_of(kube, namespace, cluster))
    present = SourceCluster.parse(await kube.get("DatabaseCluster", namespace, cluster))
    recovery_target = parse_target(request.given.get("recoveryTarget") or {})
    choice = find_resource(request.given["backupId"], backups, recovery_target, present)
    spec = requests.restore_for(request, cluster, choice.source(present))
    if choice.target == LATEST:
        spec.setdefault("recoveryTarget", {"to": "latest"})
    return spec


async def request_drill(kube: Kube, request: ResourceRequest, namespace: str, cluster: str) -> models.DrillRequest:
    """The operator runs one drill for each value of the annotation, so a repeated request starts none."""
    schedules = await list_of_cluster(kube, "BackupSchedule", namespace, cluster)
    name = recovery.schedule_to_drill(cluster, schedules, request.given.get("schedule"))
    value = request.kept_name or request.new_name(cluster, datetime.now(UTC))
    await kube.patch("BackupSchedule", namespace, name, {"metadata": {"annotations": {names.DRILL: value}}})
    return {"schedule": name, "watch": f"{RECOVERY}?{urlencode({'namespace': namespace, 'cluster': cluster})}"}


async def existing_copies(
    kube: Kube, cluster: str, listed: Sequence[models.Restore], restores: Sequence[Object]
) -> list[models.Copy]:
    """Return the clusters that the listed Restores have made, unless they were deleted or replaced since."""
    by_name = {restore["metadata"]["name"]: restore for restore in restores}
    copies = []
    for entry in listed:
        if entry["state"] != "Complete" or entry["cluster"] == cluster:
            continue
        with suppress(Forbidden):
            target = await kube.get("DatabaseCluster", entry["namespace"], entry["cluster"])
            if target is not None and (copy := recovery.copy(by_name[entry["name"]], target)):
                copies.append(copy)
    return copies
