"""An operator upgrade outdates the Pods of all clusters at once, but only a few clusters are updated at a time."""

from __future__ import annotations

from dataclasses import replace
from datetime import UTC, datetime, timedelta

import pytest

from matriarch.common.errors import Unavailable
from matriarch.controller.settings import Settings
from matriarch.kube.client import Object
from tests.apiserver.backup_world import OffsetClockEnv, World
from tests.apiserver.replacing_world import INSTANCES, Orders, create_orders_cluster


async def fill_rollout_slots(world: World, began: datetime) -> None:
    """Create the maximum number of concurrent rollouts in other clusters, all started at `began`."""
    for number in range(Settings(postgres_images={}).updates_at_once):
        name = f"busy-{number}"
        spec = {"version": "17", "instances": 1, "storage": {"size": "1Gi"}}
        await world.create("DatabaseCluster", name, spec)
        status: Object = {"rollout": {"beganAt": f"{began:%Y-%m-%dT%H:%M:%SZ}"}}
        obj = {"kind": "DatabaseCluster", "metadata": {"name": name, "namespace": world.namespace}, "status": status}
        await world.kube.apply_status(obj, manager="matriarch-controller")


def upgrade_operator(world: World, orders: Orders) -> None:
    """Simulate a newer controller process, with none of the previous one's in-memory state."""
    old = world.env
    images = {"17": "localhost/matriarch/postgres:next"}
    settings = replace(old.settings, postgres_images=images, watch_namespace=world.namespace)
    world.env = OffsetClockEnv(old.kube, orders.agents, old.recorder, old.queue, settings)


async def discover_other_rollouts(orders: Orders) -> None:
    """Run a new controller's first reconcile, which discovers the other rollouts just before it would start one."""
    with pytest.raises(Unavailable, match="other clusters are being updated first"):
        await orders.reconcile()


async def test_cluster_waits_for_its_turn_and_stays_ready(world: World) -> None:
    orders = await create_orders_cluster(world)
    await fill_rollout_slots(world, datetime.now(UTC))
    upgrade_operator(world, orders)
    before = await orders.condition("Ready")
    await discover_other_rollouts(orders)
    assert await orders.condition("Ready") == before
    await orders.reconcile(2)
    assert await orders.pods() == list(INSTANCES)
    ready = await orders.condition("Ready")
    assert ready is not None
    assert ready[:2] == ("True", "AllInstancesReady")
    assert "turn" in ready[2]
    world.env.clock_offset.seconds = timedelta(hours=1).total_seconds()
    await orders.reconcile(2)
    assert len(orders.gone) == 1, "stuck rollouts must not block other clusters forever"


@pytest.mark.parametrize("trigger", ["spec", "restart"])
async def test_rollout_requested_by_the_user_does_not_wait(world: World, trigger: str) -> None:
    orders = await create_orders_cluster(world)
    await fill_rollout_slots(world, datetime.now(UTC))
    upgrade_operator(world, orders)
    await discover_other_rollouts(orders)
    change: Object = {"metadata": {"annotations": {"matriarch.dev/restart": "now"}}}
    if trigger == "spec":
        change = {"spec": {"resources": {"requests": {"cpu": "200m"}}}}
    await world.kube.patch("DatabaseCluster", world.namespace, "orders", change)
    await orders.reconcile()
    assert len(orders.gone) == 1


async def test_new_controller_resumes_a_started_rollout(world: World) -> None:
    orders = await create_orders_cluster(world)
    upgrade_operator(world, orders)
    await orders.reconcile()
    assert len(orders.gone) == 1
    cluster = await world.kube.get("DatabaseCluster", world.namespace, "orders")
    assert cluster is not None
    assert cluster["status"]["rollout"]["beganAt"]
    await fill_rollout_slots(world, datetime.now(UTC))
    upgrade_operator(world, orders)
    await orders.reconcile()
    assert (await orders.condition("Ready") or ("",) * 3)[1] == "RollingUpdate", "the rollout did not resume"
