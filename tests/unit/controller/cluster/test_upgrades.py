"""After an operator upgrade, clusters take turns to replace their outdated Pods."""

from __future__ import annotations

from dataclasses import replace
from datetime import UTC, datetime, timedelta

import pytest

from matriarch.common.errors import Refused
from matriarch.controller.cluster.upgrades import MAX_SLOT_TIME, Upgrades
from matriarch.controller.queue import Key
from matriarch.controller.settings import from_environment
from matriarch.decide.cluster.actions import Apply, DeletePod
from matriarch.decide.cluster.facts import ClusterSnapshot, Pooler, Ref
from matriarch.decide.cluster.plan import decide
from matriarch.decide.verdict import Readiness
from tests.unit.support.cluster_world import World, new_cluster

NOW = datetime(2026, 3, 1, tzinfo=UTC)
DEPLOYMENT = Ref("Deployment", "orders-pooler-rw")


def upgraded(count: int = 3) -> World:
    cluster = new_cluster(count)
    assert cluster.settle().verdict.readiness is Readiness.READY
    cluster.image = "v2"
    return cluster


def pod_deletions(facts: ClusterSnapshot) -> list[DeletePod]:
    return [a for a in decide(facts, NOW).actions if isinstance(a, DeletePod)]


@pytest.mark.parametrize("others", [{"crowded": True}, {"tried_by": "prod/shop"}])
def test_cluster_stays_ready_while_waiting_for_its_turn(others: dict[str, object]) -> None:
    cluster = upgraded()
    pooler = Pooler(DEPLOYMENT.name, 1, 1, 1)
    facts = replace(cluster.facts(), missing=(DEPLOYMENT, Ref("Service", "orders-rw")), poolers=(pooler,))
    plan = decide(replace(facts, **others), cluster.now)  # type: ignore[arg-type]  # fields by name
    assert plan.actions == (Apply(Ref("Service", "orders-rw")),)
    assert plan.verdict.readiness is Readiness.READY
    assert "waiting for their turn" in plan.verdict.message
    absent = decide(replace(facts, poolers=(), **others), cluster.now)  # type: ignore[arg-type]
    assert Apply(DEPLOYMENT) in absent.actions, "a missing Deployment is created immediately"


def test_only_operator_upgrades_wait_for_a_turn() -> None:
    facts = upgraded().facts()
    assert [a.upgrade for a in pod_deletions(facts)] == [True]
    crowded = replace(facts, crowded=True)
    assert pod_deletions(crowded) == []
    assert [a.upgrade for a in pod_deletions(replace(crowded, generation=2))] == [False], "its spec changed"
    restart = replace(crowded, desired=replace(facts.desired, restart="now"))
    assert [a.upgrade for a in pod_deletions(restart)] == [False]


def test_completed_rollout_records_its_generation() -> None:
    cluster = upgraded()
    changed = replace(cluster.facts(), generation=2)
    assert decide(changed, cluster.now).memory.current_generation == 0
    cluster.settle()
    completed = decide(
        replace(cluster.facts(), generation=2, memory=replace(cluster.memory, updating_since=NOW)), cluster.now
    ).memory
    assert (completed.current_generation, completed.updating_since) == (2, None)


def test_a_turn_lasts_until_the_last_pod_is_ready() -> None:
    cluster = upgraded(1)
    cluster.reconcile()
    cluster.memory = replace(cluster.memory, updating_since=NOW)  # as the controller notes when it deletes
    assert cluster.reconcile().memory.updating_since == NOW
    assert cluster.settle().memory.updating_since is None


def test_concurrent_upgrades_are_limited_and_stuck_ones_expire() -> None:
    first, second, third = (Key("DatabaseCluster", "prod", name) for name in ("one", "two", "three"))
    upgrades = Upgrades()
    upgrades.seen(first, NOW)
    assert not upgrades.crowded(second, NOW, 2)
    upgrades.begin(second, NOW + timedelta(minutes=1))
    assert upgrades.crowded(third, NOW, 2)
    assert not upgrades.crowded(first, NOW, 2), "a started upgrade continues"
    assert upgrades.crowded(third, NOW + MAX_SLOT_TIME - timedelta(seconds=1), 2)
    assert not upgrades.crowded(third, NOW + MAX_SLOT_TIME, 2)
    assert not upgrades.crowded(first, NOW + MAX_SLOT_TIME, 0), "a slow upgrade also continues"
    upgrades.seen(second, None)
    assert not upgrades.crowded(third, NOW, 2)


def test_upgrade_concurrency_is_configurable() -> None:
    images = {"MATRIARCH_POSTGRES_IMAGES": '{"17": "image"}'}
    assert from_environment(images).updates_at_once == 5
    assert from_environment({**images, "MATRIARCH_UPDATES_AT_ONCE": "2"}).updates_at_once == 2
    with pytest.raises(Refused, match="positive integer"):
        from_environment({**images, "MATRIARCH_UPDATES_AT_ONCE": "0"})
