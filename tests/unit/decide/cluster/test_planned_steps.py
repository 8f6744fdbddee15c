"""Rollouts and scale-downs wait for the operation that holds the cluster.

The repair of a replica, a requested switchover and a change to a failing primary do not wait.
"""

from dataclasses import replace

import pytest

from matriarch.decide.cluster.actions import BeginSwitchover, DeleteClaim, DeletePod, RestartPostgres
from matriarch.decide.operations.holder import BACKUP, MIGRATION, Operation
from tests.unit.support.cluster_world import World, instance_names, ready_cluster

DEPLOY = Operation(MIGRATION, "shop")
NIGHTLY = Operation(BACKUP, "nightly")


def set_operations(world, *operations, **facts):
    """Make these operations the ones that hold the cluster, and override further facts."""
    world.facts = lambda: replace(World.facts(world), operations=operations, **facts)


def finish_operations(world):
    set_operations(world)


def interruptions(world):
    """Return the executed actions that interrupt or remove an instance."""
    return [
        action
        for action in world.log
        if isinstance(action, BeginSwitchover | DeleteClaim | DeletePod | RestartPostgres)
    ]


@pytest.mark.parametrize("operation", [DEPLOY, NIGHTLY], ids=str)
@pytest.mark.parametrize(
    ("count", "primary", "change", "reason"),
    [
        (1, None, "image", "RollingUpdate"),
        (3, None, "image", "RollingUpdate"),
        (1, None, "parameter", "RollingUpdate"),
        (3, None, "parameter", "RollingUpdate"),
        (3, None, "size", "Scaling"),
        (3, "orders-3", "size", "Scaling"),
    ],
)
def test_a_change_waits_and_then_holds_the_cluster_until_it_is_done(operation, count, primary, change, reason):
    world = ready_cluster(count, primary=primary)
    set_operations(world, operation)
    if change == "image":
        world.image = "v2"
    elif change == "parameter":
        world.pending = {world.holder: {"max_connections": ("100", "150")}}
    else:
        world.desired = replace(world.desired, instances=instance_names(2), primary=None)

    # Nothing is interrupted while the operation runs.
    verdict = world.settle(rounds=10).verdict
    assert interruptions(world) == []
    assert world.memory.switchover is None
    assert world.memory.holding_since is None
    assert verdict.reason == reason
    assert verdict.queued
    assert str(operation) in verdict.message

    # Afterwards the change itself holds the cluster, until it is done.
    finish_operations(world)
    assert world.reconcile().memory.holding_since == world.now
    assert world.settle().verdict.reason == "AllInstancesReady"
    assert world.memory.holding_since is None


def test_a_replica_is_repaired_during_a_deploy_and_the_primary_stays():
    world = ready_cluster(3)
    set_operations(world, DEPLOY)
    world.image = "v2"
    world.claims["orders-3"] = replace(world.claims["orders-3"], terminating=True)
    assert world.settle(rounds=40).verdict.queued
    assert not world.claims["orders-3"].terminating
    assert world.holder == "orders-1"
    assert world.pods["orders-1"].hash == "v1"


def test_a_requested_switchover_does_not_wait():
    world = ready_cluster(3)
    set_operations(world, DEPLOY)
    world.desired = replace(world.desired, request="orders-2")
    world.settle()
    assert world.holder == "orders-2"


@pytest.mark.parametrize("fault", [{"ready": False}, {"writes_stopped": True}, {"stuck": "no commit"}])
def test_an_edit_reaches_a_primary_that_does_not_work(fault):
    world = ready_cluster(1)
    set_operations(world, DEPLOY)

    def faulty_agent(name):
        agent = World.agent(world, name)
        return None if agent is None else replace(agent, **fault)

    world.agent = faulty_agent
    world.image = "v2"
    world.unready = {"orders-1"} if "ready" in fault else set()
    world.settle()
    assert world.pods["orders-1"].hash == "v2"


@pytest.mark.parametrize(
    ("operation", "restarts"), [pytest.param(DEPLOY, False, id="deploy"), pytest.param(NIGHTLY, True, id="backup")]
)
@pytest.mark.parametrize(
    ("has_window", "archives"),
    [pytest.param(True, False, id="in a maintenance window"), pytest.param(False, True, id="for the WAL archive")],
)
def test_a_restart_in_a_window_or_for_the_archive_waits_only_for_a_deploy(operation, restarts, has_window, archives):
    world = ready_cluster(1, archives=archives)
    set_operations(world, operation, has_restart_window=has_window)
    world.pending = {"orders-1": {"archive_mode": ("off", "always")}}
    world.reconcile()
    assert bool(interruptions(world)) == restarts
