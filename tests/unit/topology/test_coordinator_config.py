"""Only a coordinator's agent advances sequences, so that no other failover waits for that."""

import pytest

from matriarch.api.cluster.defaults import fill
from matriarch.api.cluster.spec import DatabaseCluster
from matriarch.resources.blueprint import Blueprint
from matriarch.resources.members import PARENT_LABEL
from tests.unit.resources.archiving import agent_config


@pytest.mark.parametrize(
    ("name", "labels", "expected"),
    [
        ("shop-co", {PARENT_LABEL: "shop"}, True),
        ("shop-s1", {PARENT_LABEL: "shop"}, False),
        ("acme-co", {}, False),
    ],
)
def test_a_coordinator_is_known_by_its_parent_and_not_by_its_name_alone(name, labels, expected):
    spec = {"version": "17", "storage": {"size": "1Gi"}, "superuserAccess": True}
    cluster = DatabaseCluster.model_validate({"metadata": {"name": name, "labels": labels}, "spec": spec})
    assert agent_config(Blueprint(cluster, fill(name, cluster.spec), "image")).is_coordinator == expected
