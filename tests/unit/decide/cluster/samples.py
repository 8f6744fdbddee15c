"""Facts for the rollout planner."""

from __future__ import annotations

from matriarch.decide.verdict import Readiness
from tests.unit.support.cluster_world import World, new_cluster


def ready_cluster(count: int = 3, **desired: object) -> World:
    cluster = new_cluster(count, **desired)
    assert cluster.settle().verdict.readiness is Readiness.READY
    cluster.log.clear()
    return cluster
