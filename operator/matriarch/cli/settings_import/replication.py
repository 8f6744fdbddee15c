"""Translate REPLICATION_* variables into a cluster's `instances` and `replication`. Pure."""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from typing import Any

from matriarch.cli.settings_import.manifests import Object
from matriarch.settings.backup import sync_interval_milliseconds
from matriarch.settings.variables import Settings, bad_value, quoted

NAMES = frozenset(
    {
        "REPLICATION_ENABLED",
        "REPLICATION_MODE",
        "REPLICATION_SYNC_INTERVAL",
        "REPLICATION_CONFLICT_RESOLUTION",
        "REPLICATION_NODES",
        "REPLICATION_HEALTH_CHECK",
        "REPLICATION_HEALTH_INTERVAL",
        "REPLICATION_HEALTH_TIMEOUT",
    }
)
_PRIMARY_ROLES = ("master", "primary")
_REPLICA_ROLES = ("slave", "replica", "standby", "secondary")
_MAX_INSTANCES = 9
_MAX_WRITERS = 3
_MODES = {
    "primary-replica": "primary-replica",
    "master-slave": "primary-replica",
    "multi-primary": "multi-primary",
    "master-master": "multi-primary",
    "sharded": "sharded",
    "cluster": "sharded",
}


def translate_replication(cluster: str, settings: Settings) -> Object:
    """Return the fields of the cluster's spec. They are empty if the replication mode has no equivalent."""
    untranslated = settings.notes.untranslated
    if not settings.is_on("REPLICATION_ENABLED"):
        if ignored := [name for name in settings.names("REPLICATION_") if name in NAMES - {"REPLICATION_ENABLED"}]:
            untranslated.append(f"{', '.join(ignored)}: REPLICATION_ENABLED is off.")
        return {"instances": 1}

    text = settings.text("REPLICATION_MODE", "primary-replica")
    if (mode := _MODES.get(_keyword(text))) is None:
        untranslated.append(
            f"All REPLICATION_* settings: the mode must be master-slave, master-master or cluster, not {quoted(text)}."
        )
        return {}
    if mode != "multi-primary" and "REPLICATION_CONFLICT_RESOLUTION" in settings.given:
        untranslated.append("REPLICATION_CONFLICT_RESOLUTION: only the primary accepts writes, so none conflict.")
    if not settings.is_on("REPLICATION_HEALTH_CHECK"):
        untranslated.append("REPLICATION_HEALTH_CHECK: health checks cannot be turned off.")

    sync = sync_interval_milliseconds(settings)
    interval = settings.number("REPLICATION_HEALTH_INTERVAL", 10_000, 1000, 600_000, "milliseconds")
    timeout = settings.number(
        "REPLICATION_HEALTH_TIMEOUT", min(5000, interval), 100, min(60_000, interval), "milliseconds"
    )
    replication: Object = {
        "mode": mode,
        "syncIntervalMilliseconds": sync,
        "healthCheck": {"intervalMilliseconds": interval, "timeoutMilliseconds": timeout},
    }
    if mode != "primary-replica":
        return {"replication": replication | _members(mode, settings)}
    if "REPLICATION_NODES" not in settings.given:
        settings.notes.defaulted.append("REPLICATION_NODES is not set, so it does not set the number of instances.")
        return {"replication": replication}

    nodes = _parse_nodes(settings.given["REPLICATION_NODES"])
    if sum(node["role"] in _PRIMARY_ROLES for node in nodes) > 1:
        raise bad_value("REPLICATION_NODES has several masters, but this mode has one. Make the others slaves.")
    instances = {f"{cluster}-{number}": node for number, node in enumerate(nodes, start=1)}
    for instance, node in instances.items():
        if left_out := [name for name in node if name not in ("id", "role", "priority")]:
            untranslated.append(
                f"REPLICATION_NODES: {', '.join(map(quoted, left_out))} of node {quoted(str(node.get('id', '')))}. "
                f"It becomes the new instance {instance}; no data is copied from it (see docs/cluster/import.md)."
            )
    if priorities := _priorities(instances):
        replication["priorities"] = priorities
    return {"instances": len(nodes), "replication": replication}


def _keyword(text: str) -> str:
    return text.lower().replace("_", "-")


