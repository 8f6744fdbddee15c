"""Tell a rebuild after a disaster from a copy. Only a rebuild runs its source's scheduled jobs by default."""

from __future__ import annotations

from matriarch.api.restore import Restore
from matriarch.controller.env import Env
from matriarch.decide.backup.record import newest_backup, parse_backups
from matriarch.decide.objects import condition_of
from matriarch.kube.errors import Forbidden
from matriarch.kube.listing import backups_of


async def is_rebuild(env: Env, restore: Restore, namespace: str, source: str) -> bool:
    """Return whether the Restore brings back the latest data of the cluster `source`, and that cluster is lost."""
    # A source from another namespace may live in another Kubernetes cluster. Only taking its name shows the intent.
    if namespace != restore.metadata.namespace and source != restore.spec.target.cluster:
        return False
    return await _is_lost(env, namespace, source) and await _restores_latest(env, restore, source)


async def _is_lost(env: Env, namespace: str, name: str) -> bool:
    try:
        cluster = await env.kube.get("DatabaseCluster", namespace, name)
    except Forbidden:  # the operator watches one namespace
        return False
    return cluster is None or condition_of(cluster, "Ready").get("reason") in ("DataMissing", "PredecessorFound")


async def _restores_latest(env: Env, restore: Restore, cluster: str) -> bool:
    source = restore.spec.source
    if restore.spec.recovery_target is not None:
        return restore.spec.recovery_target.to == "latest"
    if source.store is not None:
        return source.store.backup_id in (None, "latest")
    if source.backup is None:  # a schedule's newest backup
        return True
    backups = parse_backups(await backups_of(env.kube, restore.metadata.namespace, cluster))
    newest = newest_backup(backup for backup in backups if backup.is_good)
    return newest is not None and newest.name == source.backup.name
