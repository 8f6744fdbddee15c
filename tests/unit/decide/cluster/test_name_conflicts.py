"""Foreign objects whose names a cluster needs are left untouched, and a running cluster keeps running."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest

from matriarch.controller.cluster.objects.ownership import belongs_to_cluster
from matriarch.controller.settings import MANAGER
from matriarch.decide.cluster.actions import (
    Apply,
    BeginSwitchover,
    CreateClaim,
    CreatePod,
    DeletePod,
    IssueCertificates,
    Label,
    MakePassword,
    RestoreLease,
)
from matriarch.decide.cluster.certificates import CaRotationStep, CertificatePlan
from matriarch.decide.cluster.conditions import cluster_conditions
from matriarch.decide.cluster.facts import Claim, ClusterSnapshot, Ref, SavedState
from matriarch.decide.cluster.plan import decide
from matriarch.decide.verdict import Readiness
from tests.unit.support.cluster_world import SIZE, START, World, instance_names, new_cluster

ACCOUNT = Ref("ServiceAccount", "orders")
BUDGET = Ref("PodDisruptionBudget", "orders")


def running(count: int = 3) -> World:
    cluster = new_cluster(count)
    assert cluster.settle().verdict.readiness is Readiness.READY
    return cluster


def with_foreign_certificate(facts: ClusterSnapshot, instance: str) -> ClusterSnapshot:
    """Return the snapshot in which the instance's certificate Secret belongs to another owner."""
    instances = tuple(replace(i, taken=i.name == instance) for i in facts.instances)
    return replace(facts, taken=(Ref("Secret", f"{instance}-tls"),), instances=instances)


def test_new_cluster_creates_nothing_while_a_name_is_taken() -> None:
    plan = decide(replace(new_cluster(3).facts(), taken=(ACCOUNT,), missing=(ACCOUNT, BUDGET)), START)
    assert plan.actions == ()
    assert (plan.verdict.readiness, plan.verdict.reason) == (Readiness.STALLED, "NameTaken")
    assert plan.verdict.message == (
        "ServiceAccount orders already exists and does not belong to cluster orders, so nothing is created: delete or "
        "rename it, or give the cluster another name."
    )


def test_adoption_by_label_is_suggested_only_for_secrets_whose_content_is_kept() -> None:
    facts = new_cluster(3).facts()
    message = decide(replace(facts, taken=(Ref("Secret", "orders-app"),)), START).verdict.message
    assert "label Secret orders-app matriarch.dev/cluster=orders" in message
    several = tuple(Ref("Secret", f"orders-{i}-tls") for i in range(1, 7))
    message = decide(replace(facts, taken=several), START).verdict.message
    assert "and 2 more already exist" in message
    assert "label" not in message


def test_retained_volumes_do_not_count_as_a_running_cluster() -> None:
    """Otherwise the Pods would run under the foreign ServiceAccount from the second reconcile on."""
    cluster = running()
    cluster.pods.clear()
    cluster.memory = SavedState()
    for _ in range(3):
        plan = decide(replace(cluster.facts(), taken=(ACCOUNT,)), cluster.now)
        assert (plan.actions, plan.verdict.reason) == ((), "NameTaken")
        cluster.memory = plan.memory


def test_running_cluster_reconciles_all_objects_without_a_conflict() -> None:
    cluster = running()
    del cluster.pods["orders-3"], cluster.claims["orders-3"]
    app = Ref("Secret", "orders-app")
    other = Ref("Secret", "orders-2-tls")
    due = CertificatePlan(issue=("orders-2-tls", "orders-backup-tls"))
    facts = replace(
        cluster.facts(), taken=(BUDGET, app, other), missing=(BUDGET, ACCOUNT), passwords=(app.name,), certificates=due
    )
    plan = decide(facts, cluster.now)
    assert [
        a for a in plan.actions if isinstance(a, Apply | IssueCertificates | MakePassword | CreateClaim | CreatePod)
    ] == [
        IssueCertificates(CertificatePlan(issue=("orders-backup-tls",))),
        Apply(ACCOUNT),
        CreateClaim("orders-3"),
        CreatePod("orders-3"),
    ]
    assert (plan.verdict.readiness, plan.verdict.reason) == (Readiness.STALLED, "NameTaken")
    assert "runs with objects missing" in plan.verdict.message
    assert "another name" not in plan.verdict.message
    assert any(
        (c.type, c.status) == ("Available", "True") for c in cluster_conditions(facts, plan.verdict, cluster.now)
    )


