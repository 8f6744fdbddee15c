"""The parts of a Restore that are specific to physical backups: the Lease hold and the recovery target."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from dataclasses import dataclass, field
from datetime import datetime
from typing import Any

from matriarch.api.restore import Restore
from matriarch.common.errors import MatriarchError, Refused
from matriarch.controller.backup.context import BackupContext
from matriarch.controller.cluster.lease_update import update_lease
from matriarch.controller.cluster.view import agent_credentials
from matriarch.controller.env import Env
from matriarch.decide.ha import lease_changes, lease_codec
from matriarch.decide.objects import labels_of, parse_time, status_of
from matriarch.decide.restore.facts import ClientAccess, HoldFacts
from matriarch.decide.restore.pitr import Target
from matriarch.decide.verdict import Verdict
from matriarch.jobs import spec as job_spec
from matriarch.kube.client import Object
from matriarch.resources import names

STATUS_TIMEOUT = 3.0  # seconds to wait for an agent's status, which includes its free space


def recovery_target_of(restore: Restore) -> job_spec.RecoveryTarget:
    """Return the recovery target, which determines how much WAL is replayed."""
    desired = restore.spec.recovery_target
    if desired is None:
        return job_spec.RecoveryTarget()
    if desired.to is not None:
        return job_spec.RecoveryTarget(kind=desired.to)
    if desired.time is not None:
        return job_spec.RecoveryTarget(kind="time", value=desired.time)
    if desired.lsn is not None:
        return job_spec.RecoveryTarget(kind="lsn", value=desired.lsn)
    if desired.xid is not None:
        return job_spec.RecoveryTarget(kind="xid", value=desired.xid)
    return job_spec.RecoveryTarget(kind="name", value=desired.name or "")


def check_recovery_target(restore: Restore) -> Verdict | None:
    """Return why the recovery target is invalid, for errors that the schema cannot detect, such as June 31."""
    desired = recovery_target_of(restore)
    try:
        if desired.kind != "backup":
            Target(desired.kind, desired.value)
    except ValueError as error:
        return Verdict.stalled("InvalidTarget", f"recoveryTarget: {error}. Create a new Restore with a valid target.")
    if desired.kind == "name" and restore.spec.in_place is not None and _leaves_backup_choice_open(restore):
        message = (
            "Cannot choose a base backup for a named restore point, and an older restore point may have the "
            "same name. To restore in place, name the Backup (source.backup, or source.store.backupId) in a "
            "new Restore. Nothing was changed."
        )
        return Verdict.stalled("InvalidTarget", message)
    return None


def _leaves_backup_choice_open(restore: Restore) -> bool:
    """Return whether the Restore leaves the choice of backup to the operator."""
    source = restore.spec.source
    return source.schedule is not None or (source.store is not None and not source.store.backup_id)


async def read_hold(env: Env, namespace: str, cluster: str) -> HoldFacts | None:
    """Read the restore hold from the cluster's Lease, and check that the instance that starts first has a claim."""
    lease_object = await env.kube.get("Lease", namespace, cluster)
    if lease_object is None:
        return None
    try:
        state = lease_codec.from_manifest(lease_object).state
    except ValueError:
        return HoldFacts(restore=None, lifted=False, volume=False)
    filling = state.filling
    others = [v.instance for v in state.voters]
    instance = state.bootstrap if filling is not None or state.holder is None else state.holder.instance
    volume = await _has_volume(env, namespace, instance)
    lost = filling is not None and filling.done and state.epoch > 0 and not volume
    while lost and others and not volume:  # any voter will do, because all have the acknowledged writes
        instance = others.pop(0)
        volume = await _has_volume(env, namespace, instance)
    return HoldFacts(
        restore=filling.restore if filling is not None else None,
        lifted=filling is not None and filling.done,
        volume=volume,
        instance=instance,
        system=state.system_identifier,
        begins=state.bootstrap,
        lost=lost,
        replaced=state.replaced[-1] if state.replaced else "",
    )


async def _has_volume(env: Env, namespace: str, instance: str) -> bool:
    claim = await env.kube.get("PersistentVolumeClaim", namespace, instance)
    return claim is not None and "deletionTimestamp" not in claim["metadata"]


