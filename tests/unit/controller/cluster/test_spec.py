"""What controller and agents are told of a DatabaseCluster."""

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
    read = DatabaseCluster.model_validate(manifest("DatabaseCluster", change))
    return Blueprint(read, fill("orders", read.spec), "image")


@pytest.mark.parametrize("length", [9, 256, 3000])
def test_an_annotation_is_remembered_as_far_as_the_status_has_room(length: int) -> None:
    """Else the API server would refuse every status from then on."""
    made = manifest("DatabaseCluster", {}, name="orders")
    made["metadata"] |= {
        "namespace": "prod",
        "uid": "u",
        "generation": 1,
        "annotations": {names.SWITCHOVER: "x" * length},
    }
    read = DatabaseCluster.model_validate(made)
    wish = desired_cluster(Blueprint(read, fill("orders", read.spec), "image"))
    assert wish.request == "x" * min(length, 256)
    assert Handled(switchover=wish.request).switchover == wish.request
    assert wish.takeover is None


def test_an_empty_wish_for_a_restart_is_none() -> None:
    """No Pod could ever show that it had its restart."""
    made = manifest("DatabaseCluster", {}, name="orders")
    made["metadata"]["annotations"] = {names.RESTART: ""}
    read = DatabaseCluster.model_validate(made)
    assert desired_cluster(Blueprint(read, fill("orders", read.spec), "image")).restart is None


def test_cascading_replicas_replace_no_pod_and_change_nothing_for_others() -> None:
    asked = blueprint(instances=4, replication={"cascading": [{"instance": "orders-4", "upstream": "orders-2"}]})
    assert pod_hash(asked, "orders-4") == pod_hash(blueprint(instances=4), "orders-4")
    assert "cascading" not in json.loads(config(blueprint(), "orders-1")["data"][KEY])
    told = ClusterConfig.parse(json.loads(config(asked, "orders-1")["data"][KEY]))
    assert told.cascading == {"orders-4": "orders-2"}
    assert told.desired_quorum.nonvoting == desired_cluster(asked).nonvoting == ("orders-4",)
    assert told.number == 1


@pytest.mark.parametrize(("limit", "warns"), [("5GB", False), ("6GB", True), ("-1", True)])
def test_a_slot_limit_that_can_fill_the_volume_is_reported(limit: str, warns: bool) -> None:
    b = blueprint(instances=3, storage={"size": "10Gi"}, parameters={"max_slot_wal_keep_size": limit})
    assert bool(desired_cluster(b).advice) is warns
