"""A terminating PVC disappears with its Pod, so the controller keeps every Pod whose data is still needed."""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta

import pytest

from matriarch.decide.cluster.actions import Action, BeginSwitchover, DeletePod
from matriarch.decide.cluster.conditions import cluster_conditions
from matriarch.decide.cluster.plan import decide
from matriarch.decide.cluster.terminating_pvcs import must_keep_pod
from matriarch.decide.ha.lease_changes import set_voters, suspended
from matriarch.decide.verdict import Readiness
from tests.unit.support.cluster_world import World, instance_names, new_cluster


def ready(count: int, *terminating: str, **desired: object) -> World:
    """Return a ready cluster in which the PVCs of the given instances are terminating."""
    cluster = new_cluster(count, **desired)
    assert cluster.settle().verdict.readiness is Readiness.READY
    cluster.log.clear()
    for name in terminating:
        cluster.claims[name] = replace(cluster.claims[name], terminating=True)
    return cluster


def deleted_pods(actions: list[Action] | tuple[Action, ...]) -> list[str]:
    return [a.instance for a in actions if isinstance(a, DeletePod)]


def scale(cluster: World, count: int) -> None:
    cluster.desired = replace(cluster.desired, instances=instance_names(count), number=int(count > 1))


def test_healthy_single_instance_reports_its_terminating_pvc() -> None:
    cluster = ready(1, "orders-1")
    plan = cluster.reconcile()
    assert plan.actions == ()
    assert (plan.verdict.readiness, plan.verdict.reason) == (Readiness.STALLED, "VolumeBeingDeleted")
    assert "raise spec.instances to 2 (one more with durability: required)" in plan.verdict.message
    statuses = {c.type: c.status for c in cluster_conditions(cluster.facts(), plan.verdict, cluster.now)}
    assert (statuses["Ready"], statuses["Available"]) == ("False", "True")


@pytest.mark.parametrize("delayed", [(), ("orders-2",)], ids=["single", "beside a delayed replica"])
@pytest.mark.parametrize("trigger", ["image", "restart", "not ready", "finished", "Restore"])
def test_the_only_copy_is_never_deleted(trigger: str, delayed: tuple[str, ...]) -> None:
    cluster = ready(1 + len(delayed), "orders-1", nonvoting=delayed)
    match trigger:
        case "image":
            cluster.image = "v2"
        case "restart":
            cluster.desired = replace(cluster.desired, restart="now")
        case "not ready":
            cluster.image = "v2"
            cluster.unready.add("orders-1")
            cluster.tick()
            cluster.now += timedelta(hours=1)
        case "finished":
            cluster.pods["orders-1"] = replace(cluster.pods["orders-1"], finished=True, running=False, ready=False)
        case "Restore":
            assert cluster.lease is not None
            cluster.lease = suspended(cluster.lease, "r1")
    for _ in range(10):
        plan = cluster.reconcile()
        cluster.tick()
    assert "orders-1" not in deleted_pods(cluster.log)
    assert (plan.verdict.readiness, plan.verdict.reason) == (Readiness.STALLED, "VolumeBeingDeleted")


def test_pod_is_kept_after_its_pvc_finalizer_was_removed() -> None:
    cluster = ready(2)
    assert cluster.lease is not None
    cluster.lease = replace(cluster.lease, mode="alone", voters=())  # in mode alone, only the primary has all commits
    old = cluster.claims.pop("orders-1")
    first, second = cluster.facts().instances
    assert must_keep_pod(cluster.facts(), first)
    assert not must_keep_pod(cluster.facts(), second)
    assert first.agent is not None
    cluster.claims["orders-1"] = replace(old, uid="new")
    empty = replace(cluster.facts().instances[0], agent=replace(first.agent, claim=old.uid))
    assert must_keep_pod(replace(cluster.facts(), instances=(empty, second)), empty)


@pytest.mark.parametrize("count", [1, 2, 3])
def test_temporary_scale_up_replaces_all_terminating_pvcs(count: int) -> None:
    cluster = ready(count, *instance_names(count))
    cluster.image = "v2"
    assert cluster.settle(rounds=10).verdict.reason == "VolumeBeingDeleted"
    assert deleted_pods(cluster.log) == []
    scale(cluster, max(3, count + 1))
    assert cluster.settle().verdict.readiness is Readiness.READY
    assert not any(c.terminating for c in cluster.claims.values())
    assert sorted(deleted_pods(cluster.log)) == list(instance_names(count)), "each Pod is deleted once"
    scale(cluster, count)
    assert cluster.settle().verdict.readiness is Readiness.READY
    assert set(cluster.claims) == set(instance_names(count))


def test_early_scale_down_removes_no_copy() -> None:
    cluster = ready(1, "orders-1")
    scale(cluster, 2)
    for _ in range(2):
        cluster.reconcile()
        cluster.tick()
    assert cluster.holder == "orders-1"
    scale(cluster, 1)
    cluster.settle(rounds=30)
    assert "orders-2" in cluster.claims
    assert "orders-1" not in deleted_pods(cluster.log)
    scale(cluster, 3)
    assert cluster.settle().verdict.readiness is Readiness.READY


