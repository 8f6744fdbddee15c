"""A rolling update of a running cluster, on a real API server."""

from __future__ import annotations

from tests.apiserver.backup_world import World
from tests.apiserver.replacing_world import INSTANCES, create_orders_cluster


async def test_pod_is_deleted_only_if_its_replacement_would_be_admitted(world: World) -> None:
    """Otherwise an unknown priority class would take down one instance after another."""
    orders = await create_orders_cluster(world)

    async def prefer(priority: str) -> None:
        change = {"spec": {"scheduling": {"priorityClassName": priority}}}
        await world.kube.patch("DatabaseCluster", world.namespace, "orders", change)

    await prefer("missing")
    for _ in range(2):
        await orders.reconcile()
    assert await orders.pods() == list(INSTANCES)
    ready = await orders.condition("Ready")
    assert ready is not None
    assert "missing" in ready[2]
    await prefer("system-cluster-critical")
    await orders.reconcile()
    assert len(orders.gone) == 1, "Pods must be replaced one at a time"
