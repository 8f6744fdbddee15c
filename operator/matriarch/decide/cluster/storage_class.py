"""Report a storage class that provides no volumes, and decide which PVCs to replace once it is corrected. Pure."""

from __future__ import annotations

from datetime import datetime, timedelta

from matriarch.decide.cluster.facts import Claim, ClusterSnapshot, Pod
from matriarch.decide.verdict import Readiness, Verdict

STALLED_AFTER = timedelta(minutes=1)
"""A GitOps tool may create the StorageClass or a PersistentVolume shortly after the cluster."""
_UNBOUND = "unbound immediate PersistentVolumeClaims"  # the scheduler's message, also for a class that does not exist


def has_no_volumes(facts: ClusterSnapshot) -> bool:
    """Return whether the cluster never had data and no PVC has a volume, so that the class may still change."""
    never_ran = facts.lease is not None and facts.lease.epoch == 0
    return never_ran and all(i.claim is None or i.claim.unprovisioned for i in facts.instances)


def has_wrong_class(claim: Claim | None, pod: Pod | None, storage_class: str | None) -> bool:
    """Return whether the PVC was created for another class than the spec's, and certainly holds no data."""
    if claim is None or not claim.unprovisioned or claim.terminating or (pod is not None and pod.node):
        return False
    if claim.requested_class is None:  # an earlier release created it, and Kubernetes may have filled in the default
        return storage_class is not None and storage_class != claim.storage_class
    return claim.requested_class != (storage_class or "")


def diagnose(claim: Claim | None, pod: Pod | None, now: datetime) -> Verdict | None:
    """Return a verdict if a Pod waits for a PVC that no provisioner has taken up."""
    if claim is None or pod is None or not claim.unprovisioned or claim.has_provisioner or _UNBOUND not in pod.waiting:
        return None
    cause = (
        f'StorageClass "{claim.storage_class}" does not exist, or has no volume to offer'
        if claim.storage_class
        else "there is no default StorageClass"
    )
    message = (
        f"No volume is provisioned: {cause}. Set spec.storage.storageClassName to a name from `kubectl get "
        "storageclass`. Existing volumes are kept meanwhile."
    )
    stalled = pod.created is not None and now - pod.created >= STALLED_AFTER
    return Verdict(Readiness.STALLED if stalled else Readiness.WORKING, "StorageClassUnavailable", message)