async def lift_hold(env: Env, context: BackupContext, restore: Restore) -> None:
    """Lift the hold with one compare-and-swap of the Lease, which lets the instances start.

    For a new cluster, the same write records the spec's deletion policy. Raises Conflict if the Lease changed
    concurrently.
    """
    lease_object = await env.kube.get("Lease", context.namespace, context.name)
    if lease_object is None or context.defaults is None:
        return  # the next reconcile handles the missing object
    read = lease_codec.from_manifest(lease_object)
    filling = read.state.filling
    if filling is None or filling.done or filling.restore != restore.metadata.uid:
        return
    notes = {names.DELETION_POLICY: context.defaults.deletion_policy} if read.state.epoch == 0 else {}
    await update_lease(env.kube, read, lambda state: lease_changes.mark_restored(state, restore.metadata.uid), notes)


async def suspend(env: Env, context: BackupContext, restore: Restore, instance: str) -> None:
    """Suspend the running cluster with one compare-and-swap of its Lease, to restore onto the volume of `instance`.

    Raises Conflict if the Lease changed concurrently, and Refused if the cluster cannot be suspended for a restore.
    """
    if context.cluster is not None and context.cluster.is_replica:
        raise Refused("The cluster has become a replica cluster and holds its source's data.", reason="ReplicaCluster")
    lease_object = await env.kube.get("Lease", context.namespace, context.name)
    if lease_object is None:
        return
    read = lease_codec.from_manifest(lease_object)
    try:
        await update_lease(env.kube, read, lambda state: lease_changes.suspended(state, restore.metadata.uid, instance))
    except ValueError as error:
        raise Refused(f"{error}. Nothing was changed.", reason="NotInPlace") from None


@dataclass(frozen=True, slots=True)
class Pods:
    """The Pods of a cluster's instances, and what their agents report.

    `silent` lists the agents that did not respond.
    `room` is the free space in bytes on the volume to restore onto.
    """

    there: tuple[str, ...] = ()
    stopping_since: datetime | None = None
    silent: tuple[str, ...] = ()
    room: int | None = None
    client_access: Mapping[str, ClientAccess] = field(default_factory=dict)


async def read_pods(env: Env, context: BackupContext, instance: str, *, ask: bool) -> Pods:
    """Read the cluster's instance Pods and, with `ask`, query their agents."""
    listed = await env.kube.list("Pod", context.namespace, names.selector(context.name))
    pods = {pod["metadata"]["name"]: pod for pod in listed if names.INSTANCE_LABEL in labels_of(pod)}
    deletion_times = [parse_time(pod["metadata"].get("deletionTimestamp")) for pod in pods.values()]
    stopping_since = max(filter(None, deletion_times), default=None) if all(deletion_times) else None

    queried = pods if ask else {}
    responses = await asyncio.gather(*(_ask(env, context, pod) for pod in queried.values()))
    statuses = {name: status for name, status in zip(queried, responses, strict=True) if status is not None}
    client_access = {name: _parse_client_access(status) for name, status in statuses.items()}
    disk = statuses.get(instance, {}).get("disk") or {}
    return Pods(
        there=tuple(sorted(pods)),
        stopping_since=stopping_since,
        silent=tuple(sorted(queried.keys() - statuses.keys())),
        room=int(disk["free_bytes"]) if disk.get("total_bytes") else None,
        client_access=client_access,
    )


def _parse_client_access(response: Mapping[str, Any]) -> ClientAccess:
    requested_by = str(response.get("told_closed_by") or "")
    return ClientAccess(
        requested_by=requested_by, closed_by=str(response.get("closed_by") or ""), lets_in=bool(response.get("lets_in"))
    )


async def _ask(env: Env, context: BackupContext, pod: Object) -> Mapping[str, Any] | None:
    authority = await env.kube.get("Secret", context.namespace, names.authority(context.name))
    credentials = agent_credentials(context.namespace, context.name, authority)
    ip = status_of(pod).get("podIP")
    if credentials is None or not ip:
        return None
    try:
        return await env.agents.status(credentials, pod["metadata"]["name"], ip, limit=STATUS_TIMEOUT)
    except MatriarchError:
        return None


def source_wal_of(restore: Restore) -> job_spec.WalPoint | None:
    known = restore.status.source_wal
    return job_spec.WalPoint(timeline=known.timeline, lsn=known.lsn) if known is not None else None
