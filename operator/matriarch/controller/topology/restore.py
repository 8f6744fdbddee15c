"""Restore a multi-primary or sharded cluster into a new cluster, with one Restore for each member.

The members' Restores check their backups first. Only then is the new parent created. It creates the members, which wait
for those Restores to fill them, and its engine connects them once all have their data. `recovery/` chooses the
sources, and restores a single shard.
"""

from __future__ import annotations

import contextlib
from dataclasses import replace

from matriarch.api.cluster.spec import DatabaseCluster
from matriarch.api.cluster.topology import has_members
from matriarch.api.restore import CheckedBackup, Restore
from matriarch.common.errors import Refused
from matriarch.common.units import quantity
from matriarch.controller.backup import encryption_key
from matriarch.controller.backup.context import OF_CLUSTER, creation_time
from matriarch.controller.backup.status import one_shot_status
from matriarch.controller.bootstrap.initial_restore import create_or_adopt
from matriarch.controller.bootstrap.state import waits_for_any_restore
from matriarch.controller.env import Env
from matriarch.controller.jobs import run_once
from matriarch.controller.jobs.lifecycle import REFUSALS, create_if_absent
from matriarch.controller.restore.new_cluster import (
    RESTORED_BY,
    hold_jobs,
    overrides_of,
    spec_from_backup,
    volume_size_for,
)
from matriarch.controller.restore.rebuild import is_rebuild
from matriarch.controller.restore.source import source_of, target_of
from matriarch.controller.topology.backups import part_of
from matriarch.controller.topology.recovery import shard_restore
from matriarch.controller.topology.recovery.sources import Sources, choose_sources
from matriarch.controller.topology.restored_members import EMPTY_SHARDS
from matriarch.controller.writes import apply_status, record_restore_start, record_verdict
from matriarch.decide.backup.choice import (
    SourceCluster,
    choose_backup,
)
from matriarch.decide.backup.record import (
    SCHEDULE_LABEL,
    finish_order,
    parse_backups,
)
from matriarch.decide.jobs import Phase
from matriarch.decide.objects import condition_of, rfc3339, status_of
from matriarch.decide.restore.facts import RestoreStep
from matriarch.decide.restore.overrides import with_overrides
from matriarch.decide.restore.refusals import MEMBERS_IN_PLACE
from matriarch.decide.restore.scheduled_jobs import RESTORED_FROM
from matriarch.decide.topology.backup import combine
from matriarch.decide.verdict import Readiness, Verdict
from matriarch.kube.client import Object
from matriarch.kube.errors import Conflict
from matriarch.resources import topology
from matriarch.resources.members import PARENT_LABEL

POLL = 2.0  # seconds
# The values of `status.step`.
MEMBERS = "restore-members"
CONNECT = "connect-members"


async def concerns_members(restore: Restore, env: Env) -> bool:
    """Return whether the Restore reads the Backup of a cluster with members, or would replace the data of one."""
    spec = restore.spec
    namespace = restore.metadata.namespace
    if restore.status.step is not None and restore.status.step != RestoreStep.CHECK:
        return restore.status.step in (MEMBERS, CONNECT)
    if spec.source.store is not None and spec.source.store.parent:
        return True
    if spec.in_place is not None:
        if await shard_restore.find_shard(restore, env) is not None:
            return True
        target = await env.kube.get("DatabaseCluster", namespace, spec.target.cluster)
        if target is not None and (has_members(target) or PARENT_LABEL in target["metadata"].get("labels", {})):
            return True
    return await _source(restore, env) is not None


async def reconcile_restore(resource: Object, restore: Restore, env: Env) -> float | None:
    status = {key: value for key, value in status_of(resource).items() if key != "steps"}
    try:
        verdict = run_once.detect_recreation(resource) or await _advance(resource, restore, status, env)
    except REFUSALS as error:
        verdict = Verdict.stalled(getattr(error, "reason", "") or "Refused", str(error))
    return await record_status(resource, status, verdict, env)


