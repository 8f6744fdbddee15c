"""Read the members of a multi-primary or sharded cluster from the stored resource. Pure, and without the models."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from matriarch.resources.names import is_instance

PARENT_LABEL = "matriarch.dev/parent"
"""On a member, with the name of the cluster that owns it."""
SERVES_LABEL = "topology.matriarch.dev/serves"
"""On the members that get the parent's clients, and on their Pods."""
CONVERTING = "matriarch.dev/converting"
"""The annotation of a parent that gets no clients yet, with the name of the Restore that is converting its data."""
NEEDS_CITUS_IMAGE = "topology.matriarch.dev/needs-citus-image"
"""The annotation of a member that runs the operator's Citus image unless it has `spec.image`."""


def home_service(parent: str) -> str:
    return f"{parent}-home"


def home_host(parent: str, namespace: str) -> str:
    return f"{home_service(parent)}.{namespace}.svc"


def members(cluster: Mapping[str, Any]) -> list[dict[str, Any]]:
    """Return `status.topology.members`, which is empty for an ordinary cluster."""
    return list(((cluster.get("status") or {}).get("topology") or {}).get("members") or ())


def owner_of(cluster: Mapping[str, Any], instance: str | None) -> str:
    """Return the DatabaseCluster that has this instance: one of the members, or else the cluster itself."""
    owners = (member["cluster"] for member in members(cluster) if is_instance(member["cluster"], instance or ""))
    return str(next(owners, cluster["metadata"]["name"]))


def total_instances(cluster: Mapping[str, Any]) -> int:
    """Return how many instances the cluster should have. `spec.instances` counts those of each member."""
    scaled = ((cluster.get("status") or {}).get("autoscaling") or {}).get("instances", 0)
    temporary = ((cluster.get("status") or {}).get("storage") or {}).get("temporaryInstance", False)
    return int(max(cluster["spec"].get("instances") or 1, scaled) + temporary) * max(len(members(cluster)), 1)
