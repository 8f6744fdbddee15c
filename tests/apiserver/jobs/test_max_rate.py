"""`maxRate` is passed to the Jobs of Backups, schedules, drills and Restores."""

from __future__ import annotations

import pytest

from matriarch.kube.client import Object
from matriarch.resources.jobs.job import DEADLINE
from tests.apiserver import recovery_world
from tests.apiserver.backup_world import World, start_backup, task_of
from tests.apiserver.jobs.restores import complete_verify_job, create_cluster_with_backup
from tests.apiserver.jobs.schedules import DRILL, start_drill, start_hourly_schedule

MIB = 1 << 20
BACKUP = "good"  # the name that create_cluster_with_backup uses
RESTORE = "back"
NEW_CLUSTER = "again"


def job_limits(job: Object) -> tuple[int | None, bool]:
    """Return the rate limit, and whether the Job has an extended deadline."""
    return task_of(job).max_rate, job["spec"]["activeDeadlineSeconds"] > DEADLINE


@pytest.mark.parametrize(
    ("spec", "expected"), [({}, (None, False)), ({"maxRate": "20Mi"}, (20 * MIB, True))], ids=["none", "20Mi"]
)
async def test_backup_job_gets_the_rate_limit(world: World, spec: Object, expected: tuple[int | None, bool]) -> None:
    await world.create_store_secret()
    await world.create_cluster()
    _, job = await start_backup(world, **spec)
    assert job_limits(job) == expected
    if not spec:
        text = job["spec"]["template"]["spec"]["containers"][0]["env"][0]["value"]
        assert "max_rate" not in text, "an older backup engine rejects unknown fields"


async def test_scheduled_backup_inherits_the_rate_limit(world: World) -> None:
    await world.create_store_secret()
    await world.create_cluster()
    await start_hourly_schedule(world, maxRate="20Mi")
    (backup,) = await world.kube.list("Backup", world.namespace)
    assert backup["spec"]["maxRate"] == "20Mi"
    (job,) = await world.jobs("backup")
    assert job_limits(job) == (20 * MIB, True)


async def test_drill_has_its_own_rate_limit(world: World) -> None:
    """A drill measures restore time, so the backup's limit must not apply."""
    _, _, job = await start_drill(world, maxRate="20Mi", drill={**DRILL, "maxRate": "100M"})
    assert task_of(job).max_rate == 100_000_000
    assert job["spec"]["activeDeadlineSeconds"] < DEADLINE, "the drill's own timeout applies"


async def test_logical_restore_passes_the_rate_limit_to_both_jobs(world: World) -> None:
    await create_cluster_with_backup(world)
    spec = {"source": {"backup": {"name": BACKUP}}, "target": {"cluster": NEW_CLUSTER}, "maxRate": "5Mi"}
    await world.create("Restore", RESTORE, spec)
    await complete_verify_job(world, RESTORE)
    await world.mark_available(NEW_CLUSTER, ready=1)
    await world.create_ca_secret(NEW_CLUSTER)
    await world.reconcile("Restore", RESTORE)
    for purpose in ("verify", "restore"):
        (job,) = await world.jobs(purpose)
        assert job_limits(job) == (5 * MIB, True), purpose


async def test_physical_restore_job_gets_the_rate_limit(world: World) -> None:
    await recovery_world.create_source_cluster(world)
    await recovery_world.create_physical_backup(world, BACKUP, hour=2)
    spec = recovery_world.restore_spec({"backup": {"name": BACKUP}}, NEW_CLUSTER, maxRate="5Mi")
    created = await world.create("Restore", RESTORE, spec)
    await world.reconcile("Restore", RESTORE)
    (job,) = await world.jobs("verify")
    await world.complete_job(job, recovery_world.verify_result(recovery_world.backup_file(hour=2)))
    await world.reconcile("Restore", RESTORE)
    await recovery_world.create_restore_hold(world, NEW_CLUSTER, created["metadata"]["uid"])
    await world.reconcile("Restore", RESTORE)
    (job,) = await world.jobs("restore")
    assert job_limits(job) == (5 * MIB, True)
