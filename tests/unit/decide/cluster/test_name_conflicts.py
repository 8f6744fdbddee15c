"""Somebody else's objects of names that a cluster wants: they are left alone, and a cluster that runs goes on."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest

from matriarch.controller.cluster.objects.ownership import belongs
from matriarch.controller.env import MANAGER
from matriarch.decide.cluster.actions import (
    Apply,
    BeginSwitchover,
    Certify,
    CreateClaim,
    CreatePod,
    DeletePod,
    Label,
    MakePassword,
    RestoreLease,
)
from matriarch.decide.cluster.certificates import CaRotationStep, CertificatePlan
from matriarch.decide.cluster.facts import Claim, ClusterSnapshot, Ref, SavedState
from matriarch.decide.cluster.plan import decide
from matriarch.decide.conditions import cluster_conditions
from matriarch.decide.verdict import Readiness
from tests.unit.support.cluster_world import SIZE, START, World, names, world

ACCOUNT = Ref("ServiceAccount", "orders")
BUDGET = Ref("PodDisruptionBudget", "orders")


def running(count: int = 3) -> World:
    w = world(count)
    assert w.settle().verdict.standing is Readiness.READY
    return w


def stuck(facts: ClusterSnapshot, instance: str) -> ClusterSnapshot:
    """As it is gathered when the certificate of this instance is somebody else's."""
    instances = tuple(replace(i, taken=i.name == instance) for i in facts.instances)
    return replace(facts, taken=(Ref("Secret", f"{instance}-tls"),), instances=instances)


def test_a_new_cluster_makes_nothing_beside_a_stranger_s_object() -> None:
    plan = decide(replace(world(3).facts(), taken=(ACCOUNT,), missing=(ACCOUNT, BUDGET)), START)
    assert plan.actions == ()
    assert (plan.verdict.standing, plan.verdict.reason) == (Readiness.STALLED, "NameTaken")
    assert plan.verdict.message == (
        "ServiceAccount orders already exists and does not belong to cluster orders, so nothing is created: delete or "
        "rename it, or give the cluster another name."
    )


def test_the_way_to_hand_a_secret_over_is_said_where_its_content_is_kept() -> None:
    facts = world(3).facts()
    said = decide(replace(facts, taken=(Ref("Secret", "orders-app"),)), START).verdict.message
    assert "label Secret orders-app matriarch.dev/cluster=orders" in said
    several = tuple(Ref("Secret", f"orders-{i}-tls") for i in range(1, 7))
    said = decide(replace(facts, taken=several), START).verdict.message
    assert "and 2 more already exist" in said
    assert "label" not in said


def test_data_that_a_former_resource_left_does_not_make_a_cluster_run() -> None:
    """Or its Pods would run as the stranger's account from the second look on."""
    w = running()
    w.pods.clear()
    w.memory = SavedState()
    for _ in range(3):
        plan = decide(replace(w.facts(), taken=(ACCOUNT,)), w.now)
        assert (plan.actions, plan.verdict.reason) == ((), "NameTaken")
        w.memory = plan.memory


def test_a_cluster_that_runs_does_everything_else() -> None:
    w = running()
    del w.pods["orders-3"], w.claims["orders-3"]
    app = Ref("Secret", "orders-app")
    other = Ref("Secret", "orders-2-tls")
    due = CertificatePlan(issue=("orders-2-tls", "orders-backup-tls"))
    facts = replace(
        w.facts(), taken=(BUDGET, app, other), missing=(BUDGET, ACCOUNT), passwords=(app.name,), certificates=due
    )
    plan = decide(facts, w.now)
    assert [a for a in plan.actions if isinstance(a, Apply | Certify | MakePassword | CreateClaim | CreatePod)] == [
        Certify(CertificatePlan(issue=("orders-backup-tls",))),
        Apply(ACCOUNT),
        CreateClaim("orders-3"),
        CreatePod("orders-3"),
    ]
    assert (plan.verdict.standing, plan.verdict.reason) == (Readiness.STALLED, "NameTaken")
    assert "runs with objects missing" in plan.verdict.message
    assert "another name" not in plan.verdict.message
    assert any((c.type, c.status) == ("Available", "True") for c in cluster_conditions(facts, plan.verdict, w.now))


