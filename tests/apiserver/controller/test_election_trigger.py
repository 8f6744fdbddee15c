"""The controller asks the replicas for an election when Kubernetes shows first that their primary is gone."""

from __future__ import annotations

import pytest

from matriarch.controller.cluster.election_trigger import ask_for_election
from matriarch.controller.queue import Key
from matriarch.kube.client import Object
from tests.apiserver.backup_world import World
from tests.apiserver.replacing_world import create_orders_cluster


@pytest.mark.parametrize(
    "status",
    [
        pytest.param(None, id="deleted"),
        pytest.param({"phase": "Failed"}, id="ended"),
        pytest.param({"conditions": [{"type": "Ready", "status": "False"}]}, id="not ready"),
    ],
)
async def test_replicas_are_asked_until_there_is_a_primary(world: World, status: Object | None) -> None:
    orders = await create_orders_cluster(world)
    key = Key("Election", world.namespace, "orders")
    assert await ask_for_election(key, world.env) is None
    assert orders.agents.elections == []
    if status is None:
        await world.kube.delete("Pod", world.namespace, "orders-1")
    else:
        await world.kube.patch("Pod", world.namespace, "orders-1", {"status": status}, subresource="status")
    assert await ask_for_election(key, world.env) is not None
    assert sorted(orders.agents.elections) == ["orders-2", "orders-3"]
