"""Facts for the rollout planner."""

from __future__ import annotations

from matriarch.decide.verdict import Readiness
from tests.unit.support.cluster_world import World, world


def ready(count: int = 3, **desired: object) -> World:
    w = world(count, **desired)
    assert w.settle().verdict.standing is Readiness.READY
    w.log.clear()
    return w
