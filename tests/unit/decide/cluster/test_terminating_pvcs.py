"""Volumes whose claims somebody deleted: they go with the Pod, so none ends that is needed for its data."""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta

import pytest

from matriarch.decide.cluster.actions import Action, BeginSwitchover, DeletePod
from matriarch.decide.cluster.plan import decide
from matriarch.decide.cluster.terminating_pvcs import must_keep_pod
from matriarch.decide.conditions import cluster_conditions
from matriarch.decide.ha.lease_changes import set_voters, suspended
from matriarch.decide.verdict import Readiness
from tests.unit.support.cluster_world import World, names, world


def ready(count: int, *doomed: str, **wish: object) -> World:
    """A cluster that is well, and then the claims of `doomed` are deleted."""
    w = world(count, **wish)
    assert w.settle().verdict.standing is Readiness.READY
    w.log.clear()
    for name in doomed:
        w.claims[name] = replace(w.claims[name], terminating=True)
    return w


def ended(actions: list[Action] | tuple[Action, ...]) -> list[str]:
    return [a.instance for a in actions if isinstance(a, DeletePod)]


def scale(w: World, count: int) -> None:
    w.desired = replace(w.desired, instances=names(count), number=int(count > 1))


def test_a_single_instance_says_so_although_all_is_well() -> None:
    w = ready(1, "orders-1")
    plan = w.reconcile()
    assert plan.actions == ()
    assert (plan.verdict.standing, plan.verdict.reason) == (Readiness.STALLED, "VolumeBeingDeleted")
    assert "raise spec.instances to 2 (one more with durability: required)" in plan.verdict.message
    stands = {c.type: c.status for c in cluster_conditions(w.facts(), plan.verdict, w.now)}
    assert (stands["Ready"], stands["Available"]) == ("False", "True")


@pytest.mark.parametrize("delayed", [(), ("orders-2",)], ids=["single", "beside a delayed replica"])
@pytest.mark.parametrize("why", ["image", "restart", "not ready", "finished", "Restore"])
def test_the_only_copy_is_never_deleted(why: str, delayed: tuple[str, ...]) -> None:
    w = ready(1 + len(delayed), "orders-1", nonvoting=delayed)
    match why:
        case "image":
            w.image = "v2"
        case "restart":
            w.desired = replace(w.desired, restart="now")
        case "not ready":
            w.image = "v2"
            w.unready.add("orders-1")
            w.tick()
            w.now += timedelta(hours=1)
        case "finished":
            w.pods["orders-1"] = replace(w.pods["orders-1"], finished=True, running=False, ready=False)
        case "Restore":
            assert w.lease is not None
            w.lease = suspended(w.lease, "r1")
    for _ in range(10):
        plan = w.reconcile()
        w.tick()
    assert "orders-1" not in ended(w.log)
    assert (plan.verdict.standing, plan.verdict.reason) == (Readiness.STALLED, "VolumeBeingDeleted")


def test_a_claim_whose_finalizer_was_taken_away_leaves_its_volume_to_the_pod() -> None:
    w = ready(2)
    assert w.lease is not None
    w.lease = replace(w.lease, mode="alone", voters=())  # it led alone for a while, and only what it has counts
    old = w.claims.pop("orders-1")
    one, two = w.facts().instances
    assert must_keep_pod(w.facts(), one)
    assert not must_keep_pod(w.facts(), two)
    assert one.agent is not None
    w.claims["orders-1"] = replace(old, uid="new")
    empty = replace(w.facts().instances[0], agent=replace(one.agent, claim=old.uid))
    assert must_keep_pod(replace(w.facts(), instances=(empty, two)), empty)


@pytest.mark.parametrize("count", [1, 2, 3])
def test_one_instance_more_is_the_way_out_and_the_number_may_go_back(count: int) -> None:
    w = ready(count, *names(count))
    w.image = "v2"
    assert w.settle(rounds=10).verdict.reason == "VolumeBeingDeleted"
    assert ended(w.log) == []
    scale(w, max(3, count + 1))
    assert w.settle().verdict.standing is Readiness.READY
    assert not any(c.terminating for c in w.claims.values())
    assert sorted(ended(w.log)) == list(names(count)), "each once"
    scale(w, count)
    assert w.settle().verdict.standing is Readiness.READY
    assert set(w.claims) == set(names(count))


def test_a_number_that_goes_back_too_early_takes_no_copy_away() -> None:
    w = ready(1, "orders-1")
    scale(w, 2)
    for _ in range(2):
        w.reconcile()
        w.tick()
    assert w.holder == "orders-1"
    scale(w, 1)
    w.settle(rounds=30)
    assert "orders-2" in w.claims
    assert "orders-1" not in ended(w.log)
    scale(w, 3)
    assert w.settle().verdict.standing is Readiness.READY


def test_a_primary_on_the_last_volume_that_stays_does_not_leave() -> None:
    w = ready(2)
    w.hand_over("orders-2")
    w.claims["orders-1"] = replace(w.claims["orders-1"], terminating=True)
    scale(w, 1)
    assert w.settle(rounds=30).verdict.reason == "VolumeBeingDeleted"
    assert w.holder == "orders-2"
    assert ended(w.log) == []


