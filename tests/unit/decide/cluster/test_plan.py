"""The cluster planner: creation, lost objects, restores, changes of primary and interrupted deletion."""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta

import pytest

from matriarch.decide.cluster.actions import (
    BeginSwitchover,
    CreateClaim,
    CreateLease,
    CreatePod,
    DeleteClaim,
    DeletePod,
    FinishErasure,
    ForgetErasure,
    GrowClaim,
    MakePassword,
    RecordEvent,
    Resume,
)
from matriarch.decide.cluster.facts import Claim, SavedState, Switchover
from matriarch.decide.cluster.plan import decide
from matriarch.decide.ha.lease_changes import mark_restored, resumed, suspended
from matriarch.decide.verdict import Readiness
from tests.unit.support.cluster_world import SIZE, START, instance_names, new_cluster, ready_cluster


def test_creation_takes_one_reconcile_and_creates_the_lease_before_the_volumes() -> None:
    cluster = new_cluster(3)
    actions = list(decide(cluster.facts(), START).actions)
    assert actions[0] == CreateLease("orders-1")
    assert actions[1:4] == [CreateClaim(n) for n in instance_names(3)]
    assert actions[4:] == [CreatePod(n) for n in instance_names(3)]


@pytest.mark.parametrize(("kept", "reason"), [((), "PasswordMade"), (("orders-app",), "PasswordRestored")])
def test_only_a_newly_generated_password_raises_a_warning(kept: tuple[str, ...], reason: str) -> None:
    facts = replace(ready_cluster().facts(), passwords=("orders-app",), kept_passwords=kept)
    (action,) = decide(facts, START).actions
    assert isinstance(action, MakePassword)
    assert action.event is not None
    assert (action.secret, action.event.reason, action.event.warning) == ("orders-app", reason, not kept)


def test_restore_into_a_new_cluster_creates_a_volume_but_no_pod() -> None:
    cluster = new_cluster(3, restore="r1", restore_name="back")
    plan = cluster.reconcile()
    assert [a for a in plan.actions if isinstance(a, CreateLease | CreateClaim | CreatePod)] == [
        CreateLease("orders-1", restore="r1"),
        CreateClaim("orders-1"),
    ]
    assert (plan.verdict.readiness, plan.verdict.reason) == (Readiness.WORKING, "Restoring")
    assert cluster.reconcile().actions == ()

    # A failed Restore stalls the cluster.
    failed = decide(
        replace(cluster.facts(), restore_problem="Restore back, which was to bring the data, failed."), START
    )
    assert (failed.verdict.readiness, failed.verdict.reason, failed.actions) == (Readiness.STALLED, "RestoreFailed", ())

    # The annotation matters only at Lease creation.
    cluster.desired = replace(cluster.desired, restore="", restore_name="")
    assert cluster.reconcile().actions == ()

    # The first Pod is created once the volume is filled.
    assert cluster.lease is not None
    cluster.lease = mark_restored(cluster.lease, "r1")
    assert [a for a in cluster.reconcile().actions if isinstance(a, CreatePod)] == [CreatePod("orders-1")]


def test_in_place_restore_stops_the_primary_first_and_starts_no_pod() -> None:
    cluster = ready_cluster(3)
    assert cluster.lease is not None
    before = cluster.lease
    cluster.lease = suspended(cluster.lease, "r1")
    cluster.desired = replace(cluster.desired, instances=instance_names(4), storage=2 * SIZE)

    # The Pods stop, and the edited spec has to wait.
    plan = cluster.reconcile()
    assert [a.instance for a in plan.actions if isinstance(a, DeletePod)] == ["orders-1"]
    assert {type(a) for a in plan.actions} == {DeletePod}, "no other action starts"
    assert (plan.verdict.readiness, plan.verdict.reason) == (Readiness.WORKING, "Restoring")
    cluster.tick()
    assert {a.instance for a in cluster.reconcile().actions if isinstance(a, DeletePod)} == {"orders-2", "orders-3"}
    cluster.tick()
    assert not cluster.pods
    assert cluster.reconcile().actions == ()

    # The Restore fails, and the cluster resumes with its existing data.
    given_up = decide(replace(cluster.facts(), restore_problem="Restore back is over (Failed)."), START)
    assert [a for a in given_up.actions if not isinstance(a, RecordEvent)] == [Resume("r1")]
    assert "keeps its existing data" in given_up.verdict.message
    cluster.lease = resumed(cluster.lease, "r1")
    assert cluster.settle().verdict.readiness is Readiness.READY
    assert cluster.lease is not None
    assert (cluster.lease.epoch, cluster.lease.system_identifier) == (before.epoch, before.system_identifier)


