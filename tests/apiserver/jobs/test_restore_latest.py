"""A Restore that names no backup and no target decides once what the latest data is, and restores that."""

from __future__ import annotations

import pytest

from matriarch.common.reasons import Reason
from matriarch.jobs.result import UNKNOWN_TASK, Result
from matriarch.jobs.spec import VerifyTask
from matriarch.kube.client import Object
from tests.apiserver.backup_world import IMAGE, KEY_TEXT, S3, SYSTEM, World, failed_result, status_and_reason, task_of
from tests.apiserver.jobs.restores import complete_search_job
from tests.apiserver.recovery_world import (
    backup_file,
    create_physical_backup,
    create_restore_hold,
    create_source_cluster,
    restore_spec,
    verify_result,
)

SCHEDULE = {"schedule": {"name": "nightly"}}
STORE = {"s3": S3["s3"], "cluster": f"prod/orders-{SYSTEM}", "keySecret": {"name": "old-key"}}


async def set_status(world: World, kind: str, name: str, **status: object) -> None:
    await world.kube.patch(kind, world.namespace, name, {"status": status}, subresource="status")


async def create_archiving_cluster(world: World) -> None:
    """Its schedule is logical, and its archive reaches past the newest Backup."""
    await create_source_cluster(world)
    await create_physical_backup(world, "base", 2)
    await create_physical_backup(world, "dump", 3, schedule="nightly", method="logical")
    window = {"store": S3["name"], "place": "s3", "since": "2026-03-01T02:10:00Z", "until": "2026-03-01T05:00:00Z"}
    await set_status(world, "DatabaseCluster", "orders", recoveryWindow=window)


async def request_from_store(world: World, store: Object, **more: object) -> Object:
    await world.create_store_secret()
    await world.create("Secret", "old-key", stringData={"key": KEY_TEXT})
    await world.create("Restore", "back", restore_spec({"store": store}) | more)
    return await world.reconcile("Restore", "back")


async def verify_task(world: World) -> VerifyTask:
    (job,) = await world.jobs("verify")
    task = task_of(job).verify
    assert task is not None
    return task


async def test_a_schedule_restores_the_archive_and_keeps_that_choice(world: World) -> None:
    await create_archiving_cluster(world)
    await world.create("Restore", "back", restore_spec(SCHEDULE))
    await world.reconcile("Restore", "back")
    (job,) = await world.jobs("verify")

    await create_physical_backup(world, "meanwhile", 7, schedule="nightly", method="logical")
    world.restart_controller()
    await world.complete_job(job, verify_result(backup_file(2)))
    restore = await world.reconcile("Restore", "back")
    await create_restore_hold(world, "again", restore["metadata"]["uid"])
    restore = await world.reconcile("Restore", "back")

    (job,) = await world.jobs("restore")
    recover = task_of(job).recover
    assert recover is not None
    assert (recover.backup, recover.moment.kind) == (backup_file(2), "latest")
    assert restore["status"]["resolved"] == {"backup": "base", "replays": True}
    assert restore["spec"] == restore_spec(SCHEDULE)


@pytest.mark.parametrize("source", [SCHEDULE, {"store": STORE}])
async def test_a_restore_that_the_previous_release_started_continues_as_it_began(world: World, source: Object) -> None:
    await create_archiving_cluster(world)
    await world.create("Restore", "back", restore_spec(source))
    steps = [{"name": "check", "state": "done"}, {"name": "verify", "state": "running"}]
    status = {"phase": "Running", "step": "verify", "steps": steps}
    metadata = {"name": "back", "namespace": world.namespace}
    await world.kube.apply_status(
        {"kind": "Restore", "metadata": metadata, "status": status}, manager="matriarch-controller"
    )
    restore = await world.reconcile("Restore", "back")
    assert "resolved" not in restore["status"]
    assert (await verify_task(world)).method == "logical"


@pytest.mark.parametrize("method", ["logical", "physical", "pages", "litestream"])
async def test_a_store_is_restored_by_the_method_that_its_search_finds(world: World, method: str) -> None:
    target = {"cluster": "again", "overrides": {"image": "there/postgres:previous-release"}}
    restore = await request_from_store(world, STORE, target=target)
    assert status_and_reason(restore, "Ready") == ("False", "SearchingStore")
    (job,) = await world.jobs()
    assert job["spec"]["template"]["spec"]["containers"][0]["image"] == IMAGE

    await complete_search_job(world, "back", method)
    task = await verify_task(world)
    assert (task.shipped.method if task.shipped else task.method) == method
    assert (task.moment and task.moment.kind) == ("latest" if method == "physical" else None)


@pytest.mark.parametrize(
    ("fields", "method", "moment"),
    [
        ({"method": "physical"}, "physical", "latest"),
        ({"method": "physical", "backupId": "abcdefghij"}, "physical", "backup"),
        ({"method": "logical"}, "logical", None),
        ({"backupId": "abcdefghij"}, "logical", None),
    ],
)
async def test_a_method_or_a_backup_needs_no_search(
    world: World, fields: Object, method: str, moment: str | None
) -> None:
    await request_from_store(world, STORE | fields)
    task = await verify_task(world)
    assert (task.method, task.moment and task.moment.kind) == (method, moment)
    assert await world.jobs("predecessor") == []


@pytest.mark.parametrize(
    "failure",
    [
        failed_result("predecessor", Reason.WRONG_KEY, "The key does not fit."),
        Result(ok=False, task=UNKNOWN_TASK, reason=Reason.BAD_SPEC, message="An older image lacks this task."),
    ],
)
async def test_a_failed_search_fails_the_restore_before_anything_is_created(world: World, failure: Result) -> None:
    await request_from_store(world, STORE)
    (job,) = await world.jobs()
    await world.fail_job(job, failure)
    assert status_and_reason(await world.reconcile("Restore", "back"), "Failed") == ("True", failure.reason)
    assert await world.jobs("verify") == []
    assert await world.kube.get("DatabaseCluster", world.namespace, "again") is None