def test_a_replica_is_built_anew_by_itself() -> None:
    w = ready(3, "orders-2")
    before = w.claims["orders-2"].uid
    assert "whose PVCs were deleted: orders-2" in decide(w.facts(), w.now).verdict.message
    assert w.settle().verdict.standing is Readiness.READY
    assert ended(w.log) == ["orders-2"]
    assert w.claims["orders-2"].uid != before


def test_a_replica_keeps_what_a_restore_replaced_until_somebody_says_that_nobody_needs_it() -> None:
    w = ready(3, "orders-2")
    w.kept.add("orders-2")
    w.settle(rounds=20)
    assert ended(w.log) == []
    w.kept.clear()
    assert w.settle().verdict.standing is Readiness.READY
    assert ended(w.log) == ["orders-2"]


def test_an_agent_that_is_silent_may_have_such_data_too() -> None:
    w = ready(3, "orders-2")
    w.kept.add("orders-2")
    assert w.lease is not None
    w.lease = replace(w.lease, replaced=("r1",))
    w.image = "v2"
    w.pods["orders-2"] = replace(w.pods["orders-2"], running=False, ready=False)
    w.now += timedelta(hours=1)
    for _ in range(5):
        assert "orders-2" not in ended(decide(w.facts(), w.now).actions)
        w.now += timedelta(minutes=10)


def test_what_one_volume_alone_has_does_not_hold_up_the_others() -> None:
    w = ready(3, "orders-2")
    w.kept.add("orders-2")
    w.image = "v2"
    plan = w.settle(rounds=60)
    assert sorted(ended(w.log)) == ["orders-1", "orders-3"]
    assert "matriarch.dev/forget-replaced" in plan.verdict.message


def test_writes_that_wait_for_replicas_do_not_wait_for_a_copy() -> None:
    w = ready(2, "orders-2", required=True)
    plan = w.settle(rounds=20)
    assert ended(w.log) == []
    assert "Raise spec.instances" in plan.verdict.message
    scale(w, 3)
    assert w.settle().verdict.standing is Readiness.READY
    assert ended(w.log) == ["orders-2"]


def test_nor_does_it_hold_up_an_update_of_the_others() -> None:
    w = ready(3, "orders-2", number=2, required=True)
    w.image = "v2"
    assert "Raise spec.instances" in w.settle(rounds=60).verdict.message
    assert sorted(ended(w.log)) == ["orders-1", "orders-3"]


def test_the_lead_goes_to_a_volume_that_stays() -> None:
    w = ready(3)
    w.hand_over("orders-3")
    w.settle()
    w.claims["orders-1"] = replace(w.claims["orders-1"], terminating=True)
    w.log.clear()
    scale(w, 2)
    assert w.settle().verdict.standing is Readiness.READY
    assert [a.to for a in w.log if isinstance(a, BeginSwitchover)] == ["orders-2"]


@pytest.mark.parametrize("outdated", [True, False])
def test_a_primary_that_went_alone_before_it_leaves_takes_voters_again(outdated: bool) -> None:
    """As agents did until now, when one instance was wanted."""
    w = ready(2)
    w.hand_over("orders-2")
    w.settle()
    scale(w, 1)
    assert w.lease is not None
    w.lease = set_voters(w.lease, "alone", (), 0)
    w.image = "v2" if outdated else w.image
    assert w.pods["orders-1"].ready
    w.pods["orders-1"] = replace(w.pods["orders-1"], ready_changed=w.now)
    assert ended(decide(w.facts(), w.now + timedelta(minutes=1)).actions) == []
    assert ended(decide(w.facts(), w.now + timedelta(minutes=3)).actions) == (["orders-2"] if outdated else [])
    w.pods["orders-1"] = replace(w.pods["orders-1"], ready_changed=None)
    assert ended(decide(w.facts(), w.now + timedelta(minutes=3)).actions) == [], "it may have served for a second"


def test_a_primary_hands_over_first() -> None:
    w = ready(3, "orders-1")
    assert w.settle().verdict.standing is Readiness.READY
    assert [type(a) for a in w.log if isinstance(a, BeginSwitchover | DeletePod)] == [BeginSwitchover, DeletePod]
    assert ended(w.log) == ["orders-1"]


def test_a_primary_that_leads_alone_waits_for_a_replica_that_has_caught_up() -> None:
    w = ready(2, "orders-1", required=False)
    assert w.lease is not None
    w.lease = set_voters(w.lease, "alone", (), 0)
    w.image = "v2"
    plan = decide(w.facts(), w.now)
    assert ended(plan.actions) == []
    assert plan.verdict.standing is Readiness.WORKING
    assert w.settle().verdict.standing is Readiness.READY


def test_what_leaves_may_have_lost_its_claim() -> None:
    w = ready(3, "orders-3")
    scale(w, 2)
    assert w.settle().verdict.standing is Readiness.READY
    assert set(w.claims) == set(names(2))