@pytest.mark.parametrize("stop_after", range(6))
def test_in_place_restore_replaces_the_data_of_every_instance(stop_after: int) -> None:
    cluster = ready_cluster(3)
    assert cluster.lease is not None
    cluster.lease = suspended(cluster.lease, "r1")

    # The controller crashes repeatedly while it stops the Pods.
    for _ in range(4):
        cluster.reconcile(stop_after)
        cluster.tick()
    while cluster.pods:
        cluster.reconcile()
        cluster.tick()

    # It crashes once more while it starts them on the restored data.
    cluster.lease = mark_restored(cluster.lease, "r1")
    assert {type(a) for a in decide(cluster.facts(), cluster.now).actions} == {CreatePod}
    cluster.reconcile(stop_after)
    assert cluster.settle().verdict.readiness is Readiness.READY
    assert cluster.lease is not None
    assert cluster.lease.replaced == ("sysid",)
    assert len(cluster.lease.voters) == 2
    assert not any(isinstance(a, DeleteClaim) for a in cluster.log)


def test_restored_volume_lost_before_first_start_is_reported_and_not_recreated() -> None:
    cluster = ready_cluster(3)
    assert cluster.lease is not None
    cluster.lease = mark_restored(suspended(cluster.lease, "r1"), "r1")
    cluster.pods.clear()
    claim = cluster.claims.pop("orders-1")
    plan = decide(cluster.facts(), cluster.now)
    assert not any(isinstance(a, CreateClaim | CreatePod) for a in plan.actions)
    assert (plan.verdict.readiness, plan.verdict.reason) == (Readiness.STALLED, "RestoredDataMissing")
    cluster.claims["orders-1"] = claim
    plan = decide(cluster.facts(), cluster.now)
    assert (plan.verdict.readiness, plan.verdict.reason) == (Readiness.WORKING, "StartingRestored")
    assert "elect" not in plan.verdict.message


def test_invalid_spec_does_not_block_stopping_pods_or_releasing_a_restore_hold() -> None:
    cluster = ready_cluster(3)
    assert cluster.lease is not None
    cluster.lease = suspended(cluster.lease, "r1")
    refused = replace(cluster.facts(), refusals=("spec.version: unknown",))
    assert [type(a) for a in decide(refused, START).actions] == [DeletePod]
    restore_failed = replace(refused, restore_problem="Restore back is over (Failed).")
    assert Resume("r1") in decide(restore_failed, START).actions


def test_a_delayed_replica_neither_initialises_nor_stays_primary() -> None:
    cluster = new_cluster(3, nonvoting=("orders-1",))
    assert CreateLease("orders-2") in decide(cluster.facts(), START).actions
    cluster = ready_cluster(3)
    assert cluster.holder == "orders-1"
    cluster.desired = replace(cluster.desired, nonvoting=("orders-1",))
    assert any(isinstance(a, BeginSwitchover) for a in decide(cluster.facts(), START).actions)


def test_desired_primary_bootstraps_the_cluster() -> None:
    cluster = new_cluster(3, primary="orders-3")
    assert CreateLease("orders-3") in decide(cluster.facts(), START).actions
    cluster.settle()
    assert cluster.holder == "orders-3"
    assert not any(isinstance(a, BeginSwitchover) for a in cluster.log)


def test_a_settled_cluster_needs_nothing() -> None:
    cluster = ready_cluster(3)
    plan = cluster.reconcile()
    assert plan.actions == ()
    assert plan.requeue == cluster.desired.health_interval


def test_an_invalid_spec_changes_nothing() -> None:
    facts = replace(ready_cluster(3).facts(), refusals=("spec.version: unknown",))
    plan = decide(facts, START)
    assert plan.actions == ()
    assert (plan.verdict.readiness, plan.verdict.reason) == (Readiness.STALLED, "InvalidSpec")
    assert "spec.version: unknown" in plan.verdict.message


def test_cluster_is_maintained_with_the_last_accepted_spec() -> None:
    cluster = ready_cluster(3)
    rejected = replace(cluster.facts(), rejected=("spec.parameters: work_men is not known",))
    plan = decide(rejected, START)
    assert (plan.verdict.readiness, plan.verdict.reason) == (Readiness.STALLED, "InvalidSpec")
    assert "work_men" in plan.verdict.message

    without_pod = replace(
        rejected, instances=tuple(replace(i, pod=None) if i.name == "orders-3" else i for i in rejected.instances)
    )
    assert CreatePod("orders-3") in decide(without_pod, START).actions

    without_lease = decide(replace(rejected, lease=None), START)
    assert without_lease.verdict.reason == "LeaseLost", "the more urgent problem sets the reason"
    assert "work_men" in without_lease.verdict.message


