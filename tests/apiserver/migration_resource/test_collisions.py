"""Operations that meet on one cluster, with their reconcilers against a real API server."""

import asyncio

import pytest

from matriarch.controller.backup.context import OF_CLUSTER
from matriarch.controller.queue import Key
from matriarch.controller.reconcile import RECONCILERS
from tests.apiserver import sqlite_world
from tests.apiserver.backup_world import backup_result, start_backup, status_and_reason
from tests.apiserver.cluster_world import cluster_world
from tests.apiserver.migration_resource.driver import IMAGE, migration_result, reconcile_until, start_migration
from tests.apiserver.topology.scripted import BUCKET, WRITERS, back_up, create, engine, settle

__all__ = ["cluster_world", "engine"]


def waits_for(resource):
    return next((c["message"] for c in resource["status"]["conditions"] if c["type"] == "Waiting"), "")


async def reconcile(world, kind, name):
    await RECONCILERS[kind](Key(kind, world.namespace, name), world.env)


@pytest.mark.core
async def test_a_backup_that_arrives_while_hibernation_begins_waits(world, monkeypatch):
    """Hibernation has found the cluster free, but has not written its status yet."""
    await world.create_store_secret()
    await sqlite_world.create_sqlite_cluster(world)
    await world.kube.patch("DatabaseCluster", world.namespace, "notes", {"spec": {"hibernate": True}})
    delete = world.kube.delete
    arrivals = []

    async def delete_slowly(*args, **options):
        await world.create("Backup", "late", {"cluster": "notes"})
        arrivals.append(asyncio.create_task(reconcile(world, OF_CLUSTER, "notes")))
        await asyncio.wait(arrivals, timeout=1)
        return await delete(*args, **options)

    monkeypatch.setattr(world.kube, "delete", delete_slowly)
    await sqlite_world.reconcile(world)
    await asyncio.gather(*arrivals)
    assert "hibernation" in waits_for(await sqlite_world.require_object(world, "Backup", "late"))


async def test_sqlite_hibernates_after_its_queued_backup(world):
    await world.create_store_secret()
    await sqlite_world.create_sqlite_cluster(world)
    await world.create("Backup", "last", {"cluster": "notes"})
    await world.kube.patch("DatabaseCluster", world.namespace, "notes", {"spec": {"hibernate": True}})
    assert "Backup last" in waits_for(await sqlite_world.reconcile(world))
    backup = await world.reconcile("Backup", "last")
    assert status_and_reason(await sqlite_world.reconcile(world), "Ready") == ("False", "HibernationPending")
    await world.complete_job((await world.jobs("backup"))[0], backup_result(backup["status"]["backupName"]))
    await world.reconcile("Backup", "last")
    cluster = await sqlite_world.reconcile(world)
    assert (status_and_reason(cluster, "Ready"), waits_for(cluster)) == (("False", "Hibernating"), "")


async def test_a_backup_waits_for_a_migration_whose_own_backup_passes_it(world):
    await start_migration(world, applicationSelector={"matchLabels": {"app": "works"}})
    await reconcile_until(world, "StoppingApplication")
    await world.create("Backup", "by-hand", {"cluster": "orders"})
    await reconcile_until(world, "Deploying")
    assert "Migration shop" in waits_for(await world.reconcile("Backup", "by-hand"))
    await reconcile_until(world, "UpToDate", migration_result(0))
    assert (await world.reconcile("Backup", "by-hand"))["status"]["phase"] == "Running"


async def test_a_restore_waits_for_a_deploy_until_that_is_stuck(world):
    await start_migration(world, backup={"enabled": False})
    backup, _ = await start_backup(world, "good")
    report = backup_result(backup["status"]["backupName"], task="verify")
    await reconcile_until(world, "Deploying")
    await world.reconcile("Migration", "shop")
    spec = {"source": {"backup": {"name": "good"}}, "target": {"cluster": "orders"}, "inPlace": {"confirm": "orders"}}
    await world.create("Restore", "back", spec)
    assert "Migration shop" in waits_for(await world.reconcile("Restore", "back"))

    world.env.clock_offset.seconds += 301
    assert (await world.reconcile("Restore", "back"))["status"]["step"] == "verify"
    assert status_and_reason(await world.reconcile("Migration", "shop"), "Ready") == ("False", "Deploying")
    (job,) = await world.jobs("verify")
    await world.complete_job(job, report)
    await world.reconcile("Restore", "back")
    await reconcile(world, "Migration", "shop")
    assert status_and_reason(await world.reconcile("Migration", "shop"), "Stalled") == ("True", "DatabaseRestored")
    assert not [job for job in await world.jobs() if "deploy" in job["metadata"]["name"]]


async def test_a_parents_deploy_holds_its_backups_and_the_hibernation_of_its_members(cluster_world, engine):
    world = cluster_world
    await world.create(replication=WRITERS, backup=BUCKET)
    await settle(world)
    await create(world, "Migration", "shop", IMAGE)
    now = f"{world.env.now():%Y-%m-%dT%H:%M:%SZ}"
    run = {"number": 1, "revision": "a", "step": "Backup", "startedAt": now, "stepStartedAt": now}
    await world.kube.patch("Migration", world.namespace, "shop", {"status": {"run": run}}, subresource="status")
    assert "Migration shop" in waits_for({"status": await back_up(world, "first")})
    metadata = {"name": "own", "namespace": world.namespace, "annotations": {"matriarch.dev/migration": "shop"}}
    await world.kube.create({"kind": "Backup", "metadata": metadata, "spec": {"cluster": "orders"}})
    await reconcile(world, OF_CLUSTER, "orders")
    assert [await world.get("Backup", name) is not None for name in ("first-w1", "own-w1")] == [False, True]

    await world.change(hibernate=True)
    await world.reconcile()
    await world.kube.patch(
        "DatabaseCluster", world.namespace, "orders-w1", {"status": {"systemIdentifier": None}}, subresource="status"
    )
    await reconcile(world, "DatabaseCluster", "orders-w1")
    assert "Migration shop" in waits_for(await world.get("DatabaseCluster", "orders-w1"))
