"""A terminating PVC disappears with its Pod, so the controller keeps every Pod whose data is still needed."""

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


def ready(count: int, *terminating: str, **desired: object) -> World:
    """Return a ready cluster in which the PVCs of the given instances are terminating."""
    w = world(count, **desired)
    assert w.settle().verdict.standing is Readiness.READY
    w.log.clear()
    for name in terminating:
        w.claims[name] = replace(w.claims[name], terminating=True)
    return w


def deleted_pods(actions: list[Action] | tuple[Action, ...]) -> list[str]:
    return [a.instance for a in actions if isinstance(a, DeletePod)]


def scale(w: World, count: int) -> None:
    w.desired = replace(w.desired, instances=names(count), number=int(count > 1))


def test_healthy_single_instance_reports_its_terminating_pvc() -> None:
    w = ready(1, "orders-1")
    plan = w.reconcile()
    assert plan.actions == ()
    assert (plan.verdict.standing, plan.verdict.reason) == (Readiness.STALLED, "VolumeBeingDeleted")
    assert "raise spec.instances to 2 (one more with durability: required)" in plan.verdict.message
    statuses = {c.type: c.status for c in cluster_conditions(w.facts(), plan.verdict, w.now)}
    assert (statuses["Ready"], statuses["Available"]) == ("False", "True")


@pytest.mark.parametrize("delayed", [(), ("orders-2",)], ids=["single", "beside a delayed replica"])
@pytest.mark.parametrize("trigger", ["image", "restart", "not ready", "finished", "Restore"])
def test_the_only_copy_is_never_deleted(trigger: str, delayed: tuple[str, ...]) -> None:
    w = ready(1 + len(delayed), "orders-1", nonvoting=delayed)
    match trigger:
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
    assert "orders-1" not in deleted_pods(w.log)
    assert (plan.verdict.standing, plan.verdict.reason) == (Readiness.STALLED, "VolumeBeingDeleted")


def test_pod_is_kept_after_its_pvc_finalizer_was_removed() -> None:
    w = ready(2)
    assert w.lease is not None
    w.lease = replace(w.lease, mode="alone", voters=())  # in mode alone, only the primary has all commits
    old = w.claims.pop("orders-1")
    one, two = w.facts().instances
    assert must_keep_pod(w.facts(), one)
    assert not must_keep_pod(w.facts(), two)
    assert one.agent is not None
    w.claims["orders-1"] = replace(old, uid="new")
    empty = replace(w.facts().instances[0], agent=replace(one.agent, claim=old.uid))
    assert must_keep_pod(replace(w.facts(), instances=(empty, two)), empty)


@pytest.mark.parametrize("count", [1, 2, 3])
def test_temporary_scale_up_replaces_all_terminating_pvcs(count: int) -> None:
    w = ready(count, *names(count))
    w.image = "v2"
    assert w.settle(rounds=10).verdict.reason == "VolumeBeingDeleted"
    assert deleted_pods(w.log) == []
    scale(w, max(3, count + 1))
    assert w.settle().verdict.standing is Readiness.READY
    assert not any(c.terminating for c in w.claims.values())
    assert sorted(deleted_pods(w.log)) == list(names(count)), "each Pod is deleted once"
    scale(w, count)
    assert w.settle().verdict.standing is Readiness.READY
    assert set(w.claims) == set(names(count))


def test_early_scale_down_removes_no_copy() -> None:
    w = ready(1, "orders-1")
    scale(w, 2)
    for _ in range(2):
        w.reconcile()
        w.tick()
    assert w.holder == "orders-1"
    scale(w, 1)
    w.settle(rounds=30)
    assert "orders-2" in w.claims
    assert "orders-1" not in deleted_pods(w.log)
    scale(w, 3)
    assert w.settle().verdict.standing is Readiness.READY


def test_primary_on_the_last_intact_pvc_is_not_scaled_away() -> None:
    w = ready(2)
    w.hand_over("orders-2")
    w.claims["orders-1"] = replace(w.claims["orders-1"], terminating=True)
    scale(w, 1)
    assert w.settle(rounds=30).verdict.reason == "VolumeBeingDeleted"
    assert w.holder == "orders-2"
    assert deleted_pods(w.log) == []


def test_replica_with_a_terminating_pvc_is_rebuilt_automatically() -> None:
    w = ready(3, "orders-2")
    before = w.claims["orders-2"].uid
    assert "whose PVCs were deleted: orders-2" in decide(w.facts(), w.now).verdict.message
    assert w.settle().verdict.standing is Readiness.READY
    assert deleted_pods(w.log) == ["orders-2"]
    assert w.claims["orders-2"].uid != before


