"""When one node or zone holds a quorum."""

import pytest

from matriarch.decide.cluster.facts import ClusterSnapshot, DesiredCluster, Instance, Pod
from matriarch.decide.cluster.placement import spread_condition

NODE = "QuorumOnOneNode"
ZONE = "QuorumInOneZone"


@pytest.mark.parametrize(
    ("nodes", "zones", "spec", "reason"),
    [
        ("a", "", {}, None),
        ("ab", "12", {}, None),
        ("aa", "", {}, NODE),
        ("abc", "123", {}, None),
        ("abc", "", {}, None),
        ("a  ", "", {}, None),  # two Pods are not scheduled
        ("abb", "", {}, NODE),
        ("abb", "", {"required": False}, NODE),
        ("abc", "112", {}, ZONE),
        ("abcde", "11223", {}, None),
        ("abcde", "11123", {}, ZONE),
        ("abcde", "11223", {"number": 1}, ZONE),  # an election needs four
        ("abcde", "11223", {"number": 3}, ZONE),  # a commit needs four
        ("aab", "", {"asynchronous": True}, None),
        ("aaa", "", {"asynchronous": True}, NODE),
        ("abca", "", {"number": 1, "nonvoting": ("db-4",)}, None),
    ],
)
def test_spread(nodes, zones, spec, reason):
    instances = tuple(Instance(f"db-{n}", pod=Pod("", "", node=node.strip())) for n, node in enumerate(nodes, 1))
    desired = DesiredCluster("db", tuple(i.name for i in instances), **{"number": len(nodes) // 2, **spec})
    found = spread_condition(ClusterSnapshot(desired, instances, zones=dict(zip(nodes, zones, strict=False))))
    assert (found and found.reason) == reason
