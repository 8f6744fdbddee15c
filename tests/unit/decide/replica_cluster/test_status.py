"""How the controller handles a replica cluster: its Lease, Pods, readiness and conditions."""

from __future__ import annotations

from dataclasses import replace

import pytest

from matriarch.api.cluster.defaults import fill
from matriarch.api.cluster.spec import DatabaseCluster
from matriarch.decide.cluster.actions import BeginSwitchover, CreateLease
from matriarch.decide.cluster.conditions import cluster_conditions
from matriarch.decide.cluster.facts import (
    ClusterSnapshot,
    Site,
)
from matriarch.decide.cluster.plan import decide
from matriarch.decide.conditions import Condition
from matriarch.decide.health.assessment import find_problems
from matriarch.decide.replica_cluster import status as replica_cluster_status
from matriarch.decide.replica_cluster.following import initial, promoted
from matriarch.decide.verdict import Readiness
from matriarch.postgres.timeline import WalPosition
from matriarch.resources.blueprint import Blueprint
from matriarch.resources.config import config
from matriarch.resources.pod import pod, pod_hash
from tests.specs.api_manifests import DEMOTION_TOKEN, REPLICA, manifest
from tests.unit.decide.replica_cluster.sample_status import FOLLOWS, NOW, facts


def test_new_replica_cluster_gets_a_lease_in_follow_mode() -> None:
    desired = replace(facts().desired)
    (created,) = [a for a in decide(ClusterSnapshot(desired, ()), NOW).actions if isinstance(a, CreateLease)]
    assert created == CreateLease("dr-1", follow=True)
    (created,) = [
        a
        for a in decide(ClusterSnapshot(replace(desired, replica=False), ()), NOW).actions
        if isinstance(a, CreateLease)
    ]
    assert created == CreateLease("dr-1")


def test_streaming_replica_cluster_is_ready_but_accepts_no_writes() -> None:
    plan = decide(facts(), NOW)
    assert (plan.verdict.readiness, plan.verdict.message) == (
        Readiness.READY,
        "dr-1 follows orders-rw, 1 replica is ready.",
    )
    assert plan.actions == ()
    by_type = {
        c.type: c
        for c in [*cluster_conditions(facts(), plan.verdict, NOW), *replica_cluster_status.conditions(facts())]
    }
    assert (by_type["Available"].status, by_type["Available"].reason) == ("False", "ReplicaCluster")
    assert (by_type["FollowsSource"].status, by_type["FollowsSource"].reason) == ("True", "Streaming")
    assert by_type["ReplicasHealthy"].status == "True"
    assert "SyncDegraded" not in by_type


@pytest.mark.parametrize(
    ("snapshot", "readiness", "reason", "fragment"),
    [
        (facts(initial("dr-1")), Readiness.WORKING, "Creating", "Cloning orders-rw"),
        (facts(site=Site(problem="no route")), Readiness.WORKING, "SourceAway", "from orders-rw: no route."),
        (facts(site=None), Readiness.WORKING, "SourceAway", "streaming is starting"),
        (facts(replica=False), Readiness.WORKING, "Promoting", "designated primary is pending"),
        (
            facts(replica=False, site=Site(promotion="wait", message="waiting for X")),
            Readiness.WORKING,
            "Promoting",
            "X",
        ),
        (
            facts(replica=False, site=Site(promotion="refuse", message="spent")),
            Readiness.STALLED,
            "PromotionRefused",
            "t",
        ),
        (facts(source=""), Readiness.STALLED, "InvalidSpec", "spec.replica was removed"),
        (facts(replace(FOLLOWS, mode="alone", opened=True)), Readiness.WORKING, "Demoting", "will follow orders-rw"),
        (
            facts(replace(FOLLOWS, mode="alone", opened=True), site=Site(promotion="refuse", message="other")),
            Readiness.STALLED,
            "DemotionRefused",
            "other",
        ),
    ],
)
def test_verdict_explains_why_a_replica_cluster_is_not_ready(
    snapshot: ClusterSnapshot, readiness: Readiness, reason: str, fragment: str
) -> None:
    verdict = decide(snapshot, NOW).verdict
    assert (verdict.readiness, verdict.reason) == (readiness, reason)
    assert fragment in verdict.message


def test_unavailable_designated_primary_is_reported() -> None:
    unavailable = replace(facts(), instances=(replace(facts().instances[0], agent=None), facts().instances[1]))
    assert decide(unavailable, NOW).verdict.reason == "DesignatedPrimaryAway"
    (_, followed) = replica_cluster_status.conditions(unavailable)
    assert (followed.status, followed.reason) == ("False", "NoStream")


def test_promoted_cluster_is_treated_as_an_ordinary_cluster() -> None:
    lease = promoted(FOLLOWS, 2, WalPosition(1, 9), "n", None)
    assert decide(facts(lease, replica=False), NOW).verdict.reason == "Starting"
    assert not facts(lease).follows


def test_designated_primary_switches_over_on_request_and_for_a_rollout() -> None:
    (switchover,) = [a for a in decide(facts(primary="dr-2"), NOW).actions if isinstance(a, BeginSwitchover)]
    assert switchover == BeginSwitchover("dr-1", "dr-2", "spec.primary")
    old = facts()
    last = replace(old, instances=(replace(old.instances[0], wanted_hash="v2"), old.instances[1]))
    (moved,) = [a for a in decide(last, NOW).actions if isinstance(a, BeginSwitchover)]
    assert moved == BeginSwitchover("dr-1", "dr-2", "rolling update")


def blueprint(**change: object) -> Blueprint:
    read = DatabaseCluster.model_validate(manifest("DatabaseCluster", change))  # type: ignore[arg-type]
    return Blueprint(read, fill("orders", read.spec), "image")


def test_ordinary_cluster_has_no_source_volume_or_replica_configuration() -> None:
    created = pod(blueprint(), "orders-1", "uid")
    assert all(v["name"] != "source" for v in created["spec"]["volumes"])
    assert "replica" not in config(blueprint(), "orders-1")["data"]["cluster.json"]


def test_promotion_updates_agent_configuration_without_replacing_pods() -> None:
    before = blueprint(replica=REPLICA)
    after = blueprint(replica={**REPLICA, "enabled": False, "promotionToken": DEMOTION_TOKEN})
    assert pod_hash(before, "orders-1") == pod_hash(after, "orders-1") != pod_hash(blueprint(), "orders-1")
    mounts = pod(before, "orders-1", "uid")["spec"]["containers"][0]["volumeMounts"]
    assert {"name": "source", "mountPath": "/etc/matriarch/source", "readOnly": True} in mounts
    text = config(after, "orders-1")["data"]["cluster.json"]
    assert DEMOTION_TOKEN in text
    assert '"user": "matriarch_replica"' in text


def test_a_lost_source_is_listed_as_one_problem() -> None:
    cut_off = facts(site=Site(problem="no route"))
    verdict = decide(cut_off, NOW).verdict
    ready = Condition("Ready", "False", verdict.reason, verdict.message)
    problems = find_problems([ready, *replica_cluster_status.conditions(cut_off)])
    assert [(problem.type, problem.reason) for problem in problems] == [("FollowsSource", "NoStream")]
