"""The recovery point of a multi-primary cluster stops with its links."""

from datetime import UTC, datetime, timedelta

import pytest

from matriarch.decide.backup import recovery_point
from matriarch.decide.objects import rfc3339
from matriarch.decide.topology.links import link_condition, next_link_times
from matriarch.decide.topology.readiness import MemberFacts, TopologyFacts, topology_conditions
from matriarch.decide.verdict import Verdict

UP = {"source": "w1", "target": "w2", "up": True, "lagMilliseconds": 200}
DOWN = {"source": "w2", "target": "w1", "up": False}
LATE = UP | {"lagMilliseconds": 60_000}


def at(second):
    return datetime(2026, 3, 1, tzinfo=UTC) + timedelta(seconds=second)


def stated_times(*steps):
    """A step has the second, a link, and the second up to which every writer has archived."""
    topology = {}
    for second, link, archived in steps:
        stored_until = rfc3339(at(archived))
        topology = next_link_times(topology, [UP, link], stored_until, at(second))
        stated = recovery_point.of_writers({"topology": topology}, [{"recoverableUntil": stored_until}])
        yield (datetime.fromisoformat(stated) - at(0)).total_seconds()


def test_the_time_stops_until_the_archives_have_what_the_links_caught_up_with():
    steps = [(100, UP, 90), (200, DOWN, 190), (300, DOWN, 290), (400, LATE, 390), (500, UP, 490), (600, UP, 590)]
    assert list(stated_times(*steps)) == [75, 175, 185, 185, 185, 575]


def test_a_late_link_stops_the_time_at_its_lag():
    assert list(stated_times((200, LATE, 190))) == [140]


def test_a_backup_of_the_time_without_links_does_not_count():
    status = {"backup": {"coveredUntil": rfc3339(at(300))}, "topology": {"linksBehindSince": rfc3339(at(100))}}
    assert recovery_point.of_writers(status, [{}]) == rfc3339(at(100))


@pytest.mark.parametrize(("link", "second", "status"), [(UP, 100, "True"), (DOWN, 20, "Unknown"), (DOWN, 100, "False")])
def test_a_link_that_stays_down_is_a_fault_of_replication(link, second, status):
    topology = {"links": [UP, link], "linksBehindSince": rfc3339(at(0))}
    assert link_condition(topology, at(second)).status == status


@pytest.mark.parametrize(
    ("home", "reason"), [("w1", "HomeUnavailable"), ("w2", "PrimaryServes"), (None, "PrimaryServes")]
)
def test_a_cluster_is_unavailable_without_its_home(home, reason):
    members = tuple(
        MemberFacts(name=name, cluster=f"shop-{name}", state="Active", verdict=Verdict.ready("Ready", ""), available=up)
        for name, up in (("w1", False), ("w2", True))
    )
    _, conditions = topology_conditions(TopologyFacts(members=members, home=home))
    assert [condition.reason for condition in conditions if condition.type == "Available"] == [reason]
