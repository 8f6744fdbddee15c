"""Rollouts and scale-downs wait for the operation that holds the cluster. Repairs and rescues do not."""

from dataclasses import replace

import pytest

from matriarch.decide.cluster.actions import BeginSwitchover, DeleteClaim, DeletePod, RestartPostgres
from matriarch.decide.operations.holder import BACKUP, MIGRATION, Operation
from tests.unit.support.cluster_world import World, names, ready

DEPLOY = Operation(MIGRATION, "shop")
NIGHTLY = Operation(BACKUP, "nightly")


def hold(w, *operations, **facts):
    w.facts = lambda: replace(World.facts(w), operations=operations, **facts)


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
    w = ready(count, primary=primary)
    hold(w, holder)
    if change == "image":
        w.image = "v2"
    elif change == "parameter":
        w.pending = {w.holder: {"max_connections": ("100", "150")}}
    else:
        w.desired = replace(w.desired, instances=names(2), primary=None)
    verdict = w.settle(rounds=10).verdict
    assert (interruptions(w), w.memory.switchover, w.memory.holding_since) == ([], None, None)
    assert (verdict.reason, verdict.queued) == ("Scaling" if change == "size" else "RollingUpdate", True)
    assert str(holder) in verdict.message

    hold(w)
    assert w.reconcile().memory.holding_since == w.now
    assert w.settle().verdict.reason == "AllInstancesReady"
    assert w.memory.holding_since is None


def test_a_replica_is_repaired_during_a_deploy_and_the_primary_stays():
    w = ready(3)
    hold(w, DEPLOY)
    w.image, w.claims["orders-3"] = "v2", replace(w.claims["orders-3"], terminating=True)
    assert w.settle(rounds=40).verdict.queued
    assert (w.claims["orders-3"].terminating, w.holder, w.pods["orders-1"].hash) == (False, "orders-1", "v1")


def test_a_requested_switchover_does_not_wait():
    w = ready(3)
    hold(w, DEPLOY)
    w.desired = replace(w.desired, request="orders-2")
    w.settle()
    assert w.holder == "orders-2"


@pytest.mark.parametrize("fault", [{"ready": False}, {"writes_stopped": True}, {"stuck": "no commit"}])
def test_an_edit_reaches_a_primary_that_does_not_work(fault):
    w = ready(1)
    hold(w, DEPLOY)
    w.agent = lambda name: (agent := World.agent(w, name)) and replace(agent, **fault)
    w.image = "v2"
    w.unready = {"orders-1"} if "ready" in fault else set()
    w.settle()
    assert w.pods["orders-1"].hash == "v2"


@pytest.mark.parametrize("holder", [DEPLOY, NIGHTLY], ids=str)
@pytest.mark.parametrize("has_window", [True, False])
def test_a_restart_in_a_window_or_for_the_archive_waits_only_for_a_deploy(holder, has_window):
    w = ready(1, archives=not has_window)
    hold(w, holder, has_restart_window=has_window)
    w.pending = {"orders-1": {"archive_mode": ("off", "always")}}
    w.reconcile()
    assert bool(interruptions(w)) == (holder == NIGHTLY)
