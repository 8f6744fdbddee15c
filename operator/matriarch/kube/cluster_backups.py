"""List one cluster's Backups in a namespace that may contain tens of thousands of others."""

from __future__ import annotations

from matriarch.kube.client import Kube, Object
from matriarch.kube.errors import Initializing, Invalid


async def backups_of(kube: Kube, namespace: str, cluster: str) -> list[Object]:
    """Return the Backups whose `spec.cluster` is `cluster`, from a consistent read and without `managedFields`."""

    def keep(backup: Object) -> Object | None:
        if backup["spec"].get("cluster") != cluster:
            return None
        return {**backup, "metadata": {k: v for k, v in backup["metadata"].items() if k != "managedFields"}}

    try:
        return await kube.list("Backup", namespace, fields={"spec.cluster": cluster}, keep=keep)
    # The field selector is unavailable on Kubernetes 1.30, with an older CRD, or just after the CRD is installed.
    except (Invalid, Initializing):
        return await kube.list("Backup", namespace, keep=keep)
