"""A change to a store, its Secret or its key is checked within two minutes, and a replaced key leads to a backup."""

from __future__ import annotations

import base64
from datetime import timedelta
from typing import Any
from unittest.mock import Mock

import pytest

from matriarch.common.reasons import Reason
from matriarch.decide.backup.record import BackupRecord
from matriarch.decide.objects import rfc3339
from matriarch.jobs.result import MaintenanceResult, Result
from matriarch.kube.client import Object
from tests.apiserver.backup_world import S3, World, failed_result, status_and_reason, task_of
from tests.apiserver.jobs.restores import change_store, rename_secret
from tests.apiserver.recovery_world import create_physical_backup, create_source_cluster

HEALTHY = ("True", "BackedUpByHand")
INACCESSIBLE = ("False", "StoreInaccessible")
OLD_KEY_ID = "0123456789abcdef"
NEW_KEY = base64.b64encode(bytes(range(100, 132))).decode()


async def poll(world: World, *, after: float = 0) -> Object:
    world.env.clock_offset.seconds += after
    await world.reconcile_backups("orders")
    return await world.kube.get("DatabaseCluster", world.namespace, "orders")


async def let_change_settle(world: World) -> Object:
    await poll(world)
    return await poll(world, after=60)


async def running_checks(world: World) -> list[Object]:
    return [job for job in await world.jobs("tend") if not job["status"].get("conditions")]


async def complete_check(world: World, **found: Any) -> Object:
    (job,) = await running_checks(world)
    report = MaintenanceResult(backups=1, head=None, **found)
    await world.complete_job(job, Result(ok=True, task="tend", reason=Reason.COMPLETED, message="Done.", tend=report))
    return await poll(world)


async def create_checked_cluster(world: World, method: str = "logical") -> Object:
    archive = {"walArchive": {"store": S3["name"]}} if method == "physical" else {}
    await create_source_cluster(world, backup={"stores": [S3], **archive})
    await create_physical_backup(world, "old", 2, method=method, keyId=OLD_KEY_ID, startedAt="2026-03-01T02:00:00Z")
    await poll(world)
    return await complete_check(world)


async def change_secret(world: World, name: str, **values: str) -> None:
    await world.kube.patch("Secret", world.namespace, name, {"stringData": values})


async def new_backups(world: World) -> list[Object]:
    return [b for b in await world.kube.list("Backup", world.namespace) if b["metadata"]["name"] != "old"]


@pytest.mark.parametrize("method", ["logical", "physical"])
async def test_replaced_key_is_reported_and_followed_by_a_full_backup(world: World, method: str) -> None:
    cluster = await create_checked_cluster(world, method)
    assert "coveredUntil" in cluster["status"]["backup"]
    await change_secret(world, "orders-backup-key", key=NEW_KEY)
    await let_change_settle(world)
    cluster = await complete_check(world, other_keys={OLD_KEY_ID: 1})
    assert status_and_reason(cluster, "BackupKeysPresent") == ("False", "KeyReplaced")
    assert status_and_reason(cluster, "BackupHealthy") == ("False", "LastBackupUnrestorable")
    assert "coveredUntil" not in cluster["status"]["backup"]
    if method == "physical":
        assert cluster["status"]["backup"]["bases"]["backups"] == []
        assert await new_backups(world) == [], "the instances may still archive with the old key"

    await poll(world, after=60)
    (backup,) = await new_backups(world)
    assert (backup["spec"]["method"], backup["spec"].get("incremental")) == (method, None)

    # After a late rotation, the runbook asks for another check.
    touch = {"metadata": {"annotations": {"rotated": "now"}}}
    await world.kube.patch("Secret", world.namespace, "orders-backup-key", touch)
    await let_change_settle(world)
    cluster = await complete_check(world)
    assert status_and_reason(cluster, "BackupKeysPresent") is None
    assert "coveredUntil" in cluster["status"]["backup"]


async def test_rotation_has_a_minute_and_raises_no_problem(world: World) -> None:
    await create_checked_cluster(world)
    await change_secret(world, "s3", SECRET_ACCESS_KEY="c")
    await poll(world)
    await change_secret(world, "orders-backup-key", key=NEW_KEY)
    await poll(world, after=40)
    await poll(world, after=30)
    assert await running_checks(world) == []

    await poll(world, after=30)
    cluster = await complete_check(world)
    assert status_and_reason(cluster, "BackupHealthy") == ("True", "BackedUpByHand")
    await poll(world, after=600)
    assert (await running_checks(world), await new_backups(world)) == ([], [])


async def test_backup_under_an_earlier_secret_is_good_until_that_is_deleted(world: World) -> None:
    await create_checked_cluster(world)
    await world.create("Secret", "newer", stringData={"key": NEW_KEY})
    change = {"spec": {"backup": {"encryption": {"keySecret": {"name": "newer"}}}}}
    await world.kube.patch("DatabaseCluster", world.namespace, "orders", change)
    await let_change_settle(world)
    await complete_check(world, other_keys={OLD_KEY_ID: 1})
    assert BackupRecord.parse(await world.kube.get("Backup", world.namespace, "old")).is_good

    await world.kube.delete("Secret", world.namespace, "orders-backup-key")
    await let_change_settle(world)
    await complete_check(world, other_keys={OLD_KEY_ID: 1})
    assert len(await new_backups(world)) == 1


