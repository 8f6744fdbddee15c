"""Apply the autoscaler's recorded decisions to a cluster's spec, in memory. Pure."""

from __future__ import annotations

import copy
from typing import Any

from matriarch.common.units import quantity
from matriarch.decide.cluster.volume_size import reached_size
from matriarch.decide.objects import status_of
from matriarch.resources import names


def with_autoscaling(resource: dict[str, Any]) -> dict[str, Any]:
    """Return the resource as if the user had written those decisions into its spec."""
    if not (settings := resource["spec"].get("autoscaling")):
        return resource
    spec = copy.deepcopy(resource["spec"])
    decided = status_of(resource).get("autoscaling") or {}
    if "storage" in settings:
        spec["storage"]["size"] = reached_size(resource)
    if "replicas" in settings and "instances" in spec:
        count = min(decided.get("instances", 0), settings["replicas"]["maxInstances"])
        # Cascading replicas are never voters, so neither the quorum nor the candidates for primary change.
        if added := names.instances(resource["metadata"]["name"], count)[spec["instances"] :]:
            cascading = spec.setdefault("replication", {}).setdefault("cascading", [])
            cascading += [{"instance": instance} for instance in added]
            spec["instances"] = count
    if settings.get("resources") == "Apply" and "requests" in decided:
        resources = spec.setdefault("resources", {})
        limits = resources.get("limits", {})
        requests = {
            name: min(value, limits.get(name, value), key=lambda amount: quantity(str(amount)))
            for name, value in decided["requests"].items()
        }
        resources["requests"] = resources.get("requests", {}) | requests
    return {**resource, "spec": spec}
