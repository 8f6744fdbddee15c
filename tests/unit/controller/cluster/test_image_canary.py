"""A new image is tried by one cluster before the others."""

from __future__ import annotations

from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from types import SimpleNamespace
from typing import Any

from matriarch.controller.cluster import actions
from matriarch.controller.cluster.upgrades import MAX_SLOT_TIME, ImageCanary
from matriarch.controller.queue import Key
from matriarch.controller.settings import Settings
from matriarch.kube.client import Object

NOW = datetime(2026, 3, 1, tzinfo=UTC)
ONE = Key("DatabaseCluster", "prod", "orders")
TWO = Key("DatabaseCluster", "test", "orders")


def pod(image: str, *, ready: bool) -> Object:
    conditions = [{"type": "Ready", "status": "True" if ready else "False"}]
    metadata = {"name": f"{image}-1", "annotations": {"matriarch.dev/image": image} if image != "old" else {}}
    known = image if image == "old" else f"mirror/{image}"
    spec = {"containers": [{"name": "a-sidecar", "image": "x"}, {"name": "postgres", "image": known}]}
    return {"metadata": metadata, "spec": spec, "status": {"conditions": conditions}}


def test_other_clusters_wait_until_a_pod_is_ready_with_new_image() -> None:
    image_canary = ImageCanary()
    assert image_canary.tried_by(TWO, "new", NOW) == ""
    assert image_canary.begin(ONE, "new", NOW)
    assert image_canary.begin(ONE, "new", NOW), "the canary cluster continues"
    assert image_canary.tried_by(TWO, "new", NOW) == "prod/orders"
    assert not image_canary.begin(TWO, "new", NOW)
    assert image_canary.begin(TWO, "another", NOW)
    image_canary.seen([pod("new", ready=False), pod("old", ready=True)])
    assert not image_canary.begin(TWO, "new", NOW)
    assert image_canary.begin(TWO, "old", NOW)
    image_canary.seen([pod("new", ready=True)])
    assert image_canary.tried_by(TWO, "new", NOW) == ""
    assert image_canary.begin(TWO, "new", NOW)


def test_a_replica_that_serves_while_it_catches_up_proves_its_image() -> None:
    image_canary = ImageCanary()
    assert image_canary.begin(ONE, "new", NOW)
    image_canary.seen([pod("new", ready=False)], {"old-1"})
    assert not image_canary.begin(TWO, "new", NOW)
    image_canary.seen([pod("new", ready=False)], {"new-1"})
    assert image_canary.begin(TWO, "new", NOW)


def test_stuck_canary_times_out() -> None:
    image_canary = ImageCanary()
    assert image_canary.begin(ONE, "new", NOW)
    assert not image_canary.begin(TWO, "new", NOW + MAX_SLOT_TIME - timedelta(seconds=1))
    assert image_canary.begin(TWO, "new", NOW + MAX_SLOT_TIME)
    assert image_canary.tried_by(ONE, "new", NOW + MAX_SLOT_TIME) == "test/orders", "there is still only one canary"


class Kube:
    def __init__(self, *objects: Object) -> None:
        self.objects = objects

    async def list(self, kind: str, *_: object, keep: Callable[[Object], Object | None] = dict) -> list[Object]:
        projected = [keep(found) for found in self.objects if found["kind"] == kind]
        return [item for item in projected if item is not None]


def cluster(name: str, phase: str = "Ready", **spec: object) -> Object:
    metadata = {"name": name, "namespace": "prod"}
    spec = {"version": 17, "instances": 3, **spec}
    return {"kind": "DatabaseCluster", "metadata": metadata, "spec": spec, "status": {"phase": phase}}


async def begins(
    image_canary: ImageCanary, key: Key, instances: int, now: datetime, *others: Object, serving: bool = True
) -> bool:
    """Return whether the cluster may start replacing Pods with the operator's new image."""
    names = tuple(f"{key.name}-{i}" for i in range(instances))
    blueprint = SimpleNamespace(name=key.name, namespace=key.namespace, image="new", instances=names)
    env: Any = SimpleNamespace(
        image_canary=image_canary, kube=Kube(*others), settings=Settings(postgres_images={"17": "new"})
    )
    view: Any = SimpleNamespace(blueprint=blueprint, now=now, facts=SimpleNamespace(serving=serving))
    return await actions._try_start_replacement(view, env, upgrade=False)


async def test_single_instance_defers_to_cluster_with_replica() -> None:
    unfit = (
        cluster("alone", instances=1),
        cluster("older", version=16),
        cluster("own", image="x"),
        cluster("unhealthy", "QuorumLost"),
    )
    others = (*unfit, cluster("shop"))
    image_canary = ImageCanary()
    assert not await begins(image_canary, TWO, 1, NOW, *others)
    assert image_canary.tried_by(TWO, "new", NOW) == "prod/shop"
    assert await begins(image_canary, Key("DatabaseCluster", "prod", "shop"), 3, NOW, *others)
    assert not await begins(image_canary, TWO, 1, NOW, *others)
    assert await begins(image_canary, TWO, 1, NOW + MAX_SLOT_TIME, *others)
    assert await begins(ImageCanary(), TWO, 1, NOW, *unfit), "no other cluster is eligible"
    assert await begins(ImageCanary(), TWO, 1, NOW, *others, serving=False), "a cluster that is down risks nothing"


async def test_a_cluster_whose_restarts_wait_for_a_window_is_not_chosen() -> None:
    spec = {"cluster": "bank", "holdRestarts": True, "window": {"start": "03:00", "hours": 2}}
    held = (cluster("bank"), {"kind": "MaintenanceSchedule", "spec": spec})
    image_canary = ImageCanary()
    assert not await begins(image_canary, TWO, 1, NOW, *held, cluster("shop"))
    assert image_canary.tried_by(TWO, "new", NOW) == "prod/shop"
    assert await begins(ImageCanary(), TWO, 1, NOW, *held)
    assert not await begins(ImageCanary(), TWO, 1, NOW + timedelta(hours=4), *held), "the window is open"