async def _source(restore: Restore, env: Env) -> Object | None:
    """Return the source Backup if it has members. A schedule's choice is final once it is in the status."""
    source = restore.spec.source
    namespace = restore.metadata.namespace
    if source.backup is not None:
        backup = await env.kube.get("Backup", namespace, source.backup.name)
        return backup if status_of(backup).get("members") else None
    if source.schedule is None:
        return None
    listed = await env.kube.list("Backup", namespace, {SCHEDULE_LABEL: source.schedule.name})
    parents = parse_backups(backup for backup in listed if status_of(backup).get("members"))
    parents = [b for b in parents if b.is_complete and restore.status.backup_name in (None, b.file)]
    if not parents:
        return None
    try:
        return dict(choose_backup(parents, target_of(restore), SourceCluster()).resource)
    except Refused:  # The store may still reach the target. Otherwise a later step reports the cause.
        return dict(min(parents, key=lambda backup: (not backup.is_good, finish_order(backup))).resource)


async def _advance(resource: Object, restore: Restore, status: Object, env: Env) -> Verdict:
    namespace = restore.metadata.namespace
    name = restore.spec.target.cluster
    if restore.spec.in_place is not None:
        if (shard := await shard_restore.find_shard(restore, env)) is not None:
            status["step"] = MEMBERS
            return await shard_restore.advance(resource, restore, shard, await _source(restore, env), env)
        return MEMBERS_IN_PLACE
    target = await env.kube.get("DatabaseCluster", namespace, name)
    if target is not None and target["metadata"].get("annotations", {}).get(RESTORED_BY) != restore.metadata.uid:
        if not has_members(target) or not waits_for_any_restore(DatabaseCluster.model_validate(target)):
            raise Refused(f"DatabaseCluster {name} exists already: name a new cluster.", reason="TargetExists")
        target = None
    if target is None and "targetUid" in status:
        raise Refused(f"DatabaseCluster {name} was deleted during the Restore.", reason="TargetDeleted")
    if target is None:
        return await _begin(resource, restore, status, env)
    return await _await_cluster(resource, restore, target, status, env)


async def _await_cluster(resource: Object, restore: Restore, target: Object, status: Object, env: Env) -> Verdict:
    """Wait for the members' Restores, and then until the new cluster has connected its members."""
    name = restore.spec.target.cluster
    status["targetUid"] = target["metadata"]["uid"]
    member_restores = await env.kube.list("Restore", restore.metadata.namespace, {PARENT_LABEL: name})
    children = [c for c in member_restores if c["metadata"]["ownerReferences"][0]["uid"] == restore.metadata.uid]
    ready = condition_of(target, "Ready")
    if verdict := combine("Restore", [part_of(child, child["metadata"]["name"]) for child in children]):
        return verdict
    if ready.get("reason") == "RestoreFailed":
        raise Refused(ready["message"], reason="MemberFailed")
    status["step"] = CONNECT
    if ready.get("status") != "True":
        return Verdict.working("ClusterNotReady", f"DatabaseCluster {name}: {ready.get('message', '')}")
    status["rtoSeconds"] = round((env.now() - creation_time(resource)).total_seconds())
    if point := status.get("restorePoint"):
        data = f"It has the writes up to the restore point of {point['createdAt']}."
    else:
        for child in children:
            status |= {key: child["status"][key] for key in ("rpoSeconds", "recovered") if key in child["status"]}
        data = "It has the data of one writer, without the changes that had yet to reach it."
    return Verdict.ready("Complete", f"DatabaseCluster {name} is restored and ready. {data}")


async def _begin(resource: Object, restore: Restore, status: Object, env: Env) -> Verdict:
    """Create the members' Restores, and the parent once they have checked their backups."""
    namespace = restore.metadata.namespace
    name = restore.spec.target.cluster
    backup = await _source(restore, env)
    if backup is None and restore.spec.source.store is None:
        raise Refused("The Backup was deleted before it was checked. Nothing was restored.", reason="MissingBackup")
    if backup is not None and (verdict := combine("Backup", [part_of(backup, backup["metadata"]["name"])])):
        return verdict
    if await env.kube.get("ConfigMap", namespace, topology.journal(name)) is not None:
        raise Refused(f"The data of an earlier cluster {name} is kept: name a new cluster.", reason="TargetExists")
    status["step"] = MEMBERS
    if isinstance(sources := await choose_sources(resource, restore, backup, env), Verdict):
        return sources
    if sources.spec is not None:
        with contextlib.suppress(Conflict):  # with a cluster that waits for this Restore
            await env.kube.create(_new_cluster(restore, sources, sources.spec), dry_run=True)
    status |= sources.status
    children = []
    for manifest in sources.restores:
        await create_if_absent(env, manifest)
        children.append(await env.kube.get("Restore", namespace, manifest["metadata"]["name"]) or manifest)
    if all(child.get("status", {}).get("step") == RestoreStep.CREATE and not _failed(child) for child in children):
        spec = sources.spec or _spec_from_backups(children)
        parent = _new_cluster(restore, sources, await _with_volume_size(spec, children, env))
        source = await source_of(Restore.model_validate(children[0]), env)
        await encryption_key.inherit(env.kube, parent, source.cluster, source.place)
        rebuilds = await is_rebuild(env, restore, *_source_cluster(restore, backup))
        await create_or_adopt(env, hold_jobs(parent, restore, is_rebuild=rebuilds))
    verdict = combine("Restore", [part_of(child, child["metadata"]["name"]) for child in children])
    assert verdict is not None  # none can complete without the cluster
    return verdict


