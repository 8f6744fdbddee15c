"""Autoscaling and cache settings that the API server refuses."""

from __future__ import annotations

from tests.specs.api_manifests import InvalidManifest, invalid_cluster

SCALING: tuple[InvalidManifest, ...] = (
    *(
        invalid_cluster(
            f"autoscaling from {instances} instances",
            {"instances": instances, "autoscaling": {"replicas": {"maxInstances": 4}}},
            "spec.autoscaling.replicas",
            "added replicas stream from a replica, and instances is their minimum: set instances to at least 2, and to"
            " at most maxInstances",
        )
        for instances in (1, 5)
    ),
    invalid_cluster(
        "cache memory without a unit",
        {"cache": {"memory": "256"}},
        "spec.cache.memory",
        "memory must be 8Mi or more: include a unit, as in 256Mi",
    ),
)
