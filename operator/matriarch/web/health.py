"""Derive a cluster's health from its conditions and instances. Pure, and shared by both backends."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Literal

from matriarch.common.errors import Refused
from matriarch.web import models
from matriarch.web.responses import BACKUP_HEALTH_CONDITIONS

CHECKS: Mapping[Literal["database", "replication", "backups", "storage"], tuple[str, ...]] = {
    "database": ("StatusCurrent", "Available", "Ready", "PoolerAvailable", "PrimarySlow"),
    "replication": ("StatusCurrent", "ReplicasHealthy", "SyncDegraded", "FollowsSource"),
    "backups": (*BACKUP_HEALTH_CONDITIONS, "Shipping"),
    "storage": ("VolumePressure",),
}
"""The conditions behind each check. Other conditions are advice, and do not make a cluster degraded."""


def problems(conditions: Sequence[models.Condition], types: Sequence[str]) -> list[str]:
    """Return the distinct messages of the conditions of these types that need attention."""
    messages = {c["type"]: c["message"] or c["reason"] for c in conditions if c["problem"]}
    return list(dict.fromkeys(messages[kind] for kind in types if kind in messages))


def assess(conditions: Sequence[models.Condition]) -> tuple[Literal["healthy", "degraded", "unavailable"], str]:
    """Return the overall health and the most important message."""
    by_type = {condition["type"]: condition for condition in conditions}
    available = by_type.get("Available")
    if available is None:
        return "unavailable", next(iter(problems(conditions, ["Ready"])), "The operator has not reported a state yet.")
    if available["problem"]:
        return "unavailable", " ".join(problems(conditions, ["StatusCurrent", "Available"]))
    if messages := problems(conditions, [kind for types in CHECKS.values() for kind in types]):
        return "degraded", messages[0]
    return "healthy", by_type.get("Ready", available)["message"] or ""


def database_health(overview: models.Overview) -> models.DatabaseHealth:
    summary = overview["summary"]
    checks: list[models.Check] = []
    for name, types in CHECKS.items():
        conditions = [condition for condition in overview["conditions"] if condition["type"] in types]
        if conditions:
            messages = problems(conditions, types)
            message = " ".join(messages) or conditions[0]["message"] or ""
            checks.append({"name": name, "healthy": not messages, "message": message})
    return {
        "healthy": summary["health"] != "unavailable",
        "status": summary["health"],
        "message": summary["message"],
        "cluster": summary["name"],
        "namespace": summary["namespace"],
        "engine": summary["engine"],
        "checks": checks,
    }


def require_replication(summary: models.ClusterSummary) -> None:
    if summary["engine"] == "sqlite":
        raise Refused(f"{summary['name']} has engine sqlite, which has no replicas.", reason="UnsupportedByEngine")


def replication_health(overview: models.Overview) -> models.ReplicationHealth:
    summary = overview["summary"]
    replication = overview["replication"]
    replicas = [node for node in replication["nodes"] if node["name"] != replication["primary"]]
    ready = sum(node["ready"] for node in replicas)
    messages = [summary["message"]] if summary["health"] == "unavailable" else []
    messages += problems(overview["conditions"], CHECKS["replication"])
    messages += [f"{node['name']} is not ready ({node['state']})." for node in replicas if not node["ready"]]
    healthy_message = f"Ready replicas: {ready}." if replicas else "The cluster has no replicas."
    return {
        "healthy": not messages,
        "message": " ".join(messages) or healthy_message,
        "cluster": summary["name"],
        "namespace": summary["namespace"],
        "primary": replication["primary"],
        "replicas": len(replicas),
        "readyReplicas": ready,
        "maxLagSeconds": summary["maxLagSeconds"],
        "problems": messages,
    }
