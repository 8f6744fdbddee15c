"""A restored copy preloads its backup's libraries, and reports or holds its scheduled jobs."""

from __future__ import annotations

import json
from dataclasses import replace

import pytest

from matriarch.api.cluster.spec import DatabaseCluster
from matriarch.api.restore import Restore
from matriarch.controller.database.libraries import cluster_preload
from matriarch.controller.restore.rebuild import is_rebuild
from matriarch.decide.health.cluster import assess_cluster
from matriarch.decide.restore.scheduled_jobs import HOLD_PARAMETERS
from matriarch.jobs.result import DatabaseResult
from matriarch.postgres.config.parameters import validate
from tests.apiserver.backup_world import World, backup_result
from tests.apiserver.jobs.restores import create_cluster_with_backup, restore_result
from tests.specs.api_manifests import S3, manifest


@pytest.mark.parametrize("hold", [None, False, True])
async def test_a_copy_of_a_deleted_cluster_with_pg_cron(world: World, hold: bool | None) -> None:
    await create_cluster_with_backup(world)
    file = (await world.reconcile("Backup", "good"))["status"]["backupName"]
    await world.kube.delete("DatabaseCluster", world.namespace, "orders")
    target = {"cluster": "copy", "holdScheduledJobs": hold}
    await world.create("Restore", "back", {"source": {"backup": {"name": "good"}}, "target": target})
    await world.reconcile("Restore", "back")
    checked = backup_result(file, task="verify")
    shop = DatabaseResult(name="shop", owner="keeper", size=1, preloads=("pg_cron",))
    (job,) = await world.jobs("verify")
    await world.complete_job(job, replace(checked, backup=replace(checked.backup, databases=(shop,))))
    await world.reconcile("Restore", "back")

    copy = DatabaseCluster.model_validate(await world.kube.get("DatabaseCluster", world.namespace, "copy"))
    preload = await cluster_preload(copy, world.env)
    assert (preload.libraries, preload.parameters["cron.database_name"]) == (("pg_cron",), "shop")
    assert copy.spec.parameters == (HOLD_PARAMETERS if hold else None)
    assert not validate(HOLD_PARAMETERS, "17")

    await world.mark_available("copy", ready=1)
    await world.create_ca_secret("copy")
    note = (await world.reconcile("Restore", "back"))["status"]["scheduledJobs"]
    assert ("will run" in note, "are held" in note) == (not hold, bool(hold))
    (job,) = await world.jobs("restore")
    await world.complete_job(job, restore_result(file))
    conditions = (await world.reconcile("Restore", "back"))["status"]["conditions"]
    assert note in next(c["message"] for c in conditions if c["type"] == "Complete")


@pytest.mark.parametrize(
    ("preloads", "target", "is_held"),
    [
        (("pg_cron",), {}, True),
        (("pg_cron",), {"holdScheduledJobs": False}, False),
        (("pg_cron",), {"overrides": {"parameters": {"cron.launch_active_jobs": "on"}}}, False),
        (("pgaudit",), {}, False),
        ((), {}, False),
        ((), {"holdScheduledJobs": True}, False),
    ],
)
async def test_a_copy_of_a_living_cluster_lists_its_held_jobs_until_they_are_released(
    world: World, preloads: tuple[str, ...], target: dict[str, object], is_held: bool
) -> None:
    async def held() -> list[str]:
        copy = await world.kube.get("DatabaseCluster", world.namespace, "copy")
        return [p.message for p in assess_cluster(copy, world.env.now()).problems if p.type == "ScheduledJobsHeld"]

    await create_cluster_with_backup(world)
    file = (await world.reconcile("Backup", "good"))["status"]["backupName"]
    spec = {"source": {"backup": {"name": "good"}}, "target": {"cluster": "copy", **target}}
    await world.create("Restore", "back", spec)
    await world.reconcile("Restore", "back")
    checked = backup_result(file, task="verify")
    shop = DatabaseResult(name="shop", owner="keeper", size=1, preloads=preloads)
    (job,) = await world.jobs("verify")
    await world.complete_job(job, replace(checked, backup=replace(checked.backup, databases=(shop,))))
    await world.reconcile("Restore", "back")

    messages = await held()
    assert bool(messages) == is_held
    for message in messages:
        await world.kube.patch("DatabaseCluster", world.namespace, "copy", json.loads(message.split("'")[1]))
    assert await held() == []
    if not target:
        assert not (await world.kube.get("DatabaseCluster", world.namespace, "copy"))["spec"].get("parameters")


async def test_only_the_latest_data_of_a_lost_cluster_is_a_rebuild(world: World) -> None:
    async def rebuilds(source: object, *, namespace: str = world.namespace, name: str = "copy", **spec: object) -> bool:
        restore = manifest("Restore") | {"spec": {"source": source, "target": {"cluster": name}, **spec}}
        restore["metadata"]["namespace"] = world.namespace
        return await is_rebuild(world.env, Restore.model_validate(restore), namespace, "orders")

    backup = {"backup": {"name": "good"}}
    store = {"store": {"s3": S3}}
    await create_cluster_with_backup(world)
    status = (await world.reconcile("Backup", "good"))["status"]
    assert not await rebuilds(backup)
    assert not await rebuilds(store, recoveryTarget={"to": "latest"})
    assert not await rebuilds(store, namespace="elsewhere")
    assert await rebuilds(store, namespace="elsewhere", name="orders")

    await world.kube.delete("DatabaseCluster", world.namespace, "orders")
    for source in (backup, store, {"schedule": {"name": "nightly"}}):
        assert await rebuilds(source)
        assert await rebuilds(source, recoveryTarget={"to": "latest"})
        for earlier in ({"time": "2026-03-01T14:05:00Z"}, {"to": "immediate"}, {"lsn": "0/3000148"}, {"name": "a"}):
            assert not await rebuilds(source, recoveryTarget=earlier)
    assert not await rebuilds({"store": {"s3": S3, "backupId": status["backupName"]}})

    await world.create("Backup", "newer", {"cluster": "orders"})
    newer = {"status": status | {"finishedAt": "2099-01-01T00:00:00Z"}}
    await world.kube.patch("Backup", world.namespace, "newer", newer, subresource="status")
    assert not await rebuilds(backup)
    assert await rebuilds({"backup": {"name": "newer"}})
