"""A cluster with an application, and the first steps of a logical Restore in place."""

from __future__ import annotations

import json
from typing import Any

from matriarch.controller.restore import application
from matriarch.kube.client import Object
from matriarch.resources import names
from matriarch.resources.config import KEY
from tests.apiserver.backup_world import World, backup_result
from tests.apiserver.jobs.restores import complete_verify_job
from tests.apiserver.replacing_world import Orders, create_orders_cluster

SHOP = {"app": "shop"}


async def create_workload(world: World, kind: str, name: str, replicas: int, **labels: str) -> None:
    template = {
        "metadata": {"labels": {"pod": name}},
        "spec": {"containers": [{"name": "c", "image": "i"}]},
    }
    await world.create(
        kind,
        name,
        {"replicas": replicas, "selector": {"matchLabels": {"pod": name}}, "template": template},
        metadata={"labels": labels},
    )
    await settle_workload(world, kind, name)


async def settle_workload(world: World, kind: str, name: str) -> None:
    """Act as the workload's controller: report the desired number of replicas."""
    found = await world.kube.get(kind, world.namespace, name)
    assert found is not None
    status = {"observedGeneration": found["metadata"]["generation"], "replicas": found["spec"]["replicas"]}
    await world.kube.patch(kind, world.namespace, name, {"status": status}, subresource="status")


async def workload_replicas(world: World) -> dict[str, int]:
    found = {}
    for kind in application.KINDS:
        for obj in await world.kube.list(kind, world.namespace):
            if names.CLUSTER_LABEL not in (obj["metadata"].get("labels") or {}):
                found[obj["metadata"]["name"]] = obj["spec"]["replicas"]
                labelled = application.STOPPED_BY in (obj["metadata"].get("labels") or {})
                annotated = application.REPLICAS in (obj["metadata"].get("annotations") or {})
                assert labelled == annotated
    return found


async def closed_by(world: World) -> str:
    found = await world.kube.get("ConfigMap", world.namespace, names.config("orders"))
    assert found is not None
    return str(json.loads(found["data"][KEY]).get("closed_by") or "")


async def set_up_application(world: World) -> Orders:
    """Create an available cluster, a logical Backup, the application's workloads and an unrelated workload."""
    orders = await create_orders_cluster(world)
    await world.create("Backup", "good", {"cluster": "orders"})
    backup = await world.reconcile("Backup", "good")
    (job,) = await world.jobs("backup")
    await world.complete_job(job, backup_result(backup["status"]["backupName"]))
    assert (await world.reconcile("Backup", "good"))["status"]["phase"] == "Complete"
    await create_workload(world, "Deployment", "web", 3, **SHOP)
    await create_workload(world, "StatefulSet", "queue", 2, **SHOP)
    await create_workload(world, "Deployment", "idle", 0, **SHOP)
    await create_workload(world, "Deployment", "other", 5, app="other")
    return orders


async def request_restore(world: World, *, source: Object | None = None, **in_place: Any) -> Object:
    spec = {
        "source": source or {"backup": {"name": "good"}},
        "target": {"cluster": "orders"},
        "inPlace": {"confirm": "orders", "applicationSelector": {"matchLabels": SHOP}, **in_place},
    }
    await world.create("Restore", "back", spec)
    return await world.reconcile("Restore", "back")


async def advance_to_closed_gate(world: World, orders: Orders) -> Object:
    """Advance the Restore until the application is stopped and clients are refused."""
    await complete_verify_job(world, "back")
    await settle_workload(world, "Deployment", "web")
    await settle_workload(world, "StatefulSet", "queue")
    await world.reconcile("Restore", "back")
    await orders.reconcile()
    return await world.reconcile("Restore", "back")
