"""The Backups of one cluster, out of a namespace in which there may be tens of thousands of others."""

from __future__ import annotations

from matriarch.kube.client import Kube, Object
from matriarch.kube.errors import Initializing, Invalid


async def backups_of(kube: Kube, namespace: str, cluster: str) -> list[Object]:
    """All whose `spec.cluster` it is, read consistently, without `managedFields`."""

    def keep(backup: Object) -> Object | None:
        if backup["spec"].get("cluster") != cluster:
            return None
        return {**backup, "metadata": {k: v for k, v in backup["metadata"].items() if k != "managedFields"}}

    try:
        return await kube.list("Backup", namespace, fields={"spec.cluster": cluster}, keep=keep)
    except (Invalid, Initializing):  # Kubernetes 1.30, the definition of an earlier version, or one that just came
        return await kube.list("Backup", namespace, keep=keep)
