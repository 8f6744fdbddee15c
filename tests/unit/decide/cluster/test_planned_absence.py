"""An instance that planned work has taken out of service is told from one that has failed."""

from dataclasses import replace
from datetime import timedelta

import pytest

from matriarch.decide.cluster.assessment import is_instance_ready
from matriarch.decide.cluster.planned_absence import START_TIMEOUT, is_absence_planned
from tests.unit.decide.cluster.samples import ready_cluster
from tests.unit.support.cluster_world import instance_names


def old_cluster(count=3):
    world = ready_cluster(count)
    world.now += timedelta(days=1)
    return world


def absences(world, rounds):
    """Return whether each absence that occurs in these rounds was planned."""
    found = set()
    for _ in range(rounds):
        facts = world.facts()
        plan = world.reconcile()
        for instance in facts.instances:
            if not is_instance_ready(instance):
                found.add(is_absence_planned(instance, plan.memory, world.now))
        world.tick()
    return found


@pytest.mark.parametrize("count", [1, 3])
def test_a_rollout_is_planned_to_its_end(count):
    world = old_cluster(count)
    world.image = "v2"
    assert absences(world, 60) == {True}
    assert {pod.hash for pod in world.pods.values()} == {"v2"}


@pytest.mark.parametrize("count", [2, 4])
def test_scaling_is_planned(count):
    world = old_cluster()
    world.desired = replace(world.desired, instances=instance_names(count))
    assert absences(world, 20) == {True}


def test_a_failure_is_not_planned():
    world = old_cluster()
    world.unready.add("orders-3")
    assert absences(world, 5) == {False}


def test_a_new_instance_has_limited_time():
    world = old_cluster()
    world.desired = replace(world.desired, instances=instance_names(4))
    world.unready.add("orders-4")
    assert absences(world, 10) == {True}
    world.now += START_TIMEOUT
    assert absences(world, 1) == {False}
