"""Build an instance's PVC, the Lease's annotations and the cluster's PodDisruptionBudget.

PVCs have no owner reference, so the data outlives the DatabaseCluster.
"""

from __future__ import annotations

from matriarch.resources import names
from matriarch.resources.blueprint import Blueprint, Object
from matriarch.resources.metadata import with_metadata

VERSION = "matriarch.dev/postgres-version"


def claim(blueprint: Blueprint, instance: str, size: str | None = None) -> Object:
    """Build the PVC to create. `size` overrides the size in the spec."""
    storage = blueprint.cluster.spec.storage
    requests = {"storage": size or storage.size}
    spec: Object = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": requests}}
    if storage.storage_class_name is not None:
        spec["storageClassName"] = storage.storage_class_name
    manifest = {**claim_notes(blueprint, instance), "spec": spec}
    manifest["metadata"]["annotations"][names.STORAGE_CLASS] = storage.storage_class_name or ""
    return with_metadata(blueprint.cluster, manifest)


def lease_notes(blueprint: Blueprint, uid: str = "") -> dict[str, str]:
    """Return the annotations for the Lease, which also outlives the DatabaseCluster.

    They record the deletion policy and the UID of the Lease that it applies to. A Lease that a backup tool has restored
    has a different UID, which shows that its cluster is about to be restored and was not deleted.

    They also record the WAL archive's store, once that is known, so that a recreated resource leaves no gap in the
    archive.
    """
    notes = {names.DELETION_POLICY: blueprint.defaults.deletion_policy, names.POLICY_OF: uid, **names.KEPT}
    backup = blueprint.cluster.spec.backup
    status = blueprint.cluster.status.backup
    if backup is not None and backup.wal_archive is not None and backup.wal_archive.enabled is False:
        notes[names.ARCHIVES_TO] = ""
    elif status is not None and status.archive is not None and status.archive.proven:
        notes[names.ARCHIVES_TO] = status.archive.store
    if (bootstrap := blueprint.cluster.status.bootstrap) is not None and bootstrap.method == "logical":
        notes[names.AWAITS_DATA] = "true" if bootstrap.phase == "Restoring" else "false"
    return notes


def claim_notes(blueprint: Blueprint, instance: str, architecture: str | None = None) -> Object:
    """Return the PVC metadata that is kept up to date, for the cleanup after the DatabaseCluster is deleted."""
    metadata = blueprint.metadata(instance, instance=instance, owned=False)
    metadata["annotations"] |= {
        names.DELETION_POLICY: blueprint.defaults.deletion_policy,
        VERSION: blueprint.defaults.version,
    }
    if architecture:
        metadata["annotations"][names.ARCHITECTURE] = architecture
    return {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": metadata}


def disruption_budget(blueprint: Blueprint, existing: int = 0) -> Object | None:
    """Build a PodDisruptionBudget that lets a drain evict one instance at a time.

    Return None for a single instance, whose node could otherwise never be drained. `existing` is the number of existing
    Pods, including those that are still being scaled down.
    """
    count = max(len(blueprint.instances), existing)
    if count < 2 or blueprint.cluster.spec.disruption_budget is False:
        return None
    return {
        "apiVersion": "policy/v1",
        "kind": "PodDisruptionBudget",
        "metadata": blueprint.metadata(blueprint.name),
        "spec": {"minAvailable": count - 1, "selector": {"matchLabels": names.selector(blueprint.name)}},
    }
