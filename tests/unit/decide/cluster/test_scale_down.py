"""Scale-down: a leaving primary switches over first, and no volume is deleted while it may still be needed."""

from __future__ import annotations

from dataclasses import replace

from matriarch.decide.cluster.actions import BeginSwitchover, CreatePod, DeleteClaim, DeletePod, SetLeaving
from matriarch.decide.cluster.facts import Claim
from matriarch.decide.cluster.plan import decide
from matriarch.decide.ha.lease_changes import initial
from matriarch.decide.verdict import Readiness
from tests.unit.support.cluster_world import SIZE, START, World, names, ready, world


def _leaves_with_replaced_data() -> World:
    """Return a cluster that is removing orders-3, whose volume holds data replaced by an in-place Restore."""
    w = ready(3)
    assert w.lease is not None
    w.lease = replace(w.lease, replaced=("6",))
    w.kept = {"orders-3"}
    w.desired = replace(w.desired, instances=names(2))
    return w


def test_scale_down_waits_until_replaced_data_is_released() -> None:
    w = _leaves_with_replaced_data()
    for _ in range(20):
        plan = w.reconcile()
        w.tick()
    assert "orders-3" in w.claims
    assert w.lease is not None
    assert not w.lease.names_instance("orders-3")
    assert (plan.verdict.reason, "forget-replaced" in plan.verdict.message) == ("Scaling", True)
    silent = replace(w.facts(), instances=tuple(replace(i, agent=None) for i in w.facts().instances))
    assert not any(isinstance(a, DeletePod | DeleteClaim) for a in decide(silent, w.now).actions), (
        "it may hold replaced data"
    )
    w.kept = set()  # the user released the data, and the agent removed it
    assert w.settle().verdict.standing is Readiness.READY
    assert "orders-3" not in w.claims


def test_replaced_data_survives_pod_deletion_during_scale_down() -> None:
    """A drain deletes the Pod, and only its agent knows what is on the volume."""
    w = _leaves_with_replaced_data()
    for _ in range(20):
        w.reconcile()
        w.tick()
    del w.pods["orders-3"]
    for _ in range(20):
        w.reconcile()
        w.tick()
    assert "orders-3" in w.claims
    assert "orders-3" in w.pods, "only a running agent can report replaced data"
    w.kept = set()
    assert w.settle().verdict.standing is Readiness.READY
    assert "orders-3" not in w.claims


def test_scale_down_marks_instances_as_leaving_before_deleting_them() -> None:
    w = ready(5)
    w.desired = replace(w.desired, instances=names(3), number=1)
    first = w.reconcile().actions
    assert first == (SetLeaving(("orders-4", "orders-5")),)
    w.settle()
    assert sorted(w.claims) == list(names(3))
    order = [type(a).__name__ for a in w.log if getattr(a, "instance", None) == "orders-5"]
    assert order == ["DeletePod", "DeleteClaim"]
    assert w.lease is not None
    assert w.lease.leaving == ()


def test_scale_down_switches_over_before_removing_the_primary() -> None:
    w = ready(3)
    w.hand_over("orders-3")
    w.settle()
    w.log.clear()
    w.desired = replace(w.desired, instances=names(1), number=0)
    plan = w.settle()
    assert plan.verdict.standing is Readiness.READY
    assert w.holder == "orders-1"
    begun = next(i for i, a in enumerate(w.log) if isinstance(a, BeginSwitchover))
    deleted = next(
        i for i, a in enumerate(w.log) if isinstance(a, DeletePod | DeleteClaim) and a.instance == "orders-3"
    )
    assert begun < deleted


def test_scale_down_keeps_a_primary_without_a_switchover_target() -> None:
    w = ready(2)
    w.hand_over("orders-2")
    w.settle()
    w.unready.add("orders-1")
    w.tick()
    w.desired = replace(w.desired, instances=names(1), number=0)
    for _ in range(30):
        w.reconcile()
        w.tick()
    assert "orders-2" in w.claims
    assert w.pods["orders-2"].running


def test_scale_down_keeps_the_last_copy_when_primary_in_mode_alone_is_lost() -> None:
    """The Lease names no other instance, but a forced takeover would need the other volume."""
    w = ready(2)
    assert w.lease is not None
    w.lease = replace(w.lease, mode="alone", voters=(), k=0)
    del w.claims["orders-1"], w.pods["orders-1"]
    w.desired = replace(w.desired, instances=names(1), number=0)
    for _ in range(30):
        w.reconcile()
        w.tick()
    assert "orders-2" in w.claims


def test_scale_down_keeps_the_only_streaming_replica_in_mode_alone() -> None:
    """With `durability: preferred`: the remaining replica is unavailable, and the leaving one was for 2 s."""
    w = ready(3, required=False)
    assert w.lease is not None
    w.unready.add("orders-2")
    w.lease = replace(w.lease, mode="alone", voters=(), k=0)
    w.desired = replace(w.desired, instances=names(2))
    for round_ in range(30):
        plan = w.reconcile()
        if round_ == 10:
            del w.pods["orders-3"]  # a drained node
        w.tick()
    assert w.pods["orders-3"].running
    assert "orders-3" in w.claims
    assert (plan.verdict.standing, plan.verdict.reason) == (Readiness.WORKING, "Scaling")
    assert "orders-3 stays" in plan.verdict.message
    assert "orders-2: starting" in plan.verdict.message, "the message names the blocker"
    w.unready.clear()
    assert w.settle().verdict.standing is Readiness.READY
    assert sorted(w.claims) == list(names(2))


def test_scale_down_to_one_does_not_wait_for_unready_replicas() -> None:
    w = ready(3, required=False)
    assert w.lease is not None
    w.unready |= {"orders-2", "orders-3"}
    w.lease = replace(w.lease, mode="alone", voters=(), k=0)
    w.desired = replace(w.desired, instances=names(1), number=0)
    assert w.settle().verdict.standing is Readiness.READY
    assert sorted(w.claims) == ["orders-1"]


def test_scaling_back_up_clears_the_leaving_mark() -> None:
    w = ready(3)
    w.desired = replace(w.desired, instances=names(2))
    w.reconcile()
    w.desired = replace(w.desired, instances=names(3))
    assert SetLeaving(()) in decide(w.facts(), w.now).actions
    assert w.settle().verdict.standing is Readiness.READY


def test_surplus_primary_runs_until_the_switchover() -> None:
    """A resource that specifies one instance adopts the retained volumes of three."""
    w = ready(3)
    w.hand_over("orders-3")
    w.settle()
    w.pods.clear()
    w.desired = replace(w.desired, instances=names(1), number=0)
    assert CreatePod("orders-3") in decide(w.facts(), w.now).actions
    assert w.settle().verdict.standing is Readiness.READY
    assert w.holder == "orders-1"


def test_epoch_zero_bootstrap_is_not_deleted_while_it_may_initialise() -> None:
    w = world(3)
    w.lease = replace(initial("orders-3"), leaving=("orders-3",))
    w.claims = {n: Claim(w.uid(), SIZE) for n in names(3)}
    w.desired = replace(w.desired, instances=names(1), number=0)
    assert not any(isinstance(a, DeletePod | DeleteClaim) for a in decide(w.facts(), START).actions)