def test_no_certificate_is_issued_by_a_foreign_ca() -> None:
    due = CertificatePlan(CaRotationStep.MAKE, issue=("orders-1-tls",))
    facts = replace(running().facts(), taken=(Ref("Secret", "orders-ca"),), certificates=due)
    assert not any(isinstance(a, IssueCertificates) for a in decide(facts, START).actions)


def test_pod_is_not_deleted_if_it_cannot_be_recreated() -> None:
    cluster = running()
    cluster.image = "v2"
    assert any(isinstance(a, DeletePod) for a in decide(cluster.facts(), cluster.now).actions)
    for name in instance_names(3):
        actions = decide(with_foreign_certificate(cluster.facts(), name), cluster.now).actions
        assert not any(isinstance(a, DeletePod) and a.instance == name for a in actions)
    del cluster.pods["orders-3"]
    assert CreatePod("orders-3") in decide(cluster.facts(), cluster.now).actions
    assert (
        CreatePod("orders-3") not in decide(with_foreign_certificate(cluster.facts(), "orders-3"), cluster.now).actions
    )


def test_scale_down_proceeds_despite_a_name_conflict() -> None:
    cluster = running()
    cluster.desired = replace(cluster.desired, instances=instance_names(2))
    for _ in range(10):
        plan = decide(with_foreign_certificate(cluster.facts(), "orders-3"), cluster.now)
        for action in plan.actions:
            cluster.execute(action)
        cluster.tick()
    assert "orders-3" not in cluster.pods


def test_name_conflict_neither_blocks_a_switchover_nor_masks_a_failover() -> None:
    cluster = running()
    cluster.desired = replace(cluster.desired, primary="orders-2")
    assert any(
        isinstance(a, BeginSwitchover) for a in decide(replace(cluster.facts(), taken=(BUDGET,)), cluster.now).actions
    )
    cluster.unready.add("orders-1")
    plan = decide(replace(cluster.facts(), taken=(BUDGET,)), cluster.now)
    assert plan.verdict.reason == "FailingOver"
    assert "PodDisruptionBudget orders already exists" in plan.verdict.message


def test_unrecognized_lease_is_repaired_only_for_an_existing_cluster() -> None:
    cluster = running()
    lease = Ref("Lease", "orders")
    assert cluster.lease is not None
    cluster.copies = dict.fromkeys(instance_names(3), cluster.lease)
    facts = replace(cluster.facts(), lease=None, lease_problem="no annotation", taken=(lease,))
    assert any(isinstance(a, RestoreLease) for a in decide(facts, cluster.now).actions)
    new = replace(new_cluster(3).facts(), lease_problem="no annotation", taken=(lease,))
    assert decide(new, START).verdict.reason == "NameTaken"


def test_adoption_by_label_is_suggested_for_a_restored_pvc() -> None:
    cluster = running()
    cluster.pods.clear()
    cluster.claims = {"orders-1": Claim("u", SIZE)}
    restored = replace(cluster.facts(), taken=(Ref("PersistentVolumeClaim", "orders-2"),))
    assert "label PersistentVolumeClaim orders-2" in decide(restored, cluster.now).verdict.message


def test_removed_label_is_restored() -> None:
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
def test_ownership_follows_labels_owner_references_and_field_manager(
    kind: str, metadata: dict[str, Any], *, ours: bool
) -> None:
    assert belongs_to_cluster({"kind": kind, "metadata": metadata}, "orders", "u1") is ours
