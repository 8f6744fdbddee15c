"""Keep the demo, the tests and the benchmarks from replacing namespaces that they did not create.

They own everything on a cluster that `dev.clusters.cluster` created. With CLUSTER=existing, a namespace of the same
name may hold a user's databases, so only namespaces with this label are reused or deleted.
"""

from __future__ import annotations

import os

from dev.clients.kubectl import Kubectl, Object
from dev.host import DevError

LABEL = "matriarch.dev/made-by"
VALUE = "development"


def own_namespace(kubectl: Kubectl, name: str, *, empty: bool = False, **labels: str) -> str:
    """Create the namespace, or reuse that of an earlier run. With `empty`, recreate it.

    Raises DevError if it exists and these tools did not create it.
    """
    existing = kubectl.get("namespace", name)
    if existing is not None:
        _refuse_foreign(name, existing)
        if not empty:
            return name
        delete_namespace(kubectl, name)
    metadata = {"name": name, "labels": {LABEL: VALUE, **labels}}
    kubectl.apply({"apiVersion": "v1", "kind": "Namespace", "metadata": metadata})
    return name


def delete_namespace(kubectl: Kubectl, name: str) -> None:
    """Delete a namespace. Its databases and backups are deleted first, while the operator can still run their Jobs."""
    kubectl.run("delete", "databasecluster,backup,backupschedule,restore", "--all", "-n", name, timeout=180)
    kubectl.run("delete", "namespace", name, timeout=180)


def is_owned(namespace: Object | None) -> bool:
    """Return whether the namespace exists and these tools created it."""
    return namespace is not None and (namespace["metadata"].get("labels") or {}).get(LABEL) == VALUE


def _refuse_foreign(name: str, namespace: Object) -> None:
    if os.environ.get("CLUSTER") == "existing" and not is_owned(namespace):
        raise DevError(
            f"the namespace {name} of this cluster was not made by this project's tools, which replace what is in it;"
            f" if all of it may go, `kubectl label namespace {name} {LABEL}={VALUE}`"
        )
