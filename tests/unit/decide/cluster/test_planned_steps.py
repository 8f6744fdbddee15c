"""Rollouts and scale-downs wait for the operation that holds the cluster. Repairs and rescues do not."""

from dataclasses import replace

import pytest

from matriarch.decide.cluster.actions import BeginSwitchover, DeleteClaim, DeletePod, RestartPostgres
from matriarch.decide.operations.holder import BACKUP, MIGRATION, Operation
from tests.unit.support.cluster_world import World, instance_names, ready_cluster

DEPLOY = Operation(MIGRATION, "shop")
NIGHTLY = Operation(BACKUP, "nightly")


def hold(world, *operations, **facts):
    world.facts = lambda: replace(World.facts(world), operations=operations, **facts)


def interruptions(w):
    return [a for a in w.log if isinstance(a, BeginSwitchover | DeleteClaim | DeletePod | RestartPostgres)]


@pytest.mark.parametrize("holder", [DEPLOY, NIGHTLY], ids=str)
@pytest.mark.parametrize(
    ("count", "primary", "change"),
    [
        (1, None, "image"),
        (3, None, "image"),
        (1, None, "parameter"),
        (3, None, "parameter"),
        (3, None, "size"),
        (3, "orders-3", "size"),
    ],
)
def test_a_change_waits_and_then_holds_the_cluster_until_it_is_done(holder, count, primary, change):
    world = ready_cluster(count, primary=primary)
    hold(world, holder)
    if change == "image":
        world.image = "v2"
    elif change == "parameter":
        world.pending = {world.holder: {"max_connections": ("100", "150")}}
    else:
        world.desired = replace(world.desired, instances=instance_names(2), primary=None)
    verdict = world.settle(rounds=10).verdict
    assert (interruptions(world), world.memory.switchover, world.memory.holding_since) == ([], None, None)
    assert (verdict.reason, verdict.queued) == ("Scaling" if change == "size" else "RollingUpdate", True)
    assert str(holder) in verdict.message

    hold(world)
    assert world.reconcile().memory.holding_since == world.now
    assert world.settle().verdict.reason == "AllInstancesReady"
    assert world.memory.holding_since is None


def test_a_replica_is_repaired_during_a_deploy_and_the_primary_stays():
    world = ready_cluster(3)
    hold(world, DEPLOY)
    world.image, world.claims["orders-3"] = "v2", replace(world.claims["orders-3"], terminating=True)
    assert world.settle(rounds=40).verdict.queued
    assert (world.claims["orders-3"].terminating, world.holder, world.pods["orders-1"].hash) == (
        False,
        "orders-1",
        "v1",
    )


def test_a_requested_switchover_does_not_wait():
    world = ready_cluster(3)
    hold(world, DEPLOY)
    world.desired = replace(world.desired, request="orders-2")
    world.settle()
    assert world.holder == "orders-2"


@pytest.mark.parametrize("fault", [{"ready": False}, {"writes_stopped": True}, {"stuck": "no commit"}])
def test_an_edit_reaches_a_primary_that_does_not_work(fault):
    world = ready_cluster(1)
    hold(world, DEPLOY)
    world.agent = lambda name: (agent := World.agent(world, name)) and replace(agent, **fault)
    world.image = "v2"
    world.unready = {"orders-1"} if "ready" in fault else set()
    world.settle()
    assert world.pods["orders-1"].hash == "v2"


@pytest.mark.parametrize("holder", [DEPLOY, NIGHTLY], ids=str)
@pytest.mark.parametrize("has_window", [True, False])
def test_a_restart_in_a_window_or_for_the_archive_waits_only_for_a_deploy(holder, has_window):
    world = ready_cluster(1, archives=not has_window)
    hold(world, holder, has_restart_window=has_window)
    world.pending = {"orders-1": {"archive_mode": ("off", "always")}}
    world.reconcile()
    assert bool(interruptions(world)) == (holder == NIGHTLY)
