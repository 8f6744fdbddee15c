"""A Migration with `backup.method: physical` against a real API server."""

from tests.apiserver.backup_world import status_and_reason, task_of
from tests.apiserver.jobs.backup_sources import create_instances
from tests.apiserver.jobs.schedules import complete_backup, start_hourly_schedule
from tests.apiserver.migration_resource.application import application_replicas
from tests.apiserver.migration_resource.driver import IMAGE, migration_result, reconcile_until, start_migration

PHYSICAL = {"backup": {"method": "physical"}, "applicationSelector": {"matchLabels": {"app": "works"}}}


async def test_only_an_incremental_backup_follows_the_stop_despite_controller_crashes(world):
    await start_migration(world, rehearse=True, **PHYSICAL)
    await create_instances(world)
    rehearsing = await reconcile_until(world, "Rehearsing", crash=True)
    assert "backup" not in rehearsing["status"]
    assert await application_replicas(world) == 2

    status = (await reconcile_until(world, "UpToDate", migration_result(0), crash=True))["status"]

    steps = " ".join(step["name"] for step in status["steps"])
    assert steps == "Check BaseBackup Rehearse CatchUp StopApplication Backup Deploy StartApplication"
    backups = {task_of(job).backup.resource: task_of(job).backup for job in await world.jobs("backup")}
    base = backups.pop(f"{status['backup']}-1")
    assert not base.incremental_only
    assert status["backup"] in backups
    assert all(later.incremental_only and later.max_increments > base.max_increments for later in backups.values())
    (rehearsal,) = await world.jobs("rehearse")
    assert task_of(rehearsal).rehearse.backup == base.name


async def test_retention_keeps_the_backup_of_a_failed_deploy(world):
    await start_migration(world, backup={"method": "physical"})
    await create_instances(world)
    status = (await reconcile_until(world, "MigrationFailed", migration_result(1, "MigrationFailed")))["status"]
    assert "whole cluster" in status["run"]["error"]["message"]
    await world.kube.delete("Backup", world.namespace, status["backup"])

    await start_hourly_schedule(world, retention={"days": 1, "storeDays": 1})
    (scheduled,) = await world.kube.list("Backup", world.namespace)
    await complete_backup(world, scheduled["metadata"]["name"])
    await world.reconcile("BackupSchedule", "hourly")

    (job,) = await world.jobs("retain")
    assert task_of(job).retain.pinned == (status["backup"],)


async def test_sqlite_is_refused_before_a_run_starts(world):
    await world.create("DatabaseCluster", "orders", {"engine": "sqlite", "storage": {"size": "1Gi"}})
    await world.create("Migration", "shop", IMAGE | PHYSICAL)
    migration = await world.reconcile("Migration", "shop")
    assert status_and_reason(migration, "Stalled") == ("True", "UnsupportedByEngine")
    assert "run" not in migration["status"]
