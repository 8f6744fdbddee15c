"""List the resources that belong to a cluster, among tens of thousands of Backups or without their CRD."""

from __future__ import annotations

from matriarch.kube.client import Kube, Object
from matriarch.kube.errors import Forbidden, Initializing, Invalid, NotFound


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


async def list_if_installed(kube: Kube, kind: str, namespace: str | None) -> list[Object]:
    """List a kind. It has no objects if the operator was upgraded without its CRD or the permissions for it."""
    try:
        return await kube.list(kind, namespace)
    except (NotFound, Forbidden):
        return []