def test_replica_keeps_replaced_data_until_it_is_released() -> None:
    w = ready(3, "orders-2")
    w.kept.add("orders-2")
    w.settle(rounds=20)
    assert deleted_pods(w.log) == []
    w.kept.clear()
    assert w.settle().verdict.standing is Readiness.READY
    assert deleted_pods(w.log) == ["orders-2"]


def test_unresponsive_agent_is_assumed_to_hold_replaced_data() -> None:
    w = ready(3, "orders-2")
    w.kept.add("orders-2")
    assert w.lease is not None
    w.lease = replace(w.lease, replaced=("r1",))
    w.image = "v2"
    w.pods["orders-2"] = replace(w.pods["orders-2"], running=False, ready=False)
    w.now += timedelta(hours=1)
    for _ in range(5):
        assert "orders-2" not in deleted_pods(decide(w.facts(), w.now).actions)
        w.now += timedelta(minutes=10)


def test_replaced_data_on_one_volume_does_not_block_the_rollout_of_others() -> None:
    w = ready(3, "orders-2")
    w.kept.add("orders-2")
    w.image = "v2"
    plan = w.settle(rounds=60)
    assert sorted(deleted_pods(w.log)) == ["orders-1", "orders-3"]
    assert "matriarch.dev/forget-replaced" in plan.verdict.message


def test_replica_required_for_commits_is_not_rebuilt_before_a_scale_up() -> None:
    w = ready(2, "orders-2", required=True)
    plan = w.settle(rounds=20)
    assert deleted_pods(w.log) == []
    assert "Raise spec.instances" in plan.verdict.message
    scale(w, 3)
    assert w.settle().verdict.standing is Readiness.READY
    assert deleted_pods(w.log) == ["orders-2"]


def test_replica_required_for_commits_does_not_block_the_rollout_of_others() -> None:
    w = ready(3, "orders-2", number=2, required=True)
    w.image = "v2"
    assert "Raise spec.instances" in w.settle(rounds=60).verdict.message
    assert sorted(deleted_pods(w.log)) == ["orders-1", "orders-3"]


def test_switchover_target_has_an_intact_pvc() -> None:
    w = ready(3)
    w.hand_over("orders-3")
    w.settle()
    w.claims["orders-1"] = replace(w.claims["orders-1"], terminating=True)
    w.log.clear()
    scale(w, 2)
    assert w.settle().verdict.standing is Readiness.READY
    assert [a.to for a in w.log if isinstance(a, BeginSwitchover)] == ["orders-2"]


@pytest.mark.parametrize("outdated", [True, False])
def test_leaving_primary_in_mode_alone_gets_time_to_regain_voters(outdated: bool) -> None:
    """Older agents switched to mode alone as soon as the spec asked for one instance."""
    w = ready(2)
    w.hand_over("orders-2")
    w.settle()
    scale(w, 1)
    assert w.lease is not None
    w.lease = set_voters(w.lease, "alone", (), 0)
    w.image = "v2" if outdated else w.image
    assert w.pods["orders-1"].ready
    w.pods["orders-1"] = replace(w.pods["orders-1"], ready_changed=w.now)
    assert deleted_pods(decide(w.facts(), w.now + timedelta(minutes=1)).actions) == []
    assert deleted_pods(decide(w.facts(), w.now + timedelta(minutes=3)).actions) == (["orders-2"] if outdated else [])
    w.pods["orders-1"] = replace(w.pods["orders-1"], ready_changed=None)
    assert deleted_pods(decide(w.facts(), w.now + timedelta(minutes=3)).actions) == [], (
        "it may have served for a second"
    )


def test_primary_switches_over_before_its_pod_is_deleted() -> None:
    w = ready(3, "orders-1")
    assert w.settle().verdict.standing is Readiness.READY
    assert [type(a) for a in w.log if isinstance(a, BeginSwitchover | DeletePod)] == [BeginSwitchover, DeletePod]
    assert deleted_pods(w.log) == ["orders-1"]


def test_primary_in_mode_alone_waits_for_a_replica_to_catch_up() -> None:
    w = ready(2, "orders-1", required=False)
    assert w.lease is not None
    w.lease = set_voters(w.lease, "alone", (), 0)
    w.image = "v2"
    plan = decide(w.facts(), w.now)
    assert deleted_pods(plan.actions) == []
    assert plan.verdict.standing is Readiness.WORKING
    assert w.settle().verdict.standing is Readiness.READY


def test_scale_down_removes_an_instance_with_a_terminating_pvc() -> None:
    w = ready(3, "orders-3")
    scale(w, 2)
    assert w.settle().verdict.standing is Readiness.READY
    assert set(w.claims) == set(names(2))
