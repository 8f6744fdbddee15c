"""Scale-down: who leaves hands over first, and no volume goes that somebody may still need."""

from __future__ import annotations

from dataclasses import replace

from matriarch.decide.cluster.actions import BeginSwitchover, CreatePod, DeleteClaim, DeletePod, SetLeaving
from matriarch.decide.cluster.facts import Claim
from matriarch.decide.cluster.plan import decide
from matriarch.decide.ha.lease_changes import initial
from matriarch.decide.verdict import Readiness
from tests.unit.support.cluster_world import SIZE, START, World, names, ready, world


def _leaves_with_replaced_data() -> World:
    """orders-3 is to go, and its volume has what a Restore in place replaced."""
    w = ready(3)
    assert w.lease is not None
    w.lease = replace(w.lease, replaced=("6",))
    w.kept = {"orders-3"}
    w.desired = replace(w.desired, instances=names(2))
    return w


def test_scale_down_waits_for_replaced_data_that_nobody_said_is_superfluous() -> None:
    w = _leaves_with_replaced_data()
    for _ in range(20):
        plan = w.reconcile()
        w.tick()
    assert "orders-3" in w.claims
    assert w.lease is not None
    assert not w.lease.names_instance("orders-3")
    assert (plan.verdict.reason, "forget-replaced" in plan.verdict.message) == ("Scaling", True)
    silent = replace(w.facts(), instances=tuple(replace(i, agent=None) for i in w.facts().instances))
    assert not any(isinstance(a, DeletePod | DeleteClaim) for a in decide(silent, w.now).actions), "it may have some"
    w.kept = set()  # somebody said so, and its agent removed it
    assert w.settle().verdict.standing is Readiness.READY
    assert "orders-3" not in w.claims


def test_replaced_data_outlives_a_pod_that_goes_while_it_waits() -> None:
    """A drain takes the Pod, and with it the only one who knows what is on the volume."""
    w = _leaves_with_replaced_data()
    for _ in range(20):
        w.reconcile()
        w.tick()
    del w.pods["orders-3"]
    for _ in range(20):
        w.reconcile()
        w.tick()
    assert "orders-3" in w.claims
    assert "orders-3" in w.pods, "nobody can say whether it keeps anything"
    w.kept = set()
    assert w.settle().verdict.standing is Readiness.READY
    assert "orders-3" not in w.claims


def test_scale_down_marks_first_and_deletes_only_what_the_lease_forgot() -> None:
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


def test_scale_down_hands_over_before_the_primary_leaves() -> None:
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


def test_scale_down_keeps_a_primary_that_nobody_can_follow() -> None:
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


def test_scale_down_keeps_the_last_copy_when_the_one_that_led_alone_is_lost() -> None:
    """Its Lease names nobody else; the other volume is what a forced takeover would go on with."""
    w = ready(2)
    assert w.lease is not None
    w.lease = replace(w.lease, mode="alone", voters=(), k=0)
    del w.claims["orders-1"], w.pods["orders-1"]
    w.desired = replace(w.desired, instances=names(1), number=0)
    for _ in range(30):
        w.reconcile()
        w.tick()
    assert "orders-2" in w.claims


def test_scale_down_keeps_what_follows_while_the_primary_goes_on_alone() -> None:
    """With `durability: preferred`: the replica that stays is away, and the one that leaves was so for 2 s."""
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
    assert "orders-2: starting" in plan.verdict.message, "what it waits for"
    w.unready.clear()
    assert w.settle().verdict.standing is Readiness.READY
    assert sorted(w.claims) == list(names(2))


def test_scale_down_to_one_waits_for_nobody() -> None:
    w = ready(3, required=False)
    assert w.lease is not None
    w.unready |= {"orders-2", "orders-3"}
    w.lease = replace(w.lease, mode="alone", voters=(), k=0)
    w.desired = replace(w.desired, instances=names(1), number=0)
    assert w.settle().verdict.standing is Readiness.READY
    assert sorted(w.claims) == ["orders-1"]


def test_wanted_again_is_not_leaving_any_more() -> None:
    w = ready(3)
    w.desired = replace(w.desired, instances=names(2))
    w.reconcile()
    w.desired = replace(w.desired, instances=names(3))
    assert SetLeaving(()) in decide(w.facts(), w.now).actions
    assert w.settle().verdict.standing is Readiness.READY


def test_an_instance_that_is_left_over_runs_until_it_handed_over() -> None:
    """Kept data of three instances, adopted by a resource that wants one."""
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