@pytest.mark.parametrize("setting", [{"region": "eu-north-1"}, {"bucket": "mistyped"}])
async def test_changed_store_and_its_repair_are_both_checked(world: World, setting: Object) -> None:
    await create_checked_cluster(world)
    await change_store(world, **setting)
    await let_change_settle(world)
    (job,) = await running_checks(world)
    await world.fail_job(job, failed_result("tend", Reason.CREDENTIALS_REFUSED, "Access is denied."))
    cluster = await poll(world)
    assert status_and_reason(cluster, "StoreIntact") == ("Unknown", "NotChecked")
    assert status_and_reason(cluster, "BackupHealthy") == INACCESSIBLE

    await change_secret(world, "s3", SECRET_ACCESS_KEY="c")
    await let_change_settle(world)
    cluster = await complete_check(world)
    assert status_and_reason(cluster, "StoreIntact") == ("True", "Intact")
    assert status_and_reason(cluster, "BackupHealthy") == HEALTHY


async def health_after_failed_check(world: World, reason: str, *, after: float) -> tuple[str, str] | None:
    await poll(world, after=after)
    (job,) = await running_checks(world)
    await world.fail_job(job, failed_result("tend", reason, "It failed."))
    return status_and_reason(await poll(world), "BackupHealthy")


async def test_outage_counts_from_the_second_check_until_the_store_responds(world: World) -> None:
    await create_checked_cluster(world)
    assert await health_after_failed_check(world, Reason.STORE_UNAVAILABLE, after=86_400) == HEALTHY
    for _ in range(2):
        assert await health_after_failed_check(world, Reason.STORE_UNAVAILABLE, after=900) == INACCESSIBLE
    await poll(world, after=900)
    assert status_and_reason(await complete_check(world), "BackupHealthy") == HEALTHY


@pytest.mark.parametrize("reason", [Reason.EXPIRY_FAILED, Reason.INTERNAL])
async def test_failure_that_a_restore_would_not_meet_leaves_backups_healthy(world: World, reason: str) -> None:
    await create_checked_cluster(world)
    for _ in range(3):
        assert await health_after_failed_check(world, reason, after=86_400) == HEALTHY


async def test_later_backup_shows_that_the_store_is_accessible(world: World) -> None:
    await create_checked_cluster(world)
    assert await health_after_failed_check(world, Reason.CREDENTIALS_REFUSED, after=86_400) == INACCESSIBLE
    started_at = rfc3339(world.env.now() + timedelta(seconds=5))
    await create_physical_backup(world, "new", 3, method="logical", startedAt=started_at)
    assert status_and_reason(await poll(world), "BackupHealthy") == HEALTHY


@pytest.mark.parametrize("secret", ["s3", "orders-backup-key"])
async def test_deleted_secret_is_reported_without_a_job(world: World, secret: str) -> None:
    await create_checked_cluster(world)
    await world.kube.delete("Secret", world.namespace, secret)
    cluster = await let_change_settle(world)
    assert status_and_reason(cluster, "StoreIntact") == ("Unknown", "NotChecked")
    assert status_and_reason(cluster, "BackupHealthy") == INACCESSIBLE
    assert await running_checks(world) == []


async def test_check_that_waits_for_a_renamed_secret_is_replaced(world: World) -> None:
    await create_checked_cluster(world)
    await poll(world, after=86_400)
    (stuck,) = await running_checks(world)
    without_pod = {"status": {"startTime": stuck["metadata"]["creationTimestamp"]}}
    await world.kube.patch("Job", world.namespace, stuck["metadata"]["name"], without_pod, subresource="status")
    await rename_secret(world)
    await let_change_settle(world)
    (job,) = await running_checks(world)
    assert "s3-7f9c" in str(job["spec"]["template"]["spec"]["volumes"])


async def test_check_during_a_backup_deletes_nothing(world: World) -> None:
    await create_checked_cluster(world, "physical")
    await world.create("Backup", "long", {"cluster": "orders"})
    await change_secret(world, "s3", SECRET_ACCESS_KEY="c")
    await let_change_settle(world)
    (job,) = await running_checks(world)
    assert (task_of(job).tend.wal, task_of(job).tend.delete) == (True, False)


async def test_operator_upgrade_starts_no_check(world: World) -> None:
    (entry,) = (await create_checked_cluster(world))["status"]["backup"]["stores"]
    revision = entry.pop("revision")
    earlier = {"status": {"backup": {"stores": [entry]}}}
    await world.kube.patch("DatabaseCluster", world.namespace, "orders", earlier, subresource="status")
    cluster = await let_change_settle(world)
    assert cluster["status"]["backup"]["stores"][0]["revision"] == revision
    assert await running_checks(world) == []


async def test_the_poll_of_an_unchanged_store_takes_few_requests(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    """It runs twice a minute, and is most of what an idle cluster with backups costs."""
    await create_checked_cluster(world, "physical")
    await poll(world)
    monkeypatch.setattr(world.kube, "_send", send := Mock(wraps=world.kube._send))
    await world.reconcile_backups("orders")
    assert 0 < send.call_count <= 10, [call.args for call in send.call_args_list]
