"""Pods that an upgrade of the operator made out of date go in turns, cluster by cluster."""

from __future__ import annotations

from dataclasses import replace
from datetime import UTC, datetime, timedelta

import pytest

from matriarch.common.errors import Refused
from matriarch.controller.cluster.upgrades import LONGEST, Upgrades
from matriarch.controller.queue import Key
from matriarch.controller.settings import from_environment
from matriarch.decide.cluster.actions import Apply, DeletePod
from matriarch.decide.cluster.facts import ClusterSnapshot, Pooler, Ref
from matriarch.decide.cluster.plan import decide
from matriarch.decide.verdict import Readiness
from tests.unit.support.cluster_world import World, world

NOW = datetime(2026, 3, 1, tzinfo=UTC)
DEPLOYMENT = Ref("Deployment", "orders-pooler-rw")


def upgraded(count: int = 3) -> World:
    w = world(count)
    assert w.settle().verdict.standing is Readiness.READY
    w.image = "v2"
    return w


def gone(facts: ClusterSnapshot) -> list[DeletePod]:
    return [a for a in decide(facts, NOW).actions if isinstance(a, DeletePod)]


@pytest.mark.parametrize("others", [{"crowded": True}, {"tried_by": "prod/shop"}])
def test_it_waits_for_others_and_is_as_its_spec_wants_it(others: dict[str, object]) -> None:
    w = upgraded()
    pooler = Pooler(DEPLOYMENT.name, 1, 1, 1)
    facts = replace(w.facts(), missing=(DEPLOYMENT, Ref("Service", "orders-rw")), poolers=(pooler,))
    plan = decide(replace(facts, **others), w.now)  # type: ignore[arg-type]  # fields by name
    assert plan.actions == (Apply(Ref("Service", "orders-rw")),)
    assert plan.verdict.standing is Readiness.READY
    assert "waiting for their turn" in plan.verdict.message
    absent = decide(replace(facts, poolers=(), **others), w.now)  # type: ignore[arg-type]
    assert Apply(DEPLOYMENT) in absent.actions, "one that is not there waits for nobody"


def test_only_what_the_operator_wants_takes_a_turn() -> None:
    facts = upgraded().facts()
    assert [a.upgrade for a in gone(facts)] == [True]
    crowded = replace(facts, crowded=True)
    assert gone(crowded) == []
    assert [a.upgrade for a in gone(replace(crowded, generation=2))] == [False], "its spec changed"
    restart = replace(crowded, desired=replace(facts.desired, restart="now"))
    assert [a.upgrade for a in gone(restart)] == [False]


def test_a_spec_that_was_carried_out_is_no_reason_any_more() -> None:
    w = upgraded()
    changed = replace(w.facts(), generation=2)
    assert decide(changed, w.now).memory.current_generation == 0
    w.settle()
    done = decide(replace(w.facts(), generation=2, memory=replace(w.memory, updating_since=NOW)), w.now).memory
    assert (done.current_generation, done.updating_since) == (2, None)


def test_a_turn_lasts_until_the_last_pod_is_ready() -> None:
    w = upgraded(1)
    w.reconcile()
    w.memory = replace(w.memory, updating_since=NOW)  # as the controller notes when it deletes
    assert w.reconcile().memory.updating_since == NOW
    assert w.settle().memory.updating_since is None


def test_so_many_at_once_and_a_stuck_one_not_for_ever() -> None:
    one, two, three = (Key("DatabaseCluster", "prod", name) for name in ("one", "two", "three"))
    upgrades = Upgrades()
    upgrades.seen(one, NOW)
    assert not upgrades.crowded(two, NOW, 2)
    upgrades.begin(two, NOW + timedelta(minutes=1))
    assert upgrades.crowded(three, NOW, 2)
    assert not upgrades.crowded(one, NOW, 2), "it goes on"
    assert upgrades.crowded(three, NOW + LONGEST - timedelta(seconds=1), 2)
    assert not upgrades.crowded(three, NOW + LONGEST, 2)
    assert not upgrades.crowded(one, NOW + LONGEST, 0), "one that took long goes on, too"
    upgrades.seen(two, None)
    assert not upgrades.crowded(three, NOW, 2)


def test_how_many_is_a_setting() -> None:
    images = {"MATRIARCH_POSTGRES_IMAGES": '{"17": "image"}'}
    assert from_environment(images).updates_at_once == 5
    assert from_environment({**images, "MATRIARCH_UPDATES_AT_ONCE": "2"}).updates_at_once == 2
    with pytest.raises(Refused, match="positive integer"):
        from_environment({**images, "MATRIARCH_UPDATES_AT_ONCE": "0"})
