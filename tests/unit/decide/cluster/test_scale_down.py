"""Scale-down: a leaving primary switches over first, and no volume is deleted while it may still be needed."""

from __future__ import annotations

from dataclasses import replace

from matriarch.decide.cluster.actions import BeginSwitchover, CreatePod, DeleteClaim, DeletePod, SetLeaving
from matriarch.decide.cluster.facts import Claim
from matriarch.decide.cluster.plan import decide
from matriarch.decide.ha.lease_changes import initial
from matriarch.decide.verdict import Readiness
from tests.unit.support.cluster_world import SIZE, START, World, instance_names, new_cluster, ready_cluster


def _leaves_with_replaced_data() -> World:
    """Return a cluster that is removing orders-3, whose volume holds data replaced by an in-place Restore."""
    cluster = ready_cluster(3)
    assert cluster.lease is not None
    cluster.lease = replace(cluster.lease, replaced=("6",))
    cluster.kept = {"orders-3"}
    cluster.desired = replace(cluster.desired, instances=instance_names(2))
    return cluster


def test_scale_down_waits_until_replaced_data_is_released() -> None:
    cluster = _leaves_with_replaced_data()
    for _ in range(20):
        plan = cluster.reconcile()
        cluster.tick()
    assert "orders-3" in cluster.claims
    assert cluster.lease is not None
    assert not cluster.lease.names_instance("orders-3")
    assert (plan.verdict.reason, "forget-replaced" in plan.verdict.message) == ("Scaling", True)
    silent = replace(cluster.facts(), instances=tuple(replace(i, agent=None) for i in cluster.facts().instances))
    assert not any(isinstance(a, DeletePod | DeleteClaim) for a in decide(silent, cluster.now).actions), (
        "it may hold replaced data"
    )
    cluster.kept = set()  # the user released the data, and the agent removed it
    assert cluster.settle().verdict.readiness is Readiness.READY
    assert "orders-3" not in cluster.claims


def test_replaced_data_survives_pod_deletion_during_scale_down() -> None:
    """A drain deletes the Pod, and only its agent knows what is on the volume."""
    cluster = _leaves_with_replaced_data()
    for _ in range(20):
        cluster.reconcile()
        cluster.tick()
    del cluster.pods["orders-3"]
    for _ in range(20):
        cluster.reconcile()
        cluster.tick()
    assert "orders-3" in cluster.claims
    assert "orders-3" in cluster.pods, "only a running agent can report replaced data"
    cluster.kept = set()
    assert cluster.settle().verdict.readiness is Readiness.READY
    assert "orders-3" not in cluster.claims


def test_scale_down_marks_instances_as_leaving_before_deleting_them() -> None:
    cluster = ready_cluster(5)
    cluster.desired = replace(cluster.desired, instances=instance_names(3), number=1)
    first = cluster.reconcile().actions
    assert first == (SetLeaving(("orders-4", "orders-5")),)
    cluster.settle()
    assert sorted(cluster.claims) == list(instance_names(3))
    order = [type(a).__name__ for a in cluster.log if getattr(a, "instance", None) == "orders-5"]
    assert order == ["DeletePod", "DeleteClaim"]
    assert cluster.lease is not None
    assert cluster.lease.leaving == ()


def test_scale_down_switches_over_before_removing_the_primary() -> None:
    cluster = ready_cluster(3)
    cluster.hand_over("orders-3")
    cluster.settle()
    cluster.log.clear()
    cluster.desired = replace(cluster.desired, instances=instance_names(1), number=0)
    plan = cluster.settle()
    assert plan.verdict.readiness is Readiness.READY
    assert cluster.holder == "orders-1"
    begun = next(i for i, a in enumerate(cluster.log) if isinstance(a, BeginSwitchover))
    deleted = next(
        i for i, a in enumerate(cluster.log) if isinstance(a, DeletePod | DeleteClaim) and a.instance == "orders-3"
    )
    assert begun < deleted