def test_no_certificate_is_made_by_a_stranger_s_authority() -> None:
    due = CertificatePlan(CaRotationStep.MAKE, issue=("orders-1-tls",))
    facts = replace(running().facts(), taken=(Ref("Secret", "orders-ca"),), certificates=due)
    assert not any(isinstance(a, Certify) for a in decide(facts, START).actions)


def test_no_pod_is_taken_away_that_could_not_be_made_again() -> None:
    w = running()
    w.image = "v2"
    assert any(isinstance(a, DeletePod) for a in decide(w.facts(), w.now).actions)
    for name in names(3):
        actions = decide(stuck(w.facts(), name), w.now).actions
        assert not any(isinstance(a, DeletePod) and a.instance == name for a in actions)
    del w.pods["orders-3"]
    assert CreatePod("orders-3") in decide(w.facts(), w.now).actions
    assert CreatePod("orders-3") not in decide(stuck(w.facts(), "orders-3"), w.now).actions


def test_what_leaves_leaves() -> None:
    w = running()
    w.desired = replace(w.desired, instances=names(2))
    for _ in range(10):
        plan = decide(stuck(w.facts(), "orders-3"), w.now)
        for action in plan.actions:
            w.carry_out(action)
        w.tick()
    assert "orders-3" not in w.pods


def test_a_failover_is_told_first_and_a_switchover_goes_on() -> None:
    w = running()
    w.desired = replace(w.desired, primary="orders-2")
    assert any(isinstance(a, BeginSwitchover) for a in decide(replace(w.facts(), taken=(BUDGET,)), w.now).actions)
    w.unready.add("orders-1")
    plan = decide(replace(w.facts(), taken=(BUDGET,)), w.now)
    assert plan.verdict.reason == "FailingOver"
    assert "PodDisruptionBudget orders already exists" in plan.verdict.message


def test_a_lease_that_says_nothing_of_us_is_a_damaged_one_where_ours_was() -> None:
    w = running()
    lease = Ref("Lease", "orders")
    assert w.lease is not None
    w.copies = dict.fromkeys(names(3), w.lease)
    facts = replace(w.facts(), lease=None, lease_problem="no annotation", taken=(lease,))
    assert any(isinstance(a, RestoreLease) for a in decide(facts, w.now).actions)
    new = replace(world(3).facts(), lease_problem="no annotation", taken=(lease,))
    assert decide(new, START).verdict.reason == "NameTaken"


def test_a_volume_that_was_brought_back_may_be_handed_over() -> None:
    w = running()
    w.pods.clear()
    w.claims = {"orders-1": Claim("u", SIZE)}
    brought = replace(w.facts(), taken=(Ref("PersistentVolumeClaim", "orders-2"),))
    assert "label PersistentVolumeClaim orders-2" in decide(brought, w.now).verdict.message


def test_a_label_that_somebody_took_away_comes_back() -> None:
    pod = Ref("Pod", "orders-1")
    assert Label(pod) in decide(replace(running().facts(), unlabelled=(pod,)), START).actions


@pytest.mark.parametrize(
    ("kind", "metadata", "ours"),
    [
        ("Role", {}, False),
        ("Role", {"labels": {"matriarch.dev/cluster": "orders"}}, True),
        ("Role", {"labels": {"matriarch.dev/cluster": "other"}}, False),
        ("Role", {"ownerReferences": [{"uid": "u1"}]}, True),
        ("Role", {"ownerReferences": [{"uid": "u0"}]}, False),
        ("Role", {"managedFields": [{"manager": MANAGER}]}, False),
        ("Secret", {"managedFields": [{"manager": MANAGER}]}, True),
        ("Secret", {"managedFields": [{"manager": "kubectl"}]}, False),
        ("Secret", {"managedFields": [{"manager": MANAGER}], "labels": {"matriarch.dev/cluster": "other"}}, False),
    ],
)
def test_whose_an_object_is(kind: str, metadata: dict[str, Any], *, ours: bool) -> None:
    assert belongs({"kind": kind, "metadata": metadata}, "orders", "u1") is ours