@pytest.mark.parametrize("trace", ["claim", "status"])
def test_nothing_is_initialised_while_anything_shows_that_data_existed(trace: str) -> None:
    cluster = new_cluster(3)
    if trace == "claim":
        cluster.claims["orders-2"] = Claim("u", SIZE)
    else:
        cluster.memory = SavedState(system_identifier="7711")
    plan = decide(cluster.facts(), START)
    assert plan.actions == ((CreatePod("orders-2"),) if trace == "claim" else ()), "the volume may hold a Lease copy"
    assert plan.verdict.reason == "LeaseLost"
    later = decide(
        replace(cluster.facts(), memory=replace(cluster.memory, not_ready_since=START)), START + timedelta(minutes=2)
    )
    assert (later.verdict.readiness, later.verdict.reason) == (Readiness.STALLED, "LeaseLost")


def test_a_lease_that_cannot_be_read_stops_everything() -> None:
    cluster = ready_cluster(3)
    cluster.copies.clear()
    plan = decide(replace(cluster.facts(), lease=None, lease_problem="no annotation"), START)
    assert (plan.actions, plan.verdict.reason) == ((), "LeaseUnreadable")


def test_a_lease_whose_members_lost_all_volumes_stops_everything() -> None:
    cluster = ready_cluster(3)
    cluster.pods.clear()
    cluster.claims.clear()
    plan = decide(cluster.facts(), cluster.now)
    assert (plan.actions, plan.verdict.reason) == ((), "DataMissing")


def test_single_lost_volume_is_recreated() -> None:
    cluster = ready_cluster(3)
    del cluster.pods["orders-3"], cluster.claims["orders-3"], cluster.members["orders-3"]
    actions = decide(cluster.facts(), cluster.now).actions
    assert CreateClaim("orders-3") in actions
    assert CreatePod("orders-3") in actions
    assert cluster.settle().verdict.readiness is Readiness.READY


