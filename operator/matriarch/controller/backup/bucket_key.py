"""Make a cluster wait for the encryption key of its buckets, which the user has to supply.

A new cluster is not created without it, because its buckets may hold the data of a predecessor that only the key opens.
A cluster that has data, or gets it from a Restore, keeps running. Its backups and a new WAL archive wait.
"""

from __future__ import annotations

from dataclasses import replace

from matriarch.api.backup.stores import EncryptionKeyRef
from matriarch.api.cluster.defaults import ClusterDefaults, fill
from matriarch.api.cluster.spec import DatabaseCluster
from matriarch.controller.backup import auto_archive
from matriarch.decide.backup.encryption import check_bucket_key
from matriarch.decide.objects import annotations_of
from matriarch.decide.restore.scheduled_jobs import RESTORED_FROM
from matriarch.decide.verdict import Verdict
from matriarch.kube.client import Kube, Object
from matriarch.resources import names, topology
from matriarch.resources.members import PARENT_LABEL


async def hold_new_cluster(kube: Kube, cluster: DatabaseCluster) -> Verdict | None:
    """Return why nothing of this cluster may be created yet, or None."""
    metadata = cluster.metadata
    if cluster.spec.backup is None or cluster.status.system_identifier is not None:
        return None
    if RESTORED_FROM in metadata.annotations or PARENT_LABEL in metadata.labels:
        return None

    keys = fill(cluster.name, cluster.spec).backup_keys
    for store in cluster.spec.backup.stores:
        if store.local is None and (obstacle := await _check(kube, cluster, keys[store.name])):
            return None if await _has_volumes(kube, cluster) else obstacle
    return None


async def postpone_archive(
    kube: Kube, cluster: DatabaseCluster, defaults: ClusterDefaults, lease: Object | None
) -> ClusterDefaults:
    """Return `defaults` with a WAL archive that does not start without its key, because WAL would fill the volumes.

    An archive that has worked keeps its WAL when the key disappears, so that it has no gap once the key is back.
    """
    wal = defaults.wal_archive
    if wal is None or wal.waits or auto_archive.proven_store(cluster, annotations_of(lease)) == wal.name:
        return defaults
    if await _check(kube, cluster, defaults.backup_keys[wal.name]) is None:
        return defaults
    return replace(defaults, wal_archive=replace(wal, waits=True))


async def _check(kube: Kube, cluster: DatabaseCluster, key: EncryptionKeyRef | None) -> Verdict | None:
    if key is None:
        return None
    namespace = cluster.metadata.namespace
    secret = await kube.get("Secret", namespace, key.name)
    return check_bucket_key(secret, name=key.name, entry=key.key, namespace=namespace, cluster=cluster.name)


async def _has_volumes(kube: Kube, cluster: DatabaseCluster) -> bool:
    """A resource that was recreated over its volumes has no status yet. A parent's journal outlives it like them."""
    namespace = cluster.metadata.namespace
    if await kube.list("PersistentVolumeClaim", namespace, {names.CLUSTER_LABEL: cluster.name}):
        return True
    return await kube.get("ConfigMap", namespace, topology.journal(cluster.name)) is not None
