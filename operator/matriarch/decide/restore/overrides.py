"""Apply a Restore's overrides to the spec of its source, and adapt the inherited settings that depend on them. Pure.

Overrides cannot remove a field. An inherited setting that no longer fits therefore returns to its default.
"""

from __future__ import annotations

import copy
from typing import Any

from matriarch.decide.cluster.parameter_sizes import oversized_parameters
from matriarch.decide.objects import Manifest

Spec = dict[str, Any]

_REPLACED = (
    "instances",
    "resources",
    "scheduling",
    "backup",
    "image",
    "imagePullSecrets",
    "serviceAccountAnnotations",
    "seLinuxOptions",
)
_MERGED = ("storage", "parameters", "bootstrap")


def with_overrides(inherited: Manifest, overrides: Manifest, name: str) -> Spec:
    """Return the spec of the new cluster `name`."""
    spec = copy.deepcopy(dict(inherited))
    for field in _REPLACED:
        if field in overrides:
            spec[field] = overrides[field]
    for field in _MERGED:
        if field in overrides:
            spec[field] = {**spec.get(field, {}), **overrides[field]}
    if spec.get("engine") == "sqlite":
        return spec

    _adapt_replication(spec, name)
    if "instances" in overrides:
        _adapt_replica_autoscaling(spec)
        _adapt_pooler(spec)
    for parameter in _oversized(spec) - _oversized(inherited) - overrides.get("parameters", {}).keys():
        del spec["parameters"][parameter]
    return spec


def _adapt_replication(spec: Spec, name: str) -> None:
    replication = spec.pop("replication", {})
    sync = replication.pop("sync", {})
    if sync.get("number", 0) >= spec["instances"]:
        sync.pop("number")
    priorities = []
    for priority in replication.pop("priorities", ()):
        ordinal = int(priority["instance"].rpartition("-")[2])
        if ordinal <= spec["instances"]:
            priorities.append({**priority, "instance": f"{name}-{ordinal}"})
    for field in ("delayed", "cascading"):  # a restored copy starts with ordinary replicas
        replication.pop(field, None)
    if sync:
        replication["sync"] = sync
    if priorities:
        replication["priorities"] = priorities
    if replication:
        spec["replication"] = replication


def _adapt_replica_autoscaling(spec: Spec) -> None:
    """Added replicas stream from a replica, and `instances` is their minimum."""
    autoscaling = spec.get("autoscaling", {})
    if "replicas" in autoscaling and not 2 <= spec["instances"] <= autoscaling["replicas"]["maxInstances"]:
        del autoscaling["replicas"]
        if not autoscaling:
            del spec["autoscaling"]


def _adapt_pooler(spec: Spec) -> None:
    """A read-only pooler routes to replicas. Without any, it would fail every login."""
    if spec["instances"] > 1:
        return
    mode = spec.get("pooler", {}).get("mode")
    if mode == "both":
        spec["pooler"]["mode"] = "rw"
    elif mode == "ro":
        del spec["pooler"]


def _oversized(spec: Manifest) -> set[str]:
    parameters = {name: str(value) for name, value in spec.get("parameters", {}).items()}
    memory_limit = spec.get("resources", {}).get("limits", {}).get("memory")
    oversized = oversized_parameters(
        parameters,
        str(spec["version"]),
        memory_limit=None if memory_limit is None else str(memory_limit),
        volume_size=str(spec["storage"]["size"]),
    )
    return oversized.keys() & parameters.keys()
