"""Convert a DatabaseCluster into its summary, topology and overview. Pure."""

from __future__ import annotations

from collections.abc import Mapping
from datetime import UTC, datetime
from typing import Any

from matriarch.common.units import parse_size
from matriarch.decide.health.cluster import assess_cluster, is_switchover_ending
from matriarch.decide.health.rules import rule_for
from matriarch.decide.objects import status_of
from matriarch.kube.client import Object
from matriarch.reports.health import Assessment
from matriarch.resources.members import total_instances
from matriarch.web import health, models


def leader(cluster: Object) -> str | None:
    """Return the instance that serves as primary, or the designated primary of a replica cluster."""
    status = status_of(cluster)
    name: str | None = status.get("primary") or (status.get("replica") or {}).get("designatedPrimary")
    return name


def monitored_instances(cluster: Object) -> list[str]:
    """Return the instances whose monitors speak for the cluster, in the order in which to try them.

    That is the primary alone while it is reachable. Otherwise any instance will do: each has the history of all.
    """
    primary = leader(cluster)
    delayed = instances_in(cluster, "delayed")
    awake = [node for node in nodes(cluster) if node["state"] != "hibernated"]
    if primary and not any(node["name"] == primary and node["state"] == "unreachable" for node in awake):
        return [primary]

    def rank(node: models.Node) -> tuple[bool, ...]:
        state = node["state"]
        return (
            state == "unreachable",
            state != "running",
            node["name"] != primary,
            not node["lsn"],
            node["name"] in delayed,
        )

    return [node["name"] for node in sorted(awake, key=rank)]


def instances_in(cluster: Object, part: str) -> set[str]:
    """Return the instances that `spec.replication.<part>` lists."""
    return {each["instance"] for each in (cluster["spec"].get("replication") or {}).get(part) or ()}


def conditions(cluster: Object) -> list[models.Condition]:
    return [
        {
            "type": each["type"],
            "status": each["status"],
            "reason": each["reason"],
            "message": each.get("message"),
            "since": each.get("lastTransitionTime"),
            "problem": rule_for(each["type"], each["status"], each["reason"]) is not None,
        }
        for each in status_of(cluster).get("conditions") or ()
    ]


def summary(cluster: Object) -> models.ClusterSummary:
    return _summary(cluster, assess_cluster(cluster, datetime.now(UTC)))


def _summary(cluster: Object, assessment: Assessment) -> models.ClusterSummary:
    metadata = cluster["metadata"]
    spec = cluster["spec"]
    status = status_of(cluster)
    by_type = conditions(cluster)
    state, message = health.overall_health(by_type, assessment)
    phase = status.get("phase") or "Pending"
    if is_switchover_ending(cluster, datetime.now(UTC)):
        phase = "SwitchingOver"
        message = f"{leader(cluster)} has taken over as the primary."
    backups = next((each["status"] for each in by_type if each["type"] == "BackupHealthy"), "Unknown")
    if health.backup_faults(assessment):
        backups = "False"
    lags = [node["lagSeconds"] for node in nodes(cluster) if node["role"] == "replica"]
    return {
        "name": metadata["name"],
        "namespace": metadata["namespace"],
        "engine": spec.get("engine") or "postgresql",
        "version": status.get("postgresVersion") or (status.get("sqlite") or {}).get("version"),
        "health": state,
        "phase": phase,
        "message": message,
        "primary": leader(cluster),
        "instances": total_instances(cluster),
        "readyInstances": status.get("readyInstances") or 0,
        "maxLagSeconds": max((lag for lag in lags if lag is not None), default=None),
        "backupsHealthy": {"True": True, "False": False}.get(backups),
        "lastBackupAt": (status.get("backup") or {}).get("lastSuccessAt"),
        "created": metadata.get("creationTimestamp"),
    }


