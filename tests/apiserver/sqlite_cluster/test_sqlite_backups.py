"""The Backups, BackupSchedules and Restores of a SQLite cluster against a real API server."""

from __future__ import annotations

import pytest

from matriarch.common.reasons import Reason
from matriarch.jobs.result import Result
from matriarch.kube.client import Object
from matriarch.resources import sqlite
from tests.apiserver.backup_world import S3, World, backup_result, start_backup, status_and_reason, task_of
from tests.apiserver.sqlite_world import create_sqlite_cluster, reconcile, require_object, start_pod

RESTORED = Result(ok=True, task="restore", reason=Reason.COMPLETED, message="Done.")
FILE = "backup-2026-03-01T02:00:00.000Z-k3vq7m2xw4.{}.gz.enc"
STORE = {"store": {"s3": S3["s3"], "method": "logical"}}


@pytest.fixture(autouse=True)
async def notes(world: World) -> None:
    await world.create_store_secret()
    await create_sqlite_cluster(world)


async def complete_backup(world: World, name: str) -> Object:
    """Finish the Job of a Backup that has begun, and return the Backup."""
    backup = await world.reconcile("Backup", name)
    await world.complete_job(
        await require_object(world, "Job", backup["status"]["job"]), backup_result(backup["status"]["backupName"])
    )
    return await world.reconcile("Backup", name)


async def restore(world: World, source: Object, target: str = "notes", **spec: object) -> Object:
    await world.create("Restore", "undo", {"source": source, "target": {"cluster": target}, **spec})
    return await world.reconcile("Restore", "undo")


async def complete_verify_job(world: World, file: str) -> Object:
    await world.complete_job((await world.jobs("verify"))[0], backup_result(file, task="verify"))
    return await world.reconcile("Restore", "undo")


def mounted_claims(job: Object) -> list[str]:
    volumes = job["spec"]["template"]["spec"]["volumes"]
    return [v["persistentVolumeClaim"]["claimName"] for v in volumes if "persistentVolumeClaim" in v]


async def test_a_backup_mounts_the_volume_and_records_nothing_of_postgresql(world: World) -> None:
    _, job = await start_backup(world, cluster="notes")
    assert (task_of(job).sqlite_file, task_of(job).server, mounted_claims(job)) == (
        sqlite.DATABASE_PATH,
        None,
        ["notes-1"],
    )
    status = (await complete_backup(world, "by-hand"))["status"]
    assert (status["phase"], status["backupName"].endswith(".db.gz.enc")) == ("Complete", True)
    assert not {"lsn", "timeline", "postgresVersion"} & set(status)


async def test_recovery_point_is_the_start_of_the_newest_backup(world: World, kubectl) -> None:
    assert "recoverableUntil" not in (await reconcile(world))["status"]
    await start_backup(world, cluster="notes")
    backup = await complete_backup(world, "by-hand")
    await world.reconcile_backups("notes")
    assert (await reconcile(world))["status"]["recoverableUntil"] == backup["status"]["startedAt"]
    titles, row = kubectl.run("get", "dbc", "notes", "-n", world.namespace).splitlines()
    assert row[titles.index("RECOVERY POINT") :].strip()

    changes = world.kube.changes
    await reconcile(world)
    assert world.kube.changes == changes


@pytest.mark.parametrize("option", [{"method": "physical"}, {"format": "directory"}], ids=str)
async def test_postgresqls_backup_options_are_refused(world: World, option: Object) -> None:
    await world.create("Backup", "by-hand", {"cluster": "notes", **option})
    assert status_and_reason(await world.reconcile("Backup", "by-hand"), "Failed") == ("True", "UnsupportedByEngine")
    await world.create("BackupSchedule", "nightly", {"cluster": "notes", "cron": "0 2 * * *", **option})
    assert status_and_reason(await world.reconcile("BackupSchedule", "nightly"), "Stalled") == (
        "True",
        "InvalidSchedule",
    )
    assert await world.jobs() == []


async def test_the_safety_backup_waits_until_no_pod_mounts_the_volume(world: World) -> None:
    await world.create("Pod", "application", (await require_object(world, "Pod", "notes-1"))["spec"])
    await restore(world, STORE, inPlace={"confirm": "notes"})
    assert status_and_reason(await complete_verify_job(world, FILE.format("db")), "Ready") == ("False", "DatabaseInUse")
    assert await world.kube.list("Backup", world.namespace) == []

    await world.kube.delete("Pod", world.namespace, "application")
    await complete_backup(world, (await world.reconcile("Restore", "undo"))["status"]["safetyBackup"])
    await world.reconcile("Restore", "undo")
    (job,) = await world.jobs("restore")
    assert mounted_claims(job) == ["notes-1"]
    await world.complete_job(job, RESTORED)
    assert status_and_reason(await world.reconcile("Restore", "undo"), "Complete") == ("True", "Complete")
    assert "ttlSecondsAfterFinished" in (await world.jobs("restore"))[0]["spec"]


async def test_a_new_cluster_from_a_store_gets_its_secret_after_its_data(world: World) -> None:
    await restore(world, STORE, "copy")
    await complete_verify_job(world, FILE.format("db"))
    assert (await reconcile(world, "copy"))["spec"] == {"engine": "sqlite", "storage": {"size": "2Gi"}}
    await reconcile(world, "copy")
    await start_pod(world, "copy")
    assert status_and_reason(await reconcile(world, "copy"), "Ready") == ("False", "Restoring")
    assert await world.kube.get("Secret", world.namespace, "copy-app") is None

    await world.reconcile("Restore", "undo")
    await world.complete_job((await world.jobs("restore"))[0], RESTORED)
    await world.reconcile("Restore", "undo")
    await reconcile(world, "copy")
    assert status_and_reason(await reconcile(world, "copy"), "Ready") == ("True", "AllInstancesReady")
    assert await world.kube.get("Secret", world.namespace, "copy-app") is not None


@pytest.mark.parametrize(("target", "extension"), [("notes", "sql"), ("orders", "db")])
async def test_a_backup_of_the_other_engine_is_refused(world: World, target: str, extension: str) -> None:
    await world.create_cluster("orders")
    await restore(world, STORE, target, inPlace={"confirm": target})
    assert status_and_reason(await complete_verify_job(world, FILE.format(extension)), "Failed") == (
        "True",
        "WrongEngine",
    )
    assert await world.kube.list("Backup", world.namespace) == []


async def test_a_recovery_target_of_postgresql_is_refused(world: World) -> None:
    await start_backup(world, cluster="notes")
    await complete_backup(world, "by-hand")
    found = await restore(world, {"backup": {"name": "by-hand"}}, "copy", recoveryTarget={"lsn": "0/3000148"})
    assert status_and_reason(found, "Failed") == ("True", "UnsupportedByEngine")
