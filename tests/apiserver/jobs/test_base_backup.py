"""The backup that follows a restore, on a real API server."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta

import pytest

from matriarch.common.reasons import Reason
from matriarch.controller.backup.base_backup import ATTEMPT
from matriarch.decide.backup.record import SCHEDULE_LABEL
from matriarch.kube.client import Object
from matriarch.resources.backup import RESTORE
from tests.apiserver.backup_world import S3, World, backup_result, failed_result, status_and_reason
from tests.apiserver.recovery_world import NEW_SYSTEM, create_physical_backup

LOGICAL = ["restore"]
IN_PLACE = ["stop-instances", "restore"]
COPY = ["prepare", "restore"]
ARCHIVE = {"stores": [S3], "walArchive": {"store": S3["name"]}}


def seconds_from_now(seconds: float) -> str:
    return f"{datetime.now(UTC) + timedelta(seconds=seconds):%Y-%m-%dT%H:%M:%SZ}"


async def set_status(world: World, kind: str, name: str, **status: object) -> None:
    await world.kube.patch(kind, world.namespace, name, {"status": status}, subresource="status")


async def create_cluster(world: World, **spec: object) -> None:
    await world.create_store_secret()
    await world.create_cluster(**spec)


async def record_restore(world: World, steps: list[str], *, state: str = "done", in_place: bool = True) -> None:
    """Record a finished Restore. One with the steps of a physical restore also changes the system identifier."""
    spec = {"source": {"backup": {"name": "old"}}, "target": {"cluster": "orders"}}
    await world.create("Restore", "back", spec | ({"inPlace": {"confirm": "orders"}} if in_place else {}))
    cluster = await world.kube.get("DatabaseCluster", world.namespace, "orders")
    await set_status(
        world,
        "Restore",
        "back",
        phase="Complete" if state == "done" else "Failed",
        targetUid=cluster["metadata"]["uid"],
        finishedAt=seconds_from_now(-1),
        steps=[{"name": name, "state": state} for name in steps],
    )
    if steps != LOGICAL and state == "done":
        await set_status(world, "DatabaseCluster", "orders", systemIdentifier=NEW_SYSTEM)


async def reconcile(world: World) -> tuple[list[Object], tuple[str, str] | None]:
    """Return the automatic Backups, and the condition BackupHealthy."""
    await world.reconcile_backups("orders")
    backups = await world.kube.list("Backup", world.namespace)
    cluster = await world.kube.get("DatabaseCluster", world.namespace, "orders")
    return [b for b in backups if ATTEMPT in b["metadata"].get("annotations", {})], status_and_reason(
        cluster, "BackupHealthy"
    )


@pytest.mark.core
async def test_a_logical_restore_is_backed_up_until_that_succeeds(world: World) -> None:
    await create_cluster(world)
    await create_physical_backup(
        world, "safety", 2, method="logical", startedAt=seconds_from_now(-1), finishedAt=seconds_from_now(-1)
    )
    await world.kube.patch("Backup", world.namespace, "safety", {"metadata": {"annotations": {RESTORE: "back"}}})
    await record_restore(world, LOGICAL)
    (first,), health = await reconcile(world)
    assert (first["spec"]["method"], first["spec"]["target"], health) == (
        "logical",
        "primary",
        ("False", "DataReplaced"),
    )

    (job,) = await world.jobs("backup")
    await world.fail_job(job, failed_result("backup", Reason.STORE_FULL, "The store is full."))
    backups, health = await reconcile(world)
    assert (len(backups), health[0]) == (1, "False")

    world.env.clock_offset.seconds += 90
    (_, second), _ = await reconcile(world)
    name = second["metadata"]["name"]
    (job,) = (j for j in await world.jobs("backup") if j["metadata"]["ownerReferences"][0]["name"] == name)
    await world.complete_job(job, backup_result(second["status"]["backupName"]))
    await reconcile(world)
    await set_status(world, "Backup", name, startedAt=seconds_from_now(90), finishedAt=seconds_from_now(99))
    world.env.clock_offset.seconds += 900
    backups, health = await reconcile(world)
    assert (len(backups), health[0]) == (2, "True")


@pytest.mark.parametrize("has_base", [True, False])
async def test_a_logical_restore_needs_no_backup_if_the_wal_archive_has_a_base(world: World, has_base: bool) -> None:
    await create_cluster(world, backup=ARCHIVE)
    await create_physical_backup(
        world, "old", 2, method="physical" if has_base else "logical", startedAt=seconds_from_now(-60)
    )
    await record_restore(world, LOGICAL)
    backups, _ = await reconcile(world)
    assert [b["spec"]["method"] for b in backups] == ([] if has_base else ["physical"])


async def test_a_physical_restore_is_backed_up_even_if_the_restore_is_deleted(world: World) -> None:
    await create_cluster(world)
    await create_physical_backup(world, "safety", hour=2, finishedAt=seconds_from_now(5))
    await record_restore(world, IN_PLACE)
    await world.kube.delete("Restore", world.namespace, "back")
    (backup,), health = await reconcile(world)
    assert (backup["spec"]["method"], health) == ("physical", ("False", "DataReplaced"))


async def test_no_backup_follows_a_failed_restore(world: World) -> None:
    await create_cluster(world)
    await record_restore(world, IN_PLACE, state="failed")
    assert await reconcile(world) == ([], ("False", "NoBackup"))


async def test_a_copy_is_backed_up_once_it_has_a_schedule(world: World) -> None:
    await create_cluster(world)
    await record_restore(world, COPY, in_place=False)
    assert await reconcile(world) == ([], ("False", "NoBackup"))
    await world.create("BackupSchedule", "yearly", {"cluster": "orders", "cron": "7 3 1 7 *", "method": "physical"})
    (backup,), health = await reconcile(world)
    assert (backup["metadata"]["labels"][SCHEDULE_LABEL], health) == ("yearly", ("False", "DataReplaced"))


async def test_a_bootstrapped_cluster_whose_first_backup_is_gone_gets_another(world: World) -> None:
    await create_cluster(world, backup=ARCHIVE)
    await set_status(world, "DatabaseCluster", "orders", bootstrap={"phase": "BackingUp", "method": "logical"})
    assert await reconcile(world) == ([], ("False", "DataReplaced"))
    await set_status(world, "DatabaseCluster", "orders", bootstrap={"phase": "Restored"})
    (backup,), health = await reconcile(world)
    assert (backup["spec"]["method"], health) == ("physical", ("False", "DataReplaced"))


async def report_archiving(world: World) -> Object:
    """Report that the primary archives to the place in the spec, and return `status.backup.bases`."""
    cluster = await world.kube.get("DatabaseCluster", world.namespace, "orders")
    bases = cluster["status"]["backup"]["bases"]
    await set_status(world, "DatabaseCluster", "orders", walArchive={"store": bases["store"], "place": bases["place"]})
    return bases


@pytest.mark.parametrize("cause", [pytest.param("bucket", marks=pytest.mark.core), "gap"])
async def test_an_archive_without_a_base_gets_one_unless_the_schedule_is_suspended(world: World, cause: str) -> None:
    await create_cluster(world, backup=ARCHIVE)
    await create_physical_backup(world, "old", hour=2)
    await reconcile(world)
    bases = await report_archiving(world)
    assert await reconcile(world) == ([], ("True", "BackedUpByHand"))

    if cause == "bucket":
        stores = [{**S3, "s3": {**S3["s3"], "bucket": "another"}}]
        await world.kube.patch("DatabaseCluster", world.namespace, "orders", {"spec": {"backup": {"stores": stores}}})
        assert await reconcile(world) == ([], ("False", "NoBaseBackup")), "the primary still uses the old bucket"
        await report_archiving(world)
    else:
        gap = {"after": bases["backups"][-1]["finishedAt"], "lacking": "000000010000000000000007 is missing."}
        await set_status(world, "DatabaseCluster", "orders", recoveryGap=gap)
    schedule = {"cluster": "orders", "cron": "7 3 1 7 *", "method": "physical", "suspend": True}
    await world.create("BackupSchedule", "yearly", schedule)
    assert await reconcile(world) == ([], ("False", "NoBaseBackup"))

    await world.kube.patch("BackupSchedule", world.namespace, "yearly", {"spec": {"suspend": False}})
    (backup,), health = await reconcile(world)
    assert (backup["metadata"]["labels"][SCHEDULE_LABEL], health) == ("yearly", ("False", "NoBaseBackup"))
    cluster = await world.kube.get("DatabaseCluster", world.namespace, "orders")
    old = await world.kube.get("Backup", world.namespace, "old")
    completed_status = {
        "store": cluster["spec"]["backup"]["stores"][0],
        "folder": old["status"]["folder"],
        "id": "new2345abc",
    }
    await set_status(
        world,
        "Backup",
        backup["metadata"]["name"],
        phase="Complete",
        finishedAt=seconds_from_now(1),
        **completed_status,
    )
    backups, health = await reconcile(world)
    assert (len(backups), health) == (1, ("True", "BackedUp"))


async def test_a_logical_backup_before_a_new_cluster_has_its_base_raises_no_alarm(world: World) -> None:
    await create_cluster(world, backup=ARCHIVE)
    await world.create("BackupSchedule", "yearly", {"cluster": "orders", "cron": "7 3 1 7 *", "method": "physical"})
    await create_physical_backup(world, "before-migration", hour=2, method="logical")
    await reconcile(world)
    await report_archiving(world)
    (backup,), health = await reconcile(world)
    assert (backup["spec"]["method"], health) == ("physical", ("True", "BackedUp"))