def test_primary_on_the_last_intact_pvc_is_not_scaled_away() -> None:
    cluster = ready(2)
    cluster.hand_over("orders-2")
    cluster.claims["orders-1"] = replace(cluster.claims["orders-1"], terminating=True)
    scale(cluster, 1)
    assert cluster.settle(rounds=30).verdict.reason == "VolumeBeingDeleted"
    assert cluster.holder == "orders-2"
    assert deleted_pods(cluster.log) == []


def test_replica_with_a_terminating_pvc_is_rebuilt_automatically() -> None:
    cluster = ready(3, "orders-2")
    before = cluster.claims["orders-2"].uid
    assert "whose PVCs were deleted: orders-2" in decide(cluster.facts(), cluster.now).verdict.message
    assert cluster.settle().verdict.readiness is Readiness.READY
    assert deleted_pods(cluster.log) == ["orders-2"]
    assert cluster.claims["orders-2"].uid != before


def test_replica_keeps_replaced_data_until_it_is_released() -> None:
    cluster = ready(3, "orders-2")
    cluster.kept.add("orders-2")
    cluster.settle(rounds=20)
    assert deleted_pods(cluster.log) == []
    cluster.kept.clear()
    assert cluster.settle().verdict.readiness is Readiness.READY
    assert deleted_pods(cluster.log) == ["orders-2"]


def test_unresponsive_agent_is_assumed_to_hold_replaced_data() -> None:
    cluster = ready(3, "orders-2")
    cluster.kept.add("orders-2")
    assert cluster.lease is not None
    cluster.lease = replace(cluster.lease, replaced=("r1",))
    cluster.image = "v2"
    cluster.pods["orders-2"] = replace(cluster.pods["orders-2"], running=False, ready=False)
    cluster.now += timedelta(hours=1)
    for _ in range(5):
        assert "orders-2" not in deleted_pods(decide(cluster.facts(), cluster.now).actions)
        cluster.now += timedelta(minutes=10)


def test_replaced_data_on_one_volume_does_not_block_the_rollout_of_others() -> None:
    cluster = ready(3, "orders-2")
    cluster.kept.add("orders-2")
    cluster.image = "v2"
    plan = cluster.settle(rounds=60)
    assert sorted(deleted_pods(cluster.log)) == ["orders-1", "orders-3"]
    assert "matriarch.dev/forget-replaced" in plan.verdict.message


def test_replica_required_for_commits_is_not_rebuilt_before_a_scale_up() -> None:
    cluster = ready(2, "orders-2", required=True)
    plan = cluster.settle(rounds=20)
    assert deleted_pods(cluster.log) == []
    assert "Raise spec.instances" in plan.verdict.message
    scale(cluster, 3)
    assert cluster.settle().verdict.readiness is Readiness.READY
    assert deleted_pods(cluster.log) == ["orders-2"]


def test_replica_required_for_commits_does_not_block_the_rollout_of_others() -> None:
    cluster = ready(3, "orders-2", number=2, required=True)
    cluster.image = "v2"
    assert "Raise spec.instances" in cluster.settle(rounds=60).verdict.message
    assert sorted(deleted_pods(cluster.log)) == ["orders-1", "orders-3"]


def test_switchover_target_has_an_intact_pvc() -> None:
    cluster = ready(3)
    cluster.hand_over("orders-3")
    cluster.settle()
    cluster.claims["orders-1"] = replace(cluster.claims["orders-1"], terminating=True)
    cluster.log.clear()
    scale(cluster, 2)
    assert cluster.settle().verdict.readiness is Readiness.READY
    assert [a.to for a in cluster.log if isinstance(a, BeginSwitchover)] == ["orders-2"]


def test_primary_switches_over_before_its_pod_is_deleted() -> None:
    cluster = ready(3, "orders-1")
    assert cluster.settle().verdict.readiness is Readiness.READY
    assert [type(a) for a in cluster.log if isinstance(a, BeginSwitchover | DeletePod)] == [BeginSwitchover, DeletePod]
    assert deleted_pods(cluster.log) == ["orders-1"]


def test_primary_in_mode_alone_waits_for_a_replica_to_catch_up() -> None:
    cluster = ready(2, "orders-1", required=False)
    assert cluster.lease is not None
    cluster.lease = set_voters(cluster.lease, "alone", (), 0)
    cluster.image = "v2"
    plan = decide(cluster.facts(), cluster.now)
    assert deleted_pods(plan.actions) == []
    assert plan.verdict.readiness is Readiness.WORKING
    assert cluster.settle().verdict.readiness is Readiness.READY


def test_scale_down_removes_an_instance_with_a_terminating_pvc() -> None:
    cluster = ready(3, "orders-3")
    scale(cluster, 2)
    assert cluster.settle().verdict.readiness is Readiness.READY
    assert set(cluster.claims) == set(instance_names(2))
