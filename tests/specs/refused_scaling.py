"""Autoscaling and cache settings that the API server refuses."""

from __future__ import annotations

from tests.specs.api_manifests import Bad, cluster

SCALING: tuple[Bad, ...] = (
    *(
        cluster(
            f"autoscaling from {instances} instances",
            {"instances": instances, "autoscaling": {"replicas": {"maxInstances": 4}}},
            "spec.autoscaling.replicas",
            "added replicas stream from a replica, and instances is their minimum: set instances to at least 2, and to"
            " at most maxInstances",
        )
        for instances in (1, 5)
    ),
    cluster(
        "cache memory without a unit",
        {"cache": {"memory": "256"}},
        "spec.cache.memory",
        "memory must be 8Mi or more: include a unit, as in 256Mi",
    ),
)
