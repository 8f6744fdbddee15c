"""Where a SQLite cluster keeps its file, and how a Pod gets access to it.

The volume is ReadWriteOnce, and SQLite's WAL mode needs shared memory, so all Pods that open the file must run on one
node. Each of them has `VOLUME_LABEL` and requires a node with another such Pod. The scheduler waives that rule for the
first one.
"""

from __future__ import annotations

from typing import Any

from matriarch.resources import names

Object = dict[str, Any]

MOUNT_PATH = "/var/lib/matriarch"
DATABASE_PATH = f"{MOUNT_PATH}/sqlite/app.db"
"""The file is in a subdirectory, because the owner and mode of a volume's root depend on the storage driver."""
DATABASE_URL = f"file:{DATABASE_PATH}"
SECRET_VALUES = {"DATABASE_URL": DATABASE_URL, "uri": DATABASE_URL, "path": DATABASE_PATH}
VOLUME_LABEL = "matriarch.dev/sqlite"
"""Label on every Pod that mounts the volume, including the application's. The value is the cluster's name."""


def claim_name(cluster: str) -> str:
    """Return the name of the cluster's PVC, which is also the name of its Pod."""
    return names.instance(cluster, 1)


def attach_volume(template: Object, cluster: str) -> None:
    """Add the cluster's volume, its mount in every container, and the node placement to a Pod or Pod template."""
    template["metadata"].setdefault("labels", {})[VOLUME_LABEL] = cluster
    spec = template["spec"]
    spec.setdefault("volumes", []).append(
        {"name": "sqlite", "persistentVolumeClaim": {"claimName": claim_name(cluster)}}
    )
    for container in spec["containers"]:
        container.setdefault("volumeMounts", []).append({"name": "sqlite", "mountPath": MOUNT_PATH})
    same_node = {"labelSelector": {"matchLabels": {VOLUME_LABEL: cluster}}, "topologyKey": "kubernetes.io/hostname"}
    affinity = spec.setdefault("affinity", {}).setdefault("podAffinity", {})
    affinity.setdefault("requiredDuringSchedulingIgnoredDuringExecution", []).append(same_node)
