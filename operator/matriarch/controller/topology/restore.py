"""Restore a Backup of a multi-primary or sharded cluster into a new cluster, with one Restore for each member.

The members' Restores check their backups first. Only then is the new parent created. It creates the members, which wait
for those Restores to fill them, and its engine connects them once all have their data.
"""

from __future__ import annotations

import json

from matriarch.api.cluster.topology import has_members
from matriarch.api.restore import Restore
from matriarch.common.errors import Refused
from matriarch.controller.backup.context import OF_CLUSTER
from matriarch.controller.backup.job import SCHEDULE_LABEL
from matriarch.controller.backup.status import one_shot_conditions, rfc3339
from matriarch.controller.env import MANAGER, Env
from matriarch.controller.jobs import run_once
from matriarch.controller.jobs.lifecycle import REFUSALS, create_if_absent
from matriarch.controller.restore.new_cluster import RESTORED_BY, RESTORED_FROM, apply_overrides
from matriarch.controller.restore.source import ended_before
from matriarch.controller.topology.backups import child_name, owner_reference, part_of
from matriarch.decide.jobs import Phase
from matriarch.decide.restore.facts import Step
from matriarch.decide.topology.backup import combine
from matriarch.decide.verdict import Readiness, Verdict
from matriarch.kube.client import Object
from matriarch.resources import topology
from matriarch.resources.members import PARENT_LABEL

POLL = 2.0  # seconds
MEMBERS, CONNECT = "restore-members", "connect-members"  # the steps


async def concerns_members(restore: Restore, env: Env) -> bool:
    """Return whether the Restore reads the Backup of a cluster with members, or would replace the data of one."""
    spec, namespace = restore.spec, restore.metadata.namespace
    if restore.status.step is not None and restore.status.step != Step.CHECK:
        return restore.status.step in (MEMBERS, CONNECT)
    if spec.in_place is not None:
        target = await env.kube.get("DatabaseCluster", namespace, spec.target.cluster)
        if target is not None and (has_members(target) or PARENT_LABEL in target["metadata"].get("labels", {})):
            return True
    return await _source(restore, env) is not None


async def reconcile_restore(found: Object, restore: Restore, env: Env) -> float | None:
    status = {key: value for key, value in (found.get("status") or {}).items() if key != "steps"}
    try:
        verdict = run_once.detect_recreation(found) or await _advance(found, restore, status, env)
    except (Refused, *REFUSALS) as error:
        verdict = Verdict(Readiness.STALLED, getattr(error, "reason", "") or "Refused", str(error))
    phase = {Readiness.READY: Phase.COMPLETE, Readiness.STALLED: Phase.FAILED}.get(verdict.standing, Phase.RUNNING)
    await record_status(found, status, phase, verdict, env)
    return POLL if phase is Phase.RUNNING else None


async def _source(restore: Restore, env: Env) -> Object | None:
    """Return the source Backup if it has members. A schedule's is its newest complete one before the target."""
    source, namespace = restore.spec.source, restore.metadata.namespace
    found: list[Object | None] = []
    if source.backup is not None:
        found = [await env.kube.get("Backup", namespace, source.backup.name)]
    elif source.schedule is not None:
        chosen = restore.status.backup_name
        found = [
            backup
            for backup in await env.kube.list("Backup", namespace, {SCHEDULE_LABEL: source.schedule.name})
            if backup.get("status", {}).get("phase") == Phase.COMPLETE
            and chosen in (None, backup["status"].get("backupName"))
        ]
    parents = [backup for backup in found if backup is not None and backup.get("status", {}).get("members")]
    target = restore.spec.recovery_target
    earlier = [backup for backup in parents if ended_before(backup, target)] if source.schedule else parents
    return max(earlier or parents[:1], key=lambda backup: backup["status"].get("finishedAt", ""), default=None)


async def _advance(found: Object, restore: Restore, status: Object, env: Env) -> Verdict:
    namespace, name = restore.metadata.namespace, restore.spec.target.cluster
    if restore.spec.in_place is not None:
        raise Refused(
            "A multi-primary or sharded cluster, or one of its members, cannot be restored in place, because the "
            "members would no longer agree. Nothing was changed. Restore the parent's Backup into a new cluster.",
            reason="UnsupportedByMode",
        )
    target = await env.kube.get("DatabaseCluster", namespace, name)
    if target is not None and target["metadata"].get("annotations", {}).get(RESTORED_BY) != restore.metadata.uid:
        raise Refused(f"DatabaseCluster {name} exists already: name a new cluster.", reason="TargetExists")
    if target is None and "targetUid" in status:
        raise Refused(f"DatabaseCluster {name} was deleted during the Restore.", reason="TargetDeleted")
    if target is None:
        return await _begin(found, restore, status, env)
    status["targetUid"] = target["metadata"]["uid"]
    children = await env.kube.list("Restore", namespace, {PARENT_LABEL: name})
    own = [c for c in children if c["metadata"]["ownerReferences"][0]["uid"] == restore.metadata.uid]
    ready: Object = next((c for c in target.get("status", {}).get("conditions", ()) if c["type"] == "Ready"), {})
    if verdict := combine("Restore", [part_of(child, child["metadata"]["name"]) for child in own]):
        return verdict
    if ready.get("reason") == "RestoreFailed":
        raise Refused(ready["message"], reason="MemberFailed")
    status["step"] = CONNECT
    if ready.get("status") != "True":
        return Verdict(Readiness.WORKING, "ClusterNotReady", f"DatabaseCluster {name}: {ready.get('message', '')}")
    return Verdict(Readiness.READY, "Complete", f"DatabaseCluster {name} is restored and ready.")


