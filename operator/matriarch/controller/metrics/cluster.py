"""Derive the metrics of a DatabaseCluster from its conditions and other status fields."""

from __future__ import annotations

from collections.abc import Container, Mapping
from datetime import datetime
from typing import Any, NamedTuple

Place = tuple[str, str]
"""A cluster's namespace and name."""


class ClusterMetrics(NamedTuple):
    """The metrics of one cluster. This is much smaller than the resource, because it is kept for every cluster."""

    conditions: tuple[tuple[str, str, str], ...]
    """The type, status and reason of each condition."""
    gauges: Mapping[str, float]
    """The gauges by metric name."""


def cluster_gauges(resource: Mapping[str, Any]) -> ClusterMetrics:
    """Return the metrics of a DatabaseCluster. Unknown values are omitted."""
    spec = resource.get("spec") or {}
    status = resource.get("status") or {}
    conditions = tuple((c["type"], c["status"], c["reason"]) for c in status.get("conditions") or ())
    if hibernates := any(kind == "Hibernated" for kind, _, _ in conditions):  # an intended stop must raise no alert
        conditions = tuple(condition for condition in conditions if condition[0] != "Available")
    epoch = (status.get("leadership") or {}).get("epoch")
    gauges = {"matriarch_cluster_new": float(_is_new(status, epoch, conditions))}
    if created := (resource.get("metadata") or {}).get("creationTimestamp"):
        gauges["matriarch_cluster_creation_timestamp_seconds"] = datetime.fromisoformat(created).timestamp()
    if topology := status.get("topology"):  # the members report their instances themselves
        return ClusterMetrics(conditions, gauges | _topology_gauges(topology) | _comparison_gauges(status))
    gauges["matriarch_cluster_instances_ready"] = float(status.get("readyInstances") or 0)
    if (wanted := spec.get("instances")) is not None:
        gauges["matriarch_cluster_instances_wanted"] = 0.0 if hibernates else float(wanted)
    if epoch is not None:
        gauges["matriarch_cluster_epoch"] = float(epoch)
    gauges["matriarch_cluster_monitoring_enabled"] = float((spec.get("monitoring") or {}).get("enabled") is not False)
    late = {d["instance"] for d in (spec.get("replication") or {}).get("delayed") or ()}  # these lag on purpose
    return ClusterMetrics(conditions, gauges | lag_gauges(status, late))


def lag_gauges(status: Mapping[str, Any], delayed: Container[str]) -> dict[str, float]:
    lags = [
        i["lagSeconds"] for i in status.get("instanceStatuses") or () if i["name"] not in delayed and "lagSeconds" in i
    ]
    return {"matriarch_cluster_replica_lag_seconds": float(max(lags))} if lags else {}


def _comparison_gauges(status: Mapping[str, Any]) -> dict[str, float]:
    result = (status.get("comparison") or {}).get("result")
    if not result:
        return {}
    return {
        "matriarch_writer_comparison_timestamp_seconds": datetime.fromisoformat(result["comparedAt"]).timestamp(),
        "matriarch_writer_divergent_rows": float(result["divergentRows"]),
        "matriarch_writer_orphaned_rows": float(result["orphanedRows"]),
    }


def _topology_gauges(topology: Mapping[str, Any]) -> dict[str, float]:
    members = topology.get("members") or ()
    links = topology.get("links") or ()
    gauges = {
        "matriarch_cluster_members": float(len(members)),
        "matriarch_cluster_members_ready": float(sum(m["ready"] and m["state"] == "Active" for m in members)),
    }
    if links:
        skews = [member.get("clockSkewMilliseconds", 0) for member in members]
        gauges |= {
            "matriarch_writer_links_down": float(sum(not link["up"] for link in links)),
            "matriarch_writer_lag_seconds": max(link.get("lagMilliseconds", 0) for link in links) / 1000,
            "matriarch_writer_conflicts": float(sum(member.get("conflicts", 0) for member in members)),
            "matriarch_writer_clock_skew_seconds": (max(skews) - min(skews)) / 1000,
        }
    return gauges


def _is_new(status: Mapping[str, Any], epoch: int | None, conditions: tuple[tuple[str, str, str], ...]) -> bool:
    """Return whether the cluster has never accepted clients, so that its unavailability affects none.

    A promoted replica cluster, and a cluster whose data was replaced, also report `Creating` until they accept
    connections, but at an epoch after the first. If the Lease is lost, there is no epoch.
    """
    if not status.get("systemIdentifier"):
        return True
    return (epoch or 0) <= 1 and ("Available", "False", "Creating") in conditions
