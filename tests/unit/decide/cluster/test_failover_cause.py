"""The status and the event give the cause that the new primary recorded."""

from dataclasses import replace
from datetime import timedelta

import pytest

from matriarch.decide.cluster.switchover import change_events, update_saved_state
from matriarch.decide.ha.failover_cause import describe_cause
from tests.unit.support.cluster_world import ready_cluster


@pytest.mark.parametrize(
    ("recorded", "oom_age", "reported"),
    [("disk", 1, "disk"), ("gone", 1, "memory"), ("gone", 3600, "gone"), ("", 1, "")],
)
def test_cause(recorded, oom_age, reported):
    world = ready_cluster(3)
    world.pods["orders-1"] = replace(world.pods["orders-1"], oom_killed_at=world.now - timedelta(seconds=oom_age))
    facts = world.facts()
    facts = replace(facts, lease=replace(facts.lease, holder=facts.lease.voters[0], cause=recorded))
    saved = update_saved_state(facts, world.now)
    assert saved.failover_cause == describe_cause(reported, "orders-1")
    (event,) = change_events(facts.memory, saved)
    assert event.message.endswith(saved.failover_cause)


def with_old_primary(facts, **changes):
    old, *others = facts.instances
    return replace(facts, instances=(replace(old, **changes), *others))


def after_failover(world, recorded):
    facts = world.facts()
    return replace(facts, lease=replace(facts.lease, holder=facts.lease.voters[0], cause=recorded))


@pytest.mark.parametrize(
    ("recorded", "reported"),
    [("fenced", "deleted"), ("gone", "deleted"), ("switchover", "deleted"), ("silent", "silent"), ("disk", "disk")],
)
def test_deleted_pod(recorded, reported):
    world = ready_cluster(3)
    facts = after_failover(world, recorded)
    facts = replace(facts, memory=replace(facts.memory, down_since=world.now))
    old = world.pods["orders-1"]
    for pod in (
        None,
        replace(old, terminating=True),
        replace(old, ip="", running=False),
        replace(old, created=world.now),
    ):
        saved = update_saved_state(with_old_primary(facts, pod=pod), world.now)
        assert saved.failover_cause == describe_cause(reported, "orders-1")


def test_crash_is_added_when_the_agent_reports_it_and_outlasts_the_pod():
    world = ready_cluster(3)
    facts = after_failover(world, "fenced")
    crashed = with_old_primary(facts, agent=replace(facts.instances[0].agent, crash="process-memory"))
    deleted = with_old_primary(facts, pod=None, agent=None)
    saved = facts.memory
    for observed, cause in ((facts, "fenced"), (crashed, "process-memory"), (deleted, "process-memory")):
        saved = update_saved_state(replace(observed, memory=saved), world.now)
        assert saved.failover_cause == describe_cause(cause, "orders-1")
