"""The desired state and agent configuration derived from a DatabaseCluster."""

from __future__ import annotations

import json

import pytest

from matriarch.agent.config import ClusterConfig
from matriarch.api.cluster.defaults import fill
from matriarch.api.cluster.spec import DatabaseCluster
from matriarch.api.cluster.status import Handled
from matriarch.controller.cluster.spec import desired_cluster
from matriarch.resources import names
from matriarch.resources.blueprint import Blueprint
from matriarch.resources.config import KEY, config
from matriarch.resources.pod import pod_hash
from tests.specs.api_manifests import manifest


def blueprint(**change: object) -> Blueprint:
    parsed = DatabaseCluster.model_validate(manifest("DatabaseCluster", change))
    return Blueprint(parsed, fill("orders", parsed.spec), "image")


@pytest.mark.parametrize("length", [9, 256, 3000])
def test_annotation_is_truncated_to_fit_status(length: int) -> None:
    """Otherwise the API server would refuse every later status update."""
    resource = manifest("DatabaseCluster", {}, name="orders")
    resource["metadata"] |= {
        "namespace": "prod",
        "uid": "u",
        "generation": 1,
        "annotations": {names.SWITCHOVER: "x" * length},
    }
    parsed = DatabaseCluster.model_validate(resource)
    desired = desired_cluster(Blueprint(parsed, fill("orders", parsed.spec), "image"))
    assert desired.request == "x" * min(length, 256)
    assert Handled(switchover=desired.request).switchover == desired.request
    assert desired.takeover is None


def test_empty_restart_annotation_is_ignored() -> None:
    """A Pod could never record an empty request as handled."""
    resource = manifest("DatabaseCluster", {}, name="orders")
    resource["metadata"]["annotations"] = {names.RESTART: ""}
    parsed = DatabaseCluster.model_validate(resource)
    assert desired_cluster(Blueprint(parsed, fill("orders", parsed.spec), "image")).restart is None


def test_cascading_replicas_replace_no_pod_and_change_nothing_for_others() -> None:
    cascading = blueprint(instances=4, replication={"cascading": [{"instance": "orders-4", "upstream": "orders-2"}]})
    assert pod_hash(cascading, "orders-4") == pod_hash(blueprint(instances=4), "orders-4")
    assert "cascading" not in json.loads(config(blueprint(), "orders-1")["data"][KEY])
    agent_config = ClusterConfig.parse(json.loads(config(cascading, "orders-1")["data"][KEY]))
    assert agent_config.cascading == {"orders-4": "orders-2"}
    assert agent_config.desired_quorum.nonvoting == desired_cluster(cascading).nonvoting == ("orders-4",)
    assert agent_config.number == 1


@pytest.mark.parametrize(("limit", "warns"), [("5GB", False), ("6GB", True), ("-1", True)])
def test_a_slot_limit_that_can_fill_the_volume_is_reported(limit: str, warns: bool) -> None:
    b = blueprint(instances=3, storage={"size": "10Gi"}, parameters={"max_slot_wal_keep_size": limit})
    assert bool(desired_cluster(b).advice) is warns
