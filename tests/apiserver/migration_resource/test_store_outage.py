"""A Migration stops the application only if its store works, and keeps it stopped no longer than it must."""

import pytest

from matriarch.common.reasons import Reason
from matriarch.decide.migration.advice import RETRY
from matriarch.decide.objects import rfc3339
from tests.apiserver.backup_world import backup_result, failed_result, start_backup, status_and_reason, task_of
from tests.apiserver.migration_resource.application import application_replicas
from tests.apiserver.migration_resource.driver import migration_result, reconcile_until, start_migration

STOPPING = {"applicationSelector": {"matchLabels": {"app": "works"}}}
STORE_DOWN = failed_result("probe", Reason.STORE_UNAVAILABLE, "The store does not respond.")


async def reason_after(world, seconds):
    world.env.clock_offset.seconds += seconds
    return status_and_reason(await world.reconcile("Migration", "shop"), "Ready")[1]


async def test_application_runs_until_the_store_accepts_a_write(world):
    await start_migration(world, **STOPPING)
    await reconcile_until(world, "WaitingForStore", probe=STORE_DOWN)
    (first,) = await world.jobs("probe")
    assert await application_replicas(world) == 2
    assert await world.kube.list("Backup", world.namespace) == []

    # The waiting run holds up no other Backup, which may go to another store.
    backup, job = await start_backup(world)
    await world.complete_job(job, backup_result(backup["status"]["backupName"]))
    await world.reconcile_backups("orders")

    await reason_after(world, 31)
    assert await reason_after(world, 0) == "WaitingForStore"
    (second,) = await world.jobs("probe")
    assert second["metadata"]["uid"] != first["metadata"]["uid"]
    for pod in await world.kube.list(
        "Pod", world.namespace, {"batch.kubernetes.io/job-name": first["metadata"]["name"]}
    ):
        await world.kube.delete("Pod", world.namespace, pod["metadata"]["name"], grace=0)  # as the garbage collector
    await reconcile_until(world, "UpToDate", migration_result(0))


async def test_wait_for_the_store_ends_after_a_day(world):
    await start_migration(world, **STOPPING)
    await reconcile_until(world, "WaitingForStore", probe=STORE_DOWN)
    assert await reason_after(world, 86_401) == "BackupFailed"
    assert await application_replicas(world) == 2


async def test_missing_secret_is_reported_without_a_job(world):
    await start_migration(world, **STOPPING)
    await world.kube.delete("Secret", world.namespace, "s3")
    await reconcile_until(world, "WaitingForStore")
    assert (await world.jobs("probe"), await application_replicas(world)) == ([], 2)


@pytest.mark.parametrize("spec", [{}, {**STOPPING, "backup": {"enabled": False}}])
async def test_store_is_not_tried_unless_the_application_waits_for_it(world, spec):
    await start_migration(world, **spec)
    await reconcile_until(world, "UpToDate", migration_result(0))
    assert await world.jobs("probe") == []


async def report_progress(world, step="Dumping"):
    """Return the name of the run's Backup, whose Job is running."""
    await world.reconcile("Migration", "shop")
    await world.reconcile_backups("orders")
    (backup,) = await world.kube.list("Backup", world.namespace)
    progress = {"status": {"progress": {"step": step, "updatedAt": rfc3339(world.env.now())}}}
    await world.kube.patch("Backup", world.namespace, backup["metadata"]["name"], progress, subresource="status")
    return backup["metadata"]["name"]


async def test_stalled_backup_gives_the_application_back_and_a_retry_takes_another(world):
    await start_migration(world, **STOPPING)
    await reconcile_until(world, "BackingUp")
    for _ in range(2):
        stalled = await report_progress(world)
        assert (await reason_after(world, 70), await application_replicas(world)) == ("BackingUp", 0)
    assert (await reason_after(world, 25), await application_replicas(world)) == ("BackupFailed", 2)
    assert [task_of(job).migrate.action for job in await world.jobs("migrate")] == ["check"]

    world.env.clock_offset.seconds = 0
    await world.kube.patch("Migration", world.namespace, "shop", {"metadata": {"annotations": {RETRY: "1"}}})
    status = (await reconcile_until(world, "UpToDate", migration_result(0)))["status"]
    assert status["backup"] != stalled


async def test_stall_timeout_can_be_raised(world):
    await start_migration(world, **STOPPING)
    await world.kube.patch(
        "DatabaseCluster", world.namespace, "orders", {"spec": {"backup": {"stallTimeoutSeconds": 600}}}
    )
    await reconcile_until(world, "BackingUp")
    await report_progress(world)
    assert [await reason_after(world, seconds) for seconds in (500, 101)] == ["BackingUp", "BackupFailed"]


async def test_backup_beside_a_running_application_may_pause(world):
    await start_migration(world)
    await reconcile_until(world, "BackingUp")
    await report_progress(world)
    assert await reason_after(world, 600) == "BackingUp"


async def test_application_starts_once_the_container_of_the_deploy_has_exited(world):
    await start_migration(world, **STOPPING)
    await reconcile_until(world, "Deploying")
    job_name = (await world.reconcile("Migration", "shop"))["status"]["job"]
    await world.terminate_pod(await world.kube.get("Job", world.namespace, job_name), migration_result(0))
    assert (await reason_after(world, 0), await application_replicas(world)) == ("UpToDate", 2)
    assert await world.kube.get("Job", world.namespace, job_name) is not None, "its log has the report"