def _members(mode: str, settings: Settings) -> Object:
    """Translate the nodes into writers or shards: one for each master, or for each node if there is no master."""
    count = 2
    notes = settings.notes
    if "REPLICATION_NODES" in settings.given:
        nodes = _parse_nodes(settings.given["REPLICATION_NODES"])
        count = sum(node["role"] in _PRIMARY_ROLES for node in nodes) or len(nodes)
        notes.untranslated.append(
            "REPLICATION_NODES: hosts, priorities and slaves. Every member is new, and has `instances` instances."
        )
    if mode == "sharded":
        # Manifests are written without access to Kubernetes, so whether the operator has a Citus image is unknown.
        notes.defaulted.append(
            "A new cluster gets engine: fdw, which runs in every installation but has limits (docs/advanced/fdw.md). "
            "If yours has the Citus image, set engine: citus and unlistedTables: coordinator before you apply it."
        )
        notes.defaulted.append("No table is sharded yet: list them in replication.sharded.tables.")
        return {"sharded": {"engine": "fdw", "shards": count}}
    if count > _MAX_WRITERS:
        raise bad_value(f"REPLICATION_NODES has {count} masters, but at most {_MAX_WRITERS} are supported.")
    resolution = settings.text("REPLICATION_CONFLICT_RESOLUTION", "last-write-wins")
    if _keyword(resolution) != "last-write-wins":
        raise bad_value(f"REPLICATION_CONFLICT_RESOLUTION must be last-write-wins, not {quoted(resolution)}.")
    notes.defaulted.append(
        "homeWriter is w1, because a table with a second unique key accepts writes on one writer only. Connect the "
        "application to the Service CLUSTER-home, and give each writer a replica (docs/advanced/writers.md)."
    )
    return {"multiPrimary": {"writers": max(count, 2), "conflictResolution": "last-write-wins", "homeWriter": "w1"}}


def _parse_nodes(text: str) -> list[Object]:
    """Return the nodes with numeric priorities, the primary first."""
    try:
        nodes = json.loads(text)
    except (ValueError, RecursionError) as error:
        raise bad_value(f"REPLICATION_NODES is not valid JSON ({error}). Fix it and try again.") from None
    if not (isinstance(nodes, list) and 1 <= len(nodes) <= _MAX_INSTANCES and all(isinstance(n, dict) for n in nodes)):
        raise bad_value(f'REPLICATION_NODES must list 1 to {_MAX_INSTANCES} objects, such as [{{"role": "master"}}].')
    for number, node in enumerate(nodes, start=1):
        node["role"] = str(node.get("role", "replica")).lower()
        if node["role"] not in (*_PRIMARY_ROLES, *_REPLICA_ROLES):
            raise bad_value(f"The role of node {number} in REPLICATION_NODES must be master or slave.")
        if (priority := node.pop("priority", None)) is not None:
            if not re.fullmatch(r"-?\d{1,9}", str(priority)):
                raise bad_value(f"The priority of node {number} in REPLICATION_NODES must be a whole number.")
            node["priority"] = int(priority)
    return sorted(nodes, key=lambda node: node["role"] not in _PRIMARY_ROLES)


def _priorities(instances: Mapping[str, Object]) -> list[Object]:
    """Reverse the order, because a higher priority wins here. All stay above 100, the default of other instances."""
    priorities = {instance: node["priority"] for instance, node in instances.items() if "priority" in node}
    worst_first = sorted(set(priorities.values()), reverse=True)
    return [{"instance": name, "priority": 110 + 10 * worst_first.index(value)} for name, value in priorities.items()]


def fit_to_cluster(change: Object, existing: Mapping[str, Any]) -> tuple[Object, list[str]]:
    """Return the part of `change` that is safe for an existing cluster's spec, and notes about the rest."""
    replication = change.get("replication", {})
    intervals = {k: v for k, v in replication.items() if k in ("syncIntervalMilliseconds", "healthCheck")}
    only_intervals = {"replication": intervals} if intervals else {}
    if existing.get("engine") == "sqlite" and change:
        return only_intervals, ["The replication mode and nodes: SQLite has no replicas."]
    mode = _MODES[(existing.get("replication") or {}).get("mode", "primary-replica")]
    if replication.get("mode", mode) != mode:
        return only_intervals, [f"The replication mode and nodes: the cluster is {mode}, which cannot change."]
    if mode != "primary-replica" and change:
        return only_intervals, ["The nodes: an import never adds or removes writers or shards."]
    count = existing.get("instances", 1)
    if change.get("instances", count) < count:
        note = f"instances: {change['instances']}. The cluster keeps its {count}: an import never removes instances."
        return {name: value for name, value in change.items() if name != "instances"}, [note]
    return change, []
