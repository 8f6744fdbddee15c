"""The order in which a cluster stops and wakes."""

from __future__ import annotations

from dataclasses import replace

import pytest

from matriarch.decide.cluster import hibernation
from matriarch.decide.cluster.actions import CreatePod, DeletePod
from matriarch.decide.cluster.facts import Agent, Stream
from matriarch.decide.cluster.plan import decide
from matriarch.decide.operations.holder import BACKUP, Operation
from tests.unit.support.cluster_world import World, ready_cluster


def hibernating(count: int = 3, *, closes: bool = True, lag: int = 0, primary: str | None = None) -> World:
    """Return a ready cluster whose spec has just asked for hibernation."""
    world = ready_cluster(count, primary=primary)
    world.desired, agent = replace(world.desired, hibernate=True), world.agent

    def closing(name: str) -> Agent | None:
        found = agent(name)
        if found is None or not closes or world.memory.hibernation is None:
            return found
        streams = tuple(Stream(s.instance, s.incarnation, s.state, lag) for s in found.streams)
        return replace(found, closed_by=hibernation.CLOSED_BY, streams=streams)

    world.agent = closing
    return world


def instances(world: World, kind: type) -> list[str]:
    return [action.instance for action in world.log if isinstance(action, kind)]


@pytest.mark.parametrize(("count", "primary"), [(1, "orders-1"), (2, "orders-1"), (3, "orders-2")])
def test_the_primary_stops_last_starts_first_and_keeps_its_role(count: int, primary: str) -> None:
    world = hibernating(count, primary=primary)
    claims = dict(world.claims)
    epoch = world.lease.epoch
    assert world.settle().verdict.reason == "Hibernated"
    assert (world.pods, instances(world, DeletePod)[-1]) == ({}, primary)

    world.desired = replace(world.desired, hibernate=False)
    world.reconcile()
    assert list(world.pods) == [primary]
    assert world.settle().verdict.reason == "AllInstancesReady"
    assert (world.holder, world.lease.epoch, world.claims) == (primary, epoch, claims)
    assert (world.memory.hibernation, world.memory.failed_over) == (None, None)


def test_the_primary_waits_for_a_replica_that_is_still_terminating() -> None:
    world = hibernating()
    for _ in range(5):
        world.reconcile()
    assert instances(world, DeletePod) == ["orders-2", "orders-3"]


@pytest.mark.parametrize("state", [{"closes": False}, {"lag": 8192}])
def test_replicas_run_until_clients_are_gone_and_all_wal_has_arrived(state: dict) -> None:
    world = hibernating(**state)
    world.settle(rounds=30)
    assert instances(world, DeletePod) == []
    assert world.settle().verdict.reason == "Hibernated"  # the wait is bounded


def test_replicas_start_after_all_if_the_primary_does_not() -> None:
    world = hibernating()
    world.settle()
    world.desired = replace(world.desired, hibernate=False)
    world.unready = {"orders-1"}
    assert world.settle(rounds=200).verdict.reason == "Waking"
    assert instances(world, CreatePod) == ["orders-1"]
    world.settle(rounds=200)
    assert world.holder == "orders-2"


def test_waking_halfway_brings_back_the_replicas() -> None:
    world = hibernating()
    world.settle(rounds=2)
    assert list(world.pods) == ["orders-1"]
    world.desired = replace(world.desired, hibernate=False)
    assert world.settle().verdict.reason == "AllInstancesReady"


@pytest.mark.parametrize("work", [{"operations": (Operation(BACKUP, "last"),)}, {"closed_for": "Restore undo"}])
def test_running_work_finishes_first(work: dict) -> None:
    world = hibernating()
    plan = decide(replace(world.facts(), **work), world.now)
    assert (plan.actions, plan.memory.hibernation) == ((), None)
    assert plan.verdict.reason in ("HibernationPending", "Restoring")
    assert plan.verdict.queued


def test_a_pod_that_keeps_a_deleted_pvc_alive_is_not_stopped() -> None:
    world = hibernating(1)
    world.claims["orders-1"] = replace(world.claims["orders-1"], terminating=True)
    assert world.settle(rounds=100).verdict.reason == "VolumeBeingDeleted"
    assert instances(world, DeletePod) == []
