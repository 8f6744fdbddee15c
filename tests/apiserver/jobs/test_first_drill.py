"""A drill on a cluster's first day tests the data that is there now."""

from __future__ import annotations

import pytest

from matriarch.common.reasons import Reason
from matriarch.jobs.drill_spec import ALLOW_EMPTY_VARIABLE
from matriarch.kube.client import Object
from tests.apiserver.backup_world import World, failed_result, status_and_reason
from tests.apiserver.jobs.schedules import complete_backup, start_hourly_schedule


async def request_drill(world: World, schedule: str, request: str = "now") -> Object:
    change = {"metadata": {"annotations": {"matriarch.dev/drill": request}}}
    await world.kube.patch("BackupSchedule", world.namespace, schedule, change)
    await world.reconcile("BackupSchedule", schedule)  # The next reconcile lists a Backup that this one creates.
    return (await world.reconcile("BackupSchedule", schedule))["status"]


async def complete_with(world: World, name: str, **status: object) -> None:
    await complete_backup(world, name)
    await world.kube.patch("Backup", world.namespace, name, {"status": status}, subresource="status")


@pytest.mark.parametrize("drilled", ["first", "second"], ids=["with the immediate backup", "without a backup"])
async def test_drill_waits_for_a_new_backup(world: World, drilled: str) -> None:
    await world.create_store_secret()
    await world.create_cluster()
    spec = {"cluster": "orders", "cron": "0 0 29 2 *"}
    await world.create("BackupSchedule", "first", spec)
    (immediate,) = (await world.reconcile("BackupSchedule", "first"))["status"]["active"]
    await complete_backup(world, immediate)
    await world.create("BackupSchedule", "second", spec)

    status = await request_drill(world, drilled)
    assert await world.jobs("drill") == []
    assert "handled" not in status.get("drill", {})

    (fresh,) = status["active"]
    await complete_with(world, fresh, finishedAt="2026-03-01T03:00:00Z")
    status = (await world.reconcile("BackupSchedule", drilled))["status"]
    assert (status["drill"]["active"]["backup"], status["drill"]["handled"]) == (fresh, "now")


async def test_drill_takes_a_backup_after_the_resources_were_deleted(world: World) -> None:
    await world.create_store_secret()
    await world.create_cluster()
    await world.create("BackupSchedule", "rare", {"cluster": "orders", "cron": "0 0 29 2 *"})
    (immediate,) = (await world.reconcile("BackupSchedule", "rare"))["status"]["active"]
    await complete_backup(world, immediate)
    await world.reconcile("BackupSchedule", "rare")
    await world.kube.delete("Backup", world.namespace, immediate)

    status = await request_drill(world, "rare")

    assert "lastDrill" not in status
    assert len(status["active"]) == 1


async def test_database_that_stays_empty_fails_each_drill_after_one_backup(world: World) -> None:
    await world.create_store_secret()
    await world.create_cluster()
    (scheduled,) = (await start_hourly_schedule(world))["status"]["active"]
    await complete_with(world, scheduled, tables=0)

    (fresh,) = (await request_drill(world, "hourly"))["active"]
    await complete_with(world, fresh, tables=0)
    await world.reconcile("BackupSchedule", "hourly")
    (job,) = await world.jobs("drill")
    await world.fail_job(job, failed_result("drill", Reason.EMPTY_BACKUP, "It contains no tables."))
    schedule = await world.reconcile("BackupSchedule", "hourly")
    assert status_and_reason(schedule, "Restorable") == ("False", "EmptyBackup")
    assert len(await world.kube.list("Backup", world.namespace)) == 2

    await request_drill(world, "hourly", "again")
    assert len(await world.kube.list("Backup", world.namespace)) == 3


@pytest.mark.parametrize(("earlier_tables", "may_be_empty"), [(0, True), (3, False)])
async def test_only_a_cluster_that_never_had_a_table_may_be_empty(
    world: World, earlier_tables: int, *, may_be_empty: bool
) -> None:
    await world.create_store_secret()
    await world.create_cluster()
    await world.create("BackupSchedule", "rare", {"cluster": "orders", "cron": "0 0 29 2 *"})
    (immediate,) = (await world.reconcile("BackupSchedule", "rare"))["status"]["active"]
    await complete_with(world, immediate, tables=earlier_tables)
    (fresh,) = (await request_drill(world, "rare"))["active"]
    await complete_with(world, fresh, tables=0, finishedAt="2026-03-01T03:00:00Z")
    for _ in range(2):
        await world.reconcile("BackupSchedule", "rare")

    (job,) = await world.jobs("drill")
    variables = [variable["name"] for variable in job["spec"]["template"]["spec"]["containers"][0]["env"]]
    assert (ALLOW_EMPTY_VARIABLE in variables) == may_be_empty
