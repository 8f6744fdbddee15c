"""Present a database's assessment in the health routes. Pure, and shared by both backends.

Every route shows the whole list of problems. Its `healthy` field and its status code depend only on its own subject.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Literal

from matriarch.common.errors import Refused
from matriarch.reports.health import Assessment
from matriarch.web import models

BACKUP_TYPES = (
    "BackupHealthy",
    "ArchivingWal",
    "StoreIntact",
    "WalContinuous",
    "BackupKeysPresent",
    "Shipping",
    "Restorable",
)
CHECKS: Mapping[Literal["database", "replication", "backups", "storage"], tuple[str, ...]] = {
    "database": ("StatusCurrent", "Available", "Ready", "PoolerAvailable", "PrimarySlow"),
    "replication": ("StatusCurrent", "ReplicasHealthy", "SyncDegraded", "FollowsSource"),
    "backups": BACKUP_TYPES,
    "storage": ("VolumePressure",),
}
"""The conditions behind each check."""


def overall_health(
    conditions: Sequence[models.Condition], assessment: Assessment
) -> tuple[Literal["healthy", "degraded", "unavailable"], str]:
    """Return the overall health and the most important message."""
    by_type = {condition["type"]: condition for condition in conditions}
    available = by_type.get("Available")
    if available is None:
        return "unavailable", next(iter(_faults(conditions, ["Ready"])), "The operator has not reported a state yet.")
    if available["status"] == "False" and available["reason"] != "ReplicaCluster":  # That one serves reads.
        messages = [*_faults(conditions, ["StatusCurrent"]), available["message"] or available["reason"]]
        return "unavailable", " ".join(messages)
    if assessment.problems:
        return "degraded", assessment.problems[0].message
    return "healthy", by_type.get("Ready", available)["message"] or ""


def backup_faults(assessment: Assessment) -> list[str]:
    """Return the messages of the problems that make backups unhealthy."""
    critical = [problem for problem in assessment.problems if problem.severity == "critical"]
    return [problem.message for problem in critical if problem.area == "backups"]


def _faults(conditions: Sequence[models.Condition], types: Sequence[str]) -> list[str]:
    messages = [
        condition["message"] or condition["reason"]
        for kind in types
        for condition in conditions
        if condition["type"] == kind and condition["problem"]
    ]
    return list(dict.fromkeys(messages))


def database_health(overview: models.Overview) -> models.DatabaseHealth:
    summary = overview["summary"]
    assessment = overview["assessment"]
    checks: list[models.Check] = []
    for name, types in CHECKS.items():
        conditions = [condition for condition in overview["conditions"] if condition["type"] in types]
        if not conditions:
            continue
        messages = backup_faults(assessment) if name == "backups" else _faults(conditions, types)
        if name == "database" and summary["health"] == "unavailable":  # Hibernation is no fault, but serves no client.
            messages = messages or [summary["message"]]
        message = " ".join(messages) or conditions[0]["message"] or ""
        checks.append({"name": name, "healthy": not messages, "message": message})
    return {
        "assessment": assessment,
        "healthy": summary["health"] != "unavailable",
        "status": summary["health"],
        "message": summary["message"],
        "cluster": summary["name"],
        "namespace": summary["namespace"],
        "engine": summary["engine"],
        "checks": checks,
    }


def require_replication(name: str, engine: str | None) -> None:
    if engine == "sqlite":
        raise Refused(f"{name} has engine sqlite, which has no replicas.", reason="UnsupportedByEngine")


def replication_health(overview: models.Overview) -> models.ReplicationHealth:
    summary = overview["summary"]
    replication = overview["replication"]
    replicas = [node for node in replication["nodes"] if node["name"] != replication["primary"]]
    if summary["engine"] == "sqlite":  # Its only instance is not named as primary while it is unavailable.
        replicas = []
    ready = sum(node["ready"] for node in replicas)
    messages = [summary["message"]] if summary["health"] == "unavailable" else []
    messages += _faults(overview["conditions"], CHECKS["replication"])
    messages += [f"{node['name']} is not ready ({node['state']})." for node in replicas if not node["ready"]]
    healthy_message = f"Ready replicas: {ready}." if replicas else "The cluster has no replicas."
    if links := [each["message"] for each in overview["conditions"] if each["reason"] in ("LinksUp", "LinkDown")]:
        healthy_message = f"{links[-1]} Ready replicas: {ready}."
    return {
        "assessment": overview["assessment"],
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
