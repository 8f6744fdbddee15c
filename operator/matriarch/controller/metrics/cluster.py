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
    status = resource.get("status") or {}
    reported = status.get("conditions") or ()
    hibernates = any(condition["type"] == "Hibernated" for condition in reported)
    if hibernates:  # an intended stop must raise no alert
        reported = [condition for condition in reported if condition["type"] != "Available"]
    conditions = tuple((condition["type"], condition["status"], condition["reason"]) for condition in reported)

    gauges = {"matriarch_cluster_new": float(_is_new(status, _epoch(status), conditions))}
    metadata = resource.get("metadata") or {}
    if created := metadata.get("creationTimestamp"):
        gauges["matriarch_cluster_creation_timestamp_seconds"] = datetime.fromisoformat(created).timestamp()
    if topology := status.get("topology"):  # the members report their instances themselves
        gauges |= _topology_gauges(topology) | _comparison_gauges(status)
    else:
        gauges |= _instance_gauges(resource.get("spec") or {}, status, hibernates=hibernates)
    return ClusterMetrics(conditions, gauges)


def _epoch(status: Mapping[str, Any]) -> int | None:
    leadership = status.get("leadership") or {}
    return leadership.get("epoch")


def _instance_gauges(spec: Mapping[str, Any], status: Mapping[str, Any], *, hibernates: bool) -> dict[str, float]:
    gauges = {"matriarch_cluster_instances_ready": float(status.get("readyInstances") or 0)}
    if (instances := spec.get("instances")) is not None:
        gauges["matriarch_cluster_instances_wanted"] = 0.0 if hibernates else float(instances)
    if (epoch := _epoch(status)) is not None:
        gauges["matriarch_cluster_epoch"] = float(epoch)

    monitoring = spec.get("monitoring") or {}
    gauges["matriarch_cluster_monitoring_enabled"] = float(monitoring.get("enabled") is not False)

    replication = spec.get("replication") or {}
    delayed = {replica["instance"] for replica in replication.get("delayed") or ()}  # these lag on purpose
    return gauges | lag_gauges(status, delayed)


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