def nodes(cluster: Object) -> list[models.Node]:
    """Return the instances by name. Without a primary they have no `nodeId`, because the numbers may change."""
    status = status_of(cluster)
    primary = leader(cluster)
    instances = sorted(status.get("instanceStatuses") or (), key=lambda each: each["name"])
    replicas = [each["name"] for each in instances if each["name"] != primary]
    ids = {primary: "master-1"} | {name: f"slave-{n}" for n, name in enumerate(replicas, 1)} if primary else {}
    candidates = set(replicas) - instances_in(cluster, "delayed") - instances_in(cluster, "cascading")
    follows = (status.get("leadership") or {}).get("mode") == "follow"  # a replica cluster has no voters
    return [
        {
            "name": each["name"],
            "nodeId": ids.get(each["name"]),
            "role": each.get("role") or "none",
            "state": each.get("state") or "unreachable",
            "ready": bool(each.get("ready")),
            "upstream": each.get("upstream"),
            "voter": bool(each.get("voter")),
            "promotable": bool(
                primary and each["name"] in candidates and each.get("ready") and (each.get("voter") or follows)
            ),
            "timeline": each.get("timeline"),
            "lsn": each.get("lsn"),
            "lagBytes": each.get("lagBytes"),
            "lagSeconds": each.get("lagSeconds"),
            "kubernetesNode": each.get("node"),
            "message": each.get("message"),
        }
        for each in instances
    ]


def replication(cluster: Object) -> models.Replication:
    status = status_of(cluster)
    return {
        "cluster": cluster["metadata"]["name"],
        "namespace": cluster["metadata"]["namespace"],
        "mode": (status.get("leadership") or {}).get("mode") or "alone",
        "primary": leader(cluster),
        "nodes": nodes(cluster),
        "lastFailoverAt": status.get("lastFailoverAt"),
        "topology": _topology(status["topology"]) if status.get("topology") else None,
        "switchover": _switchover(status["switchover"]) if status.get("switchover") else None,
        "reportedAt": status.get("reportedAt"),
    }


def _topology(status: Mapping[str, Any]) -> models.Topology:
    return {
        "mode": status["mode"],
        "engine": status.get("engine"),
        "operation": (status.get("operation") or {}).get("type"),
        "members": [
            {
                "name": each["name"],
                "cluster": each["cluster"],
                "role": each["role"],
                "state": each["state"],
                "ready": each["ready"],
                "primary": each.get("primary"),
                "buckets": each.get("buckets"),
                "conflicts": each.get("conflicts"),
            }
            for each in status.get("members") or ()
        ],
        "links": [
            {
                "source": each["source"],
                "target": each["target"],
                "up": each["up"],
                "lagBytes": each.get("lagBytes"),
                "lagMilliseconds": each.get("lagMilliseconds"),
            }
            for each in status.get("links") or ()
        ],
    }


def _switchover(status: Mapping[str, Any]) -> models.Switchover:
    return {
        "to": status.get("to"),
        "state": status.get("state"),
        "started": status.get("startedAt"),
        "completed": status.get("finishedAt"),
        "message": status.get("message"),
    }


def overview(cluster: Object) -> models.Overview:
    status = status_of(cluster)
    file = status.get("sqlite") or {}
    assessment = assess_cluster(cluster, datetime.now(UTC))
    return {
        "assessment": assessment,
        "summary": _summary(cluster, assessment),
        "conditions": conditions(cluster),
        "replication": replication(cluster),
        "storage": {
            "volumeBytes": parse_size(status.get("volumeSize") or cluster["spec"]["storage"]["size"]),
            "databaseBytes": file.get("sizeBytes"),
            "freeBytes": file.get("freeBytes"),
        },
        "endpoints": {key: host for key, host in (status.get("endpoints") or {}).items() if key != "secret"},
        "connection": {
            "secret": (status.get("endpoints") or {}).get("secret"),
            "database": (status.get("effective") or {}).get("database"),
            "claim": file.get("claimName"),
            "mountPath": file.get("mountPath"),
        },
    }