def test_scale_down_keeps_a_primary_without_a_switchover_target() -> None:
    cluster = ready_cluster(2)
    cluster.hand_over("orders-2")
    cluster.settle()
    cluster.unready.add("orders-1")
    cluster.tick()
    cluster.desired = replace(cluster.desired, instances=instance_names(1), number=0)
    for _ in range(30):
        cluster.reconcile()
        cluster.tick()
    assert "orders-2" in cluster.claims
    assert cluster.pods["orders-2"].running


def test_scale_down_keeps_the_last_copy_when_primary_in_mode_alone_is_lost() -> None:
    """The Lease names no other instance, but a forced takeover would need the other volume."""
    cluster = ready_cluster(2)
    assert cluster.lease is not None
    cluster.lease = replace(cluster.lease, mode="alone", voters=(), k=0)
    del cluster.claims["orders-1"], cluster.pods["orders-1"]
    cluster.desired = replace(cluster.desired, instances=instance_names(1), number=0)
    for _ in range(30):
        cluster.reconcile()
        cluster.tick()
    assert "orders-2" in cluster.claims


def test_scale_down_keeps_the_only_streaming_replica_in_mode_alone() -> None:
    """With `durability: preferred`: the remaining replica is unavailable, and the leaving one was for 2 s."""
    cluster = ready_cluster(3, required=False)
    assert cluster.lease is not None
    cluster.unready.add("orders-2")
    cluster.lease = replace(cluster.lease, mode="alone", voters=(), k=0)
    cluster.desired = replace(cluster.desired, instances=instance_names(2))
    for round_ in range(30):
        plan = cluster.reconcile()
        if round_ == 10:
            del cluster.pods["orders-3"]  # a drained node
        cluster.tick()
    assert cluster.pods["orders-3"].running
    assert "orders-3" in cluster.claims
    assert (plan.verdict.readiness, plan.verdict.reason) == (Readiness.WORKING, "Scaling")
    assert "orders-3 stays" in plan.verdict.message
    assert "orders-2: starting" in plan.verdict.message, "the message names the blocker"
    cluster.unready.clear()
    assert cluster.settle().verdict.readiness is Readiness.READY
    assert sorted(cluster.claims) == list(instance_names(2))


def test_scale_down_to_one_does_not_wait_for_unready_replicas() -> None:
    cluster = ready_cluster(3, required=False)
    assert cluster.lease is not None
    cluster.unready |= {"orders-2", "orders-3"}
    cluster.lease = replace(cluster.lease, mode="alone", voters=(), k=0)
    cluster.desired = replace(cluster.desired, instances=instance_names(1), number=0)
    assert cluster.settle().verdict.readiness is Readiness.READY
    assert sorted(cluster.claims) == ["orders-1"]


def test_scaling_back_up_clears_the_leaving_mark() -> None:
    cluster = ready_cluster(3)
    cluster.desired = replace(cluster.desired, instances=instance_names(2))
    cluster.reconcile()
    cluster.desired = replace(cluster.desired, instances=instance_names(3))
    assert SetLeaving(()) in decide(cluster.facts(), cluster.now).actions
    assert cluster.settle().verdict.readiness is Readiness.READY


def test_surplus_primary_runs_until_the_switchover() -> None:
    """A resource that specifies one instance adopts the retained volumes of three."""
    cluster = ready_cluster(3)
    cluster.hand_over("orders-3")
    cluster.settle()
    cluster.pods.clear()
    cluster.desired = replace(cluster.desired, instances=instance_names(1), number=0)
    assert CreatePod("orders-3") in decide(cluster.facts(), cluster.now).actions
    assert cluster.settle().verdict.readiness is Readiness.READY
    assert cluster.holder == "orders-1"


def test_epoch_zero_bootstrap_is_not_deleted_while_it_may_initialise() -> None:
    cluster = new_cluster(3)
    cluster.lease = replace(initial("orders-3"), leaving=("orders-3",))
    cluster.claims = {n: Claim(cluster.uid(), SIZE) for n in instance_names(3)}
    cluster.desired = replace(cluster.desired, instances=instance_names(1), number=0)
    assert not any(isinstance(a, DeletePod | DeleteClaim) for a in decide(cluster.facts(), START).actions)
