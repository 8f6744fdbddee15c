"""Facts for the rollout planner."""

from __future__ import annotations

from matriarch.decide.verdict import Readiness
from tests.unit.support.cluster_world import World, world


def ready(count: int = 3, **desired: object) -> World:
    cluster = world(count, **desired)
    assert cluster.settle().verdict.readiness is Readiness.READY
    cluster.log.clear()
    return cluster