def _source_cluster(restore: Restore, backup: Object | None) -> tuple[str, str]:
    """Return the namespace and name of the parent that was backed up."""
    store = restore.spec.source.store
    parent = backup["spec"]["cluster"] if backup is not None else (store and store.parent) or ""
    namespace, _, name = parent.rpartition("/")
    return namespace or restore.metadata.namespace, name


def _failed(restore: Object) -> bool:
    return bool(restore["status"].get("phase") == Phase.FAILED)


def _spec_from_backups(children: list[Object]) -> Object:
    checked = (CheckedBackup.model_validate(child["status"]["checked"]) for child in children)
    return spec_from_backup(max(checked, key=lambda backup: backup.size_bytes or 0))


async def _with_volume_size(spec: Object, children: list[Object], env: Env) -> Object:
    """Each member's volumes grow on their own, but the spec has one size for all. The largest member decides it."""
    sizes = []
    for child in map(Restore.model_validate, children):
        source = await source_of(child, env)
        sizes.append(volume_size_for(spec, source.cluster, child.status.checked or CheckedBackup(), physical=True))
    return {**spec, "storage": {**spec["storage"], "size": max(sizes, key=quantity)}}


def _new_cluster(restore: Restore, sources: Sources, stored: Object) -> Object:
    spec = {k: v for k, v in stored.items() if k not in ("hibernate", "services", "passwords")}
    overrides = overrides_of(restore)
    if "replication" in overrides:  # a recorded one describes the data, and so takes precedence
        spec.setdefault("replication", overrides["replication"])
    spec = with_overrides(spec, overrides, restore.spec.target.cluster)
    annotations = {RESTORED_BY: restore.metadata.uid, RESTORED_FROM: sources.status["backupName"]}
    filled = {child["spec"]["target"]["cluster"].rpartition("-")[2] for child in sources.restores}
    shard_count = spec["replication"].get("sharded", {}).get("shards", 0)
    shards = {f"s{number}" for number in range(1, shard_count + 1)}
    if empty := shards - filled:
        annotations[EMPTY_SHARDS] = ",".join(sorted(empty))
    metadata = {"name": restore.spec.target.cluster, "namespace": restore.metadata.namespace}
    return {"kind": "DatabaseCluster", "metadata": {**metadata, "annotations": annotations}, "spec": spec}


async def record_status(resource: Object, status: Object, verdict: Verdict, env: Env) -> float | None:
    """Write the status and the final Event, and return the seconds until the next reconcile."""
    phase = {Readiness.READY: Phase.COMPLETE, Readiness.STALLED: Phase.FAILED}.get(verdict.readiness, Phase.RUNNING)
    status = {"startedAt": rfc3339(env.now()), **status, **one_shot_status(resource, phase, verdict, env.now())}
    if phase is Phase.RUNNING and status_of(resource).get("phase") != phase:
        await record_restore_start(env, resource)
    if phase.over:
        event = replace(verdict, reason="RestoreComplete") if phase is Phase.COMPLETE else verdict
        await record_verdict(env, resource, event)
    if status != status_of(resource):
        await apply_status(env, resource, status, if_same="resourceVersion")
        env.enqueue(OF_CLUSTER, resource["metadata"]["namespace"], resource["spec"]["target"]["cluster"])
    return None if phase.over else POLL
