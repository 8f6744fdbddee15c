"""The order in which a cluster stops and wakes."""

from __future__ import annotations

from dataclasses import replace

import pytest

from matriarch.decide.cluster import hibernation
from matriarch.decide.cluster.actions import CreatePod, DeletePod
from matriarch.decide.cluster.facts import Agent, Stream
from matriarch.decide.cluster.plan import decide
from matriarch.decide.operations.holder import BACKUP, Operation
from tests.unit.support.cluster_world import World, ready


def hibernating(count: int = 3, *, closes: bool = True, lag: int = 0, primary: str | None = None) -> World:
    """Return a ready cluster whose spec has just asked for hibernation."""
    w = ready(count, primary=primary)
    w.desired, agent = replace(w.desired, hibernate=True), w.agent

    def closing(name: str) -> Agent | None:
        found = agent(name)
        if found is None or not closes or w.memory.hibernation is None:
            return found
        streams = tuple(Stream(s.instance, s.incarnation, s.state, lag) for s in found.streams)
        return replace(found, closed_by=hibernation.CLOSED_BY, streams=streams)

    w.agent = closing
    return w


def instances(w: World, kind: type) -> list[str]:
    return [action.instance for action in w.log if isinstance(action, kind)]


@pytest.mark.parametrize(("count", "primary"), [(1, "orders-1"), (2, "orders-1"), (3, "orders-2")])
def test_the_primary_stops_last_starts_first_and_keeps_its_role(count: int, primary: str) -> None:
    w = hibernating(count, primary=primary)
    claims = dict(w.claims)
    epoch = w.lease.epoch
    assert w.settle().verdict.reason == "Hibernated"
    assert (w.pods, instances(w, DeletePod)[-1]) == ({}, primary)

    w.desired = replace(w.desired, hibernate=False)
    w.reconcile()
    assert list(w.pods) == [primary]
    assert w.settle().verdict.reason == "AllInstancesReady"
    assert (w.holder, w.lease.epoch, w.claims) == (primary, epoch, claims)
    assert (w.memory.hibernation, w.memory.failed_over) == (None, None)


def test_the_primary_waits_for_a_replica_that_is_still_terminating() -> None:
    w = hibernating()
    for _ in range(5):
        w.reconcile()
    assert instances(w, DeletePod) == ["orders-2", "orders-3"]


@pytest.mark.parametrize("state", [{"closes": False}, {"lag": 8192}])
def test_replicas_run_until_clients_are_gone_and_all_wal_has_arrived(state: dict) -> None:
    w = hibernating(**state)
    w.settle(rounds=30)
    assert instances(w, DeletePod) == []
    assert w.settle().verdict.reason == "Hibernated"  # the wait is bounded


def test_replicas_start_after_all_if_the_primary_does_not() -> None:
    w = hibernating()
    w.settle()
    w.desired = replace(w.desired, hibernate=False)
    w.unready = {"orders-1"}
    assert w.settle(rounds=200).verdict.reason == "Waking"
    assert instances(w, CreatePod) == ["orders-1"]
    w.settle(rounds=200)
    assert w.holder == "orders-2"


def test_waking_halfway_brings_back_the_replicas() -> None:
    w = hibernating()
    w.settle(rounds=2)
    assert list(w.pods) == ["orders-1"]
    w.desired = replace(w.desired, hibernate=False)
    assert w.settle().verdict.reason == "AllInstancesReady"


@pytest.mark.parametrize("work", [{"operations": (Operation(BACKUP, "last"),)}, {"closed_for": "Restore undo"}])
def test_running_work_finishes_first(work: dict) -> None:
    w = hibernating()
    plan = decide(replace(w.facts(), **work), w.now)
    assert (plan.actions, plan.memory.hibernation) == ((), None)
    assert plan.verdict.reason in ("HibernationPending", "Restoring")
    assert plan.verdict.queued


def test_a_pod_that_keeps_a_deleted_pvc_alive_is_not_stopped() -> None:
    w = hibernating(1)
    w.claims["orders-1"] = replace(w.claims["orders-1"], terminating=True)
    assert w.settle(rounds=100).verdict.reason == "VolumeBeingDeleted"
    assert instances(w, DeletePod) == []