async def _begin(found: Object, restore: Restore, status: Object, env: Env) -> Verdict:
    """Create the members' Restores, and the parent once they have checked their backups."""
    namespace, name = restore.metadata.namespace, restore.spec.target.cluster
    backup = await _source(restore, env)
    if backup is None:
        raise Refused("The Backup was deleted before it was checked. Nothing was restored.", reason="MissingBackup")
    if verdict := combine("Backup", [part_of(backup, backup["metadata"]["name"])]):
        return verdict
    if await env.kube.get("ConfigMap", namespace, topology.journal(name)) is not None:
        raise Refused(f"The data of an earlier cluster {name} is kept: name a new cluster.", reason="TargetExists")
    manifests, cluster = _member_restores(found, restore, backup), _new_cluster(restore, backup)
    await env.kube.create(cluster, dry_run=True)
    status |= {"step": MEMBERS, "backupName": backup["status"]["backupName"]}
    children = []
    for manifest in manifests:
        await create_if_absent(env, manifest)
        children.append(await env.kube.get("Restore", namespace, manifest["metadata"]["name"]) or manifest)
    if all(child.get("status", {}).get("step") == Step.CREATE and not _failed(child) for child in children):
        await create_if_absent(env, cluster)
    verdict = combine("Restore", [part_of(child, child["metadata"]["name"]) for child in children])
    assert verdict is not None  # none can complete without the cluster
    return verdict


def _failed(restore: Object) -> bool:
    return bool(restore["status"].get("phase") == Phase.FAILED)


def _member_restores(found: Object, restore: Restore, backup: Object) -> list[Object]:
    """Every member of a sharded cluster is restored. Of writers, one becomes `w1`, and the others join it."""
    spec, point = found["spec"], backup["status"].get("restorePoint")
    if point is not None and "recoveryTarget" in spec:
        raise Refused(
            "The members of a sharded cluster are consistent only at a Backup's restore point. Nothing was restored. "
            "Remove recoveryTarget.",
            reason="UnsupportedByMode",
        )
    sources = {entry["name"]: entry["backup"] for entry in backup["status"]["members"]}
    name, overrides = restore.spec.target.cluster, spec["target"].get("overrides")
    return [
        {
            "kind": "Restore",
            "metadata": {
                "name": child_name(restore.metadata.name, member),
                "namespace": restore.metadata.namespace,
                "labels": {PARENT_LABEL: name},
                "ownerReferences": owner_reference(found),
            },
            "spec": {
                **spec,
                "source": {"backup": {"name": source}},
                "target": {"cluster": topology.member_cluster(name, member)}
                | ({"overrides": overrides} if overrides else {}),
                **({"recoveryTarget": {"name": point["name"]}} if point is not None else {}),
            },
        }
        for member, source in (sources if point is not None else {"w1": sources[min(sources)]}).items()
    ]


def _new_cluster(restore: Restore, backup: Object) -> Object:
    stored = json.loads(backup["status"]["clusterSpec"])
    spec = {key: value for key, value in stored.items() if key not in ("hibernate", "services")}
    if restore.spec.target.overrides is not None:
        apply_overrides(spec, restore.spec.target.overrides)
    annotations = {RESTORED_BY: restore.metadata.uid, RESTORED_FROM: backup["status"]["backupName"]}
    metadata = {"name": restore.spec.target.cluster, "namespace": restore.metadata.namespace}
    return {"kind": "DatabaseCluster", "metadata": {**metadata, "annotations": annotations}, "spec": spec}


async def record_status(found: Object, status: Object, phase: Phase, verdict: Verdict, env: Env) -> None:
    metadata, previous, now = found["metadata"], found.get("status") or {}, rfc3339(env.now())
    status.setdefault("startedAt", now)
    status |= {
        "observedGeneration": metadata["generation"],
        "phase": str(phase),
        "conditions": one_shot_conditions(previous, phase, verdict, metadata["generation"], now),
    }
    if phase is Phase.FAILED:
        status["error"] = {"reason": verdict.reason, "message": verdict.message}
    if phase is not Phase.RUNNING:
        status["finishedAt"] = now
        good = phase is Phase.COMPLETE
        reason = "RestoreComplete" if good else verdict.reason
        await env.recorder.record(found, reason, verdict.message, kind="Normal" if good else "Warning")
    if status != previous:
        target = {key: metadata[key] for key in ("name", "namespace", "resourceVersion")}
        await env.kube.apply_status({"kind": "Restore", "metadata": target, "status": status}, manager=MANAGER)
        env.enqueue(OF_CLUSTER, metadata["namespace"], found["spec"]["target"]["cluster"])
