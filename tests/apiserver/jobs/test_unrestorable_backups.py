"""A backup that failed to restore counts neither as healthy nor as a rollback point."""

from __future__ import annotations

import pytest

from matriarch.cli.doctor.migrations import MigrationFacts, check_migrations
from matriarch.cli.kubernetes.doctor import _with_backup_state
from matriarch.common.reasons import Reason
from matriarch.jobs.result import Result
from tests.apiserver.backup_world import World, failed_result, status_and_reason, task_of
from tests.apiserver.jobs.restores import create_cluster_with_backup
from tests.apiserver.jobs.schedules import advance_clock_to, complete_backup, passed_drill_result, start_drill


async def health_condition(world: World, kind: str = "BackupHealthy") -> tuple[str, str] | None:
    await world.reconcile_backups("orders")
    cluster = await world.kube.get("DatabaseCluster", world.namespace, "orders")
    assert cluster is not None
    return status_and_reason(cluster, kind)


async def rollback_check(world: World, backup: str) -> str:
    facts = await _with_backup_state(world.kube, world.namespace, MigrationFacts(backup=backup))
    return check_migrations(facts)[-1].result


@pytest.mark.core
async def test_a_failed_drill_counts_until_one_passes(world: World) -> None:
    _, backup, job = await start_drill(world, cluster={"objectives": {"rpo": "15m"}})
    await world.fail_job(job, failed_result("drill", Reason.RESTORE_FAILED, "A row violates check constraint."))
    await world.reconcile("BackupSchedule", "hourly")
    assert await health_condition(world) == ("False", "LastBackupUnrestorable")
    assert await health_condition(world, "ObjectivesMet") == ("False", "DrillFailed")
    assert await rollback_check(world, backup["metadata"]["name"]) == "fail"

    request = {"metadata": {"annotations": {"matriarch.dev/drill": "again"}}}
    await world.kube.patch("BackupSchedule", world.namespace, "hourly", request)
    await world.reconcile("BackupSchedule", "hourly")
    (second_job,) = [j for j in await world.jobs("drill") if j["metadata"]["uid"] != job["metadata"]["uid"]]
    await world.complete_job(second_job, passed_drill_result(backup))
    await world.reconcile("BackupSchedule", "hourly")
    assert await health_condition(world) == ("True", "BackedUp")
    assert await rollback_check(world, backup["metadata"]["name"]) == "pass"
    assert await rollback_check(world, "deleted") == "warn"


async def test_a_failed_drill_withdraws_the_recovery_point_and_records_an_event(world: World) -> None:
    async def covered_until():
        await world.reconcile_backups("orders")
        cluster = await world.kube.get("DatabaseCluster", world.namespace, "orders")
        return cluster["status"].get("backup", {}).get("coveredUntil")

    _, backup, job = await start_drill(world)
    assert await covered_until() == backup["status"]["startedAt"]
    await world.fail_job(job, failed_result("drill", Reason.RESTORE_FAILED, "A row violates check constraint."))
    await world.reconcile("BackupSchedule", "hourly")
    assert await covered_until() is None
    (event,) = [e for e in await world.kube.list("Event", world.namespace) if e["reason"] == "HealthDegraded"]
    assert event["message"].startswith("BackupHealthy is False (LastBackupUnrestorable)")


async def test_retention_is_informed_of_an_unrestorable_backup_and_its_resource_is_kept(world: World) -> None:
    schedule, backup, job = await start_drill(world, history={"failed": 0})
    (first,) = await world.jobs("retain")
    await world.complete_job(first, Result(ok=True, task="retain", reason=Reason.COMPLETED, message=""))
    await world.fail_job(job, failed_result("drill", Reason.OBJECT_CORRUPT, "An object is damaged."))
    await world.reconcile("BackupSchedule", "hourly")
    await advance_clock_to(world, schedule["status"]["nextRun"])
    schedule = await world.reconcile("BackupSchedule", "hourly")
    await complete_backup(world, schedule["status"]["active"][0])
    await world.reconcile("BackupSchedule", "hourly")
    assert (backup["status"]["id"],) in [task_of(j).retain.unrestorable for j in await world.jobs("retain")]
    assert await rollback_check(world, backup["metadata"]["name"]) == "fail"


@pytest.mark.parametrize(("reason", "healthy"), [(Reason.OBJECT_CORRUPT, "False"), (Reason.WRONG_KEY, "True")])
async def test_a_failed_verification_outlives_its_restore(world: World, reason: Reason, healthy: str) -> None:
    await create_cluster_with_backup(world)
    spec = {"source": {"backup": {"name": "good"}}, "target": {"cluster": "copy"}}
    await world.create("Restore", "first", spec)
    await world.reconcile("Restore", "first")
    (job,) = await world.jobs("verify")
    await world.fail_job(job, failed_result("verify", reason, "It cannot be read."))
    await world.reconcile("Restore", "first")
    await world.kube.delete("Restore", world.namespace, "first")
    assert (await health_condition(world))[0] == healthy
    await world.create("Restore", "second", spec)
    assert (await world.reconcile("Restore", "second"))["status"]["step"] == "verify", "a user may still try it"