def test_new_volume_matches_manually_expanded_volumes() -> None:
    """The clone has to fit, and the spec may not have the new size yet."""
    cluster = ready_cluster(3)
    cluster.claims = {n: replace(c, requested=2 * SIZE) for n, c in cluster.claims.items()}
    del cluster.pods["orders-3"], cluster.claims["orders-3"], cluster.members["orders-3"]
    assert CreateClaim("orders-3", 2 * SIZE) in decide(cluster.facts(), cluster.now).actions
    cluster.claims = {n: replace(c, requested=SIZE // 2) for n, c in cluster.claims.items()}
    assert CreateClaim("orders-3") in decide(cluster.facts(), cluster.now).actions


def test_no_pod_is_created_on_a_terminating_pvc() -> None:
    cluster = ready_cluster(3)
    cluster.claims["orders-3"] = replace(cluster.claims["orders-3"], terminating=True)
    del cluster.pods["orders-3"]
    assert not any(isinstance(a, CreatePod | CreateClaim) for a in decide(cluster.facts(), cluster.now).actions)


def test_a_finished_pod_is_replaced() -> None:
    cluster = ready_cluster(3)
    cluster.pods["orders-2"] = replace(cluster.pods["orders-2"], finished=True, ready=False, running=False)
    uid = cluster.pods["orders-2"].uid
    assert any(isinstance(a, DeletePod) and a.uid == uid for a in decide(cluster.facts(), cluster.now).actions)
    assert cluster.settle().verdict.readiness is Readiness.READY


def test_volumes_grow() -> None:
    cluster = ready_cluster(3)
    cluster.desired = replace(cluster.desired, storage=2 * SIZE)
    assert [a for a in decide(cluster.facts(), cluster.now).actions if isinstance(a, GrowClaim)] == [
        GrowClaim(n) for n in instance_names(3)
    ]


class TestErasure:
    """The resource is recreated while its predecessor's data is being deleted."""

    def test_volumes_that_are_still_there_are_adopted(self) -> None:
        plan = decide(replace(ready_cluster(3).facts(), erasing=True), START)
        assert plan.actions == (ForgetErasure(),)

    def test_terminating_volumes_are_awaited(self) -> None:
        cluster = ready_cluster(3)
        cluster.claims = {n: replace(c, terminating=True) for n, c in cluster.claims.items()}
        assert decide(replace(cluster.facts(), erasing=True), START).actions == ()

    def test_erasure_finishes_once_the_volumes_are_gone(self) -> None:
        cluster = ready_cluster(3)
        cluster.pods = {}
        cluster.claims = {}
        plan = decide(replace(cluster.facts(), erasing=True), START)
        assert plan.actions == (FinishErasure(),)
        assert plan.memory.system_identifier == ""


def test_failover_is_announced_once() -> None:
    cluster = ready_cluster(3)
    del cluster.pods["orders-1"]
    cluster.tick()
    events = []
    for _ in range(10):
        events += [a for a in cluster.reconcile().actions if isinstance(a, RecordEvent)]
        cluster.tick()
    assert [a.reason for a in events] == ["FailedOver"]
    assert cluster.memory.failed_over is not None


def test_spec_primary_does_not_switch_back_after_a_failover() -> None:
    cluster = ready_cluster(3, primary="orders-1")
    del cluster.pods["orders-1"]
    cluster.tick()
    cluster.settle()
    assert cluster.holder != "orders-1"
    cluster.log.clear()
    for _ in range(200):
        cluster.reconcile()
        cluster.tick()
    assert not any(isinstance(a, BeginSwitchover) for a in cluster.log)


@pytest.mark.parametrize(("reported", "timeout"), [(("orders-2", "running", ""), 1800), (None, 60)])
def test_switchover_timeout_is_longer_while_the_primary_reports_progress(
    reported: tuple[str, str, str] | None, timeout: int
) -> None:
    """The checkpoint, replay and poolers may take minutes. The target's Pod must not be replaced meanwhile."""
    cluster = new_cluster(3)
    cluster.settle()
    cluster.image = "v2"
    begun = Switchover("orders-2", "running", cluster.now, "annotation")
    facts = replace(cluster.facts(), memory=replace(cluster.memory, switchover=begun))
    primary, *rest = facts.instances
    assert primary.agent is not None
    facts = replace(facts, instances=(replace(primary, agent=replace(primary.agent, switchover=reported)), *rest))
    for seconds, state in ((timeout - 1, "running"), (timeout, "aborted")):
        plan = decide(facts, cluster.now + timedelta(seconds=seconds))
        assert plan.memory.switchover is not None
        assert plan.memory.switchover.state == state
        if state == "running":
            assert not any(isinstance(action, DeletePod) for action in plan.actions)


def test_requeue_interval_grows_while_a_problem_persists() -> None:
    cluster = new_cluster(3)
    cluster.settle()
    cluster.unready.add("orders-3")
    for unready_seconds, requeue in ((10, 1.0), (300, 5.0), (86400, cluster.desired.health_interval)):
        facts = replace(
            cluster.facts(),
            memory=replace(cluster.memory, not_ready_since=cluster.now - timedelta(seconds=unready_seconds)),
        )
        plan = decide(facts, cluster.now)
        assert plan.actions == ()
        assert plan.requeue == requeue


def test_a_cluster_without_running_pods_backs_off_within_seconds() -> None:
    cluster = new_cluster(3)
    cluster.settle()
    facts = cluster.facts()
    pending = tuple(replace(i, agent=None, pod=replace(i.pod, running=False, ready=False)) for i in facts.instances)
    for unready_seconds, requeue in ((0, 1.0), (4, 4.0), (60, cluster.desired.health_interval)):
        memory = replace(cluster.memory, not_ready_since=cluster.now - timedelta(seconds=unready_seconds))
        plan = decide(replace(facts, instances=pending, memory=memory), cluster.now)
        assert (plan.actions, plan.requeue) == ((), requeue)


def test_failed_switchover_is_retried_after_a_pause() -> None:
    cluster = ready_cluster(3)
    cluster.desired = replace(cluster.desired, primary="orders-2")
    plan = decide(cluster.facts(), cluster.now)
    assert BeginSwitchover("orders-1", "orders-2", "spec.primary") in plan.actions

    # The switchover is aborted, and the pause lasts 30 seconds.
    aborted = replace(plan.memory.switchover, state="aborted", finished=cluster.now) if plan.memory.switchover else None
    cluster.memory = replace(plan.memory, switchover=aborted)
    assert decide(cluster.facts(), cluster.now + timedelta(seconds=29)).actions == ()
    later = decide(cluster.facts(), cluster.now + timedelta(seconds=31)).actions
    assert BeginSwitchover("orders-1", "orders-2", "spec.primary") in later


def test_spec_primary_reverted_during_a_switchover_causes_a_switch_back() -> None:
    cluster = ready_cluster(3)
    for requested in ("orders-2", "orders-1"):  # reverted while orders-1 still holds the Lease
        cluster.desired = replace(cluster.desired, primary=requested)
        cluster.memory = decide(cluster.facts(), cluster.now).memory
    cluster.hand_over("orders-2")
    cluster.settle()
    assert cluster.holder == "orders-1"
