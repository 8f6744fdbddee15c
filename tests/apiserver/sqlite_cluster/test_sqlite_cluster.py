"""A SQLite cluster against a real API server: its objects, its status, its volume and its deletion."""

from __future__ import annotations

import random
import threading
from pathlib import Path

import pytest

from matriarch.backup.sqlite.pod import StatusServer
from matriarch.backup.sqlite.pod_monitor import Monitor
from matriarch.backup.sqlite.pod_volume import create_database
from matriarch.controller.metrics.cluster import cluster_gauges
from matriarch.controller.queue import Key
from matriarch.kube.errors import Invalid
from tests.apiserver.backup_world import IMAGE, World, status_and_reason
from tests.apiserver.sqlite_world import create_resource, create_sqlite_cluster, reconcile, require_object, start_pod

PVC = "PersistentVolumeClaim"


async def test_the_secret_appears_once_the_database_exists(world: World) -> None:
    await create_resource(world)
    cluster = await reconcile(world)
    assert status_and_reason(cluster, "Reconciling") == ("True", "Creating")
    assert cluster_gauges(cluster).gauges["matriarch_cluster_new"] == 1
    assert await world.kube.get("Secret", world.namespace, "notes-app") is None

    await start_pod(world)
    cluster = await reconcile(world)
    assert status_and_reason(cluster, "Ready") == ("True", "AllInstancesReady")
    assert (cluster["status"]["primary"], cluster["status"]["readyInstances"]) == ("notes-1", 1)
    assert "DATABASE_URL" in (await require_object(world, "Secret", "notes-app"))["data"]
    assert await world.kube.list("Lease", world.namespace) == []
    changes = world.kube.changes
    await reconcile(world)
    assert world.kube.changes == changes


async def test_the_report_of_the_pod_reaches_the_status(world: World, tmp_path: Path) -> None:
    path = tmp_path / "sqlite/app.db"
    create_database(path)
    address = f"127.{random.randint(1, 254)}.{random.randint(1, 254)}.{random.randint(1, 254)}"
    monitor = Monitor(path)
    with StatusServer(address) as server:
        threading.Thread(target=server.serve_forever).start()
        try:
            server.report = monitor.poll()
            await create_resource(world)
            await reconcile(world)
            await start_pod(world, ip=address)
            assert (await reconcile(world))["status"]["sqlite"]["sizeBytes"] == path.stat().st_size
            path.unlink()
            server.report = monitor.poll()
            cluster = await reconcile(world)
        finally:
            server.shutdown()
    assert status_and_reason(cluster, "Stalled") == ("True", "DataMissing")
    assert cluster["status"]["readyInstances"] == 0


async def test_the_engine_is_immutable(world: World) -> None:
    await create_sqlite_cluster(world)
    postgresql = {"spec": {"engine": None, "version": "17", "instances": 1}}
    with pytest.raises(Invalid, match=r"spec\.engine"):
        await world.kube.patch("DatabaseCluster", world.namespace, "notes", postgresql)


async def test_a_replaced_pod_never_creates_a_database(world: World) -> None:
    await create_sqlite_cluster(world)
    assert "--create" in (await require_object(world, "Pod", "notes-1"))["spec"]["containers"][0]["command"]
    await world.kube.patch("DatabaseCluster", world.namespace, "notes", {"spec": {"image": "other:1"}})
    assert status_and_reason(await reconcile(world), "Ready") == ("False", "RollingUpdate")
    await reconcile(world)
    container = (await require_object(world, "Pod", "notes-1"))["spec"]["containers"][0]
    assert (container["image"], "--create" in container["command"]) == ("other:1", False)


async def test_a_volume_that_cannot_grow_is_reported_and_the_size_can_be_set_back(world: World) -> None:
    await create_sqlite_cluster(world)
    for size, ready in (("2Gi", ("False", "VolumeNotGrown")), ("1Gi", ("True", "AllInstancesReady"))):
        await world.kube.patch("DatabaseCluster", world.namespace, "notes", {"spec": {"storage": {"size": size}}})
        cluster = await reconcile(world)
        assert (status_and_reason(cluster, "Ready"), status_and_reason(cluster, "Available")) == (
            ready,
            ("True", "PrimaryServes"),
        )


async def delete_cluster(world: World) -> None:
    await world.kube.delete("DatabaseCluster", world.namespace, "notes")
    await reconcile(world)


async def test_a_retained_volume_is_adopted_by_sqlite_only(world: World) -> None:
    identifier = (await create_sqlite_cluster(world))["status"]["systemIdentifier"]
    await delete_cluster(world)
    await world.create("DatabaseCluster", "notes", {"version": "17", "instances": 1, "storage": {"size": "1Gi"}})
    assert status_and_reason(await reconcile(world), "Stalled") == ("True", "InvalidSpec")
    assert await world.kube.get("Pod", world.namespace, "notes-1") is None
    await delete_cluster(world)
    assert (await create_sqlite_cluster(world))["status"]["systemIdentifier"] == identifier


async def test_sqlite_does_not_adopt_a_volume_of_postgresql(world: World) -> None:
    await world.create("DatabaseCluster", "notes", {"version": "17", "instances": 1, "storage": {"size": "1Gi"}})
    await reconcile(world)
    await start_pod(world)
    await delete_cluster(world)
    await create_resource(world, deletionPolicy="Delete")
    assert status_and_reason(await reconcile(world), "Stalled") == ("True", "InvalidSpec")
    await delete_cluster(world)
    assert "deletionTimestamp" not in (await require_object(world, PVC, "notes-1"))["metadata"]


@pytest.mark.parametrize("copied", [False, True])
async def test_the_policy_delete_removes_the_volume_but_not_a_restored_copy(world: World, copied: bool) -> None:
    await create_sqlite_cluster(world, deletionPolicy="Delete")
    if copied:
        other = {"metadata": {"annotations": {"matriarch.dev/deletion-policy-of": "another-uid"}}}
        await world.kube.patch(PVC, world.namespace, "notes-1", other)
    await delete_cluster(world)
    assert ("deletionTimestamp" not in (await require_object(world, PVC, "notes-1"))["metadata"]) == copied
    assert (await world.kube.get("Secret", world.namespace, "notes-app") is not None) == copied


async def test_a_foreign_secret_is_left_alone(world: World) -> None:
    await world.kube.apply(
        {"kind": "Secret", "metadata": {"name": "notes-app", "namespace": world.namespace}}, manager="kubectl"
    )
    await create_resource(world)
    assert status_and_reason(await reconcile(world), "Stalled") == ("True", "NameTaken")
    assert "data" not in await require_object(world, "Secret", "notes-app")


async def test_a_sqlite_cluster_is_not_the_canary_of_an_image(world: World) -> None:
    await create_sqlite_cluster(world)
    env = world.env
    await env.image_canary.choose_successor(IMAGE, env.now(), env.kube, env.settings)
    assert (
        env.image_canary.tried_by(Key("DatabaseCluster", "other", "orders"), IMAGE, env.now())
        != f"{world.namespace}/notes"
    )
