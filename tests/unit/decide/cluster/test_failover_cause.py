"""The status and the event give the cause that the new primary recorded."""

from dataclasses import replace
from datetime import timedelta

import pytest

from matriarch.decide.cluster.switchover import change_events, update_saved_state
from matriarch.decide.ha.failover_cause import describe_cause
from tests.unit.support.cluster_world import ready


@pytest.mark.parametrize(
    ("recorded", "oom_age", "reported"),
    [("disk", 1, "disk"), ("gone", 1, "memory"), ("gone", 3600, "gone"), ("", 1, "")],
)
def test_cause(recorded, oom_age, reported):
    w = ready(3)
    w.pods["orders-1"] = replace(w.pods["orders-1"], oom_killed_at=w.now - timedelta(seconds=oom_age))
    facts = w.facts()
    facts = replace(facts, lease=replace(facts.lease, holder=facts.lease.voters[0], cause=recorded))
    saved = update_saved_state(facts, w.now)
    assert saved.failover_cause == describe_cause(reported, "orders-1")
    (event,) = change_events(facts.memory, saved)
    assert event.message.endswith(saved.failover_cause)
