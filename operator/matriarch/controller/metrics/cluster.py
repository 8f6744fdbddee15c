"""What /metrics says of a DatabaseCluster itself: its conditions, and some figures of its status."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, NamedTuple

Place = tuple[str, str]
"""Namespace and name."""


class ClusterMetrics(NamedTuple):
    """Little of what a resource holds, for all of them are kept."""

    conditions: tuple[tuple[str, str, str], ...]
    """Type, status and reason of each."""
    gauges: Mapping[str, float]
    """By full name."""


def figures(resource: Mapping[str, Any]) -> ClusterMetrics:
    """A figure that is not known is left out."""
    spec, status = resource.get("spec") or {}, resource.get("status") or {}
    conditions = tuple((c["type"], c["status"], c["reason"]) for c in status.get("conditions") or ())
    epoch = (status.get("leadership") or {}).get("epoch")
    gauges = {
        "matriarch_cluster_new": float(_is_new(status, epoch, conditions)),
        "matriarch_cluster_instances_ready": float(status.get("readyInstances") or 0),
    }
    if (wanted := spec.get("instances")) is not None:
        gauges["matriarch_cluster_instances_wanted"] = float(wanted)
    if epoch is not None:
        gauges["matriarch_cluster_epoch"] = float(epoch)
    late = {d["instance"] for d in (spec.get("replication") or {}).get("delayed") or ()}  # on purpose
    told = [i for i in status.get("instanceStatuses") or () if i["name"] not in late and "lagSeconds" in i]
    if told:
        gauges["matriarch_cluster_replica_lag_seconds"] = float(max(i["lagSeconds"] for i in told))
    return ClusterMetrics(conditions, gauges)


def _is_new(status: Mapping[str, Any], epoch: int | None, conditions: tuple[tuple[str, str, str], ...]) -> bool:
    """Whether no client can miss it yet. A promoted replica cluster, and one whose data was replaced, are `Creating`,
    too, until their door opens; but at a later epoch than the first. Where the Lease is lost there is no epoch."""
    if not status.get("systemIdentifier"):
        return True
    return (epoch or 0) <= 1 and ("Available", "False", "Creating") in conditions
