"""A Migration with `backup.method: physical` against a real API server."""

from tests.apiserver.backup_world import condition, task
from tests.apiserver.jobs.backup_sources import members
from tests.apiserver.jobs.schedules import complete, hourly
from tests.apiserver.migration_resource.application import replicas
from tests.apiserver.migration_resource.driver import IMAGE, drive, result, start

PHYSICAL = {"backup": {"method": "physical"}, "applicationSelector": {"matchLabels": {"app": "works"}}}


async def test_only_an_incremental_backup_follows_the_stop_despite_controller_crashes(world):
    await start(world, rehearse=True, **PHYSICAL)
    await members(world)
    rehearsing = await drive(world, "Rehearsing", crash=True)
    assert "backup" not in rehearsing["status"]
    assert await replicas(world) == 2

    status = (await drive(world, "UpToDate", result(0), crash=True))["status"]

    steps = " ".join(step["name"] for step in status["steps"])
    assert steps == "Check BaseBackup Rehearse CatchUp StopApplication Backup Deploy StartApplication"
    backups = {task(job).backup.resource: task(job).backup for job in await world.jobs("backup")}
    base = backups.pop(f"{status['backup']}-1")
    assert not base.incremental_only
    assert status["backup"] in backups
    assert all(later.incremental_only and later.max_increments > base.max_increments for later in backups.values())
    (rehearsal,) = await world.jobs("rehearse")
    assert task(rehearsal).rehearse.backup == base.name


async def test_retention_keeps_the_backup_of_a_failed_deploy(world):
    await start(world, backup={"method": "physical"})
    await members(world)
    status = (await drive(world, "MigrationFailed", result(1, "MigrationFailed")))["status"]
    assert "whole cluster" in status["run"]["error"]["message"]
    await world.kube.delete("Backup", world.namespace, status["backup"])

    await hourly(world, retention={"days": 1, "storeDays": 1})
    (scheduled,) = await world.kube.list("Backup", world.namespace)
    await complete(world, scheduled["metadata"]["name"])
    await world.reconcile("BackupSchedule", "hourly")

    (job,) = await world.jobs("retain")
    assert task(job).retain.pinned == (status["backup"],)


async def test_sqlite_is_refused_before_a_run_starts(world):
    await world.make("DatabaseCluster", "orders", {"engine": "sqlite", "storage": {"size": "1Gi"}})
    await world.make("Migration", "shop", IMAGE | PHYSICAL)
    migration = await world.reconcile("Migration", "shop")
    assert condition(migration, "Stalled") == ("True", "UnsupportedByEngine")
    assert "run" not in migration["status"]
