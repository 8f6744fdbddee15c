"""Point-in-time recovery to a recent target, on a real API server.

The source is asked to archive its current WAL first. The wait for an unreachable source is limited.
"""

from __future__ import annotations

from datetime import timedelta

import pytest

from matriarch.jobs.spec import WalPoint
from matriarch.kube.client import Object
from tests.apiserver.backup_world import S3, World, status_and_reason, task_of
from tests.apiserver.recovery_world import (
    backup_file,
    create_physical_backup,
    create_restore_hold,
    restore_spec,
    verify_result,
)
from tests.apiserver.replacing_world import create_orders_cluster


async def test_source_reports_the_wal_position_needed_for_a_recent_target_time(world: World) -> None:
    orders = await create_orders_cluster(world, backup={"stores": [S3], "walArchive": {"store": S3["name"]}})
    await create_physical_backup(world, "good", hour=2)
    target_time = world.env.now()
    spec = restore_spec({"backup": {"name": "good"}}, recoveryTarget={"time": target_time.isoformat()})
    await world.create("Restore", "back", spec)
    restore = await world.reconcile("Restore", "back")
    assert status_and_reason(restore, "Ready") == ("False", "WaitingForWal")
    assert await world.jobs("verify") == []

    world.env.clock_offset.seconds += 10
    assert status_and_reason(await world.reconcile("Restore", "back"), "Ready") == ("False", "WaitingForWal"), (
        "no agent reply"
    )
    orders.agents.segment = {"at": target_time.timestamp() + 1, "timeline": 2, "lsn": "0/4000000"}
    assert status_and_reason(await world.reconcile("Restore", "back"), "Ready") == ("False", "WaitingForWal"), (
        "its clock is behind"
    )
    orders.agents.segment = {"at": target_time.timestamp() + 9, "timeline": 2, "lsn": "0/5000000"}
    restore = await world.reconcile("Restore", "back")
    assert restore["status"]["sourceWal"] == {"timeline": 2, "lsn": "0/5000000"}
    (job,) = await world.jobs("verify")
    task = task_of(job).verify
    assert task is not None
    assert task.written == WalPoint(timeline=2, lsn="0/5000000")

    orders.agents.segment = None  # the position is reported once, and reused by the restore Job
    await world.complete_job(job, verify_result(backup_file(hour=2)))
    await world.reconcile("Restore", "back")
    await create_restore_hold(world, "again", restore["metadata"]["uid"])
    await world.reconcile("Restore", "back")
    (job,) = await world.jobs("restore")
    recover = task_of(job).recover
    assert recover is not None
    assert recover.written == task.written


async def test_restore_to_an_older_time_does_not_wait_for_an_unreachable_source(world: World) -> None:
    await create_orders_cluster(world, backup={"stores": [S3], "walArchive": {"store": S3["name"]}})
    await create_physical_backup(world, "good", hour=2)
    target_time = world.env.now() - timedelta(minutes=3)
    spec = restore_spec({"backup": {"name": "good"}}, recoveryTarget={"time": target_time.isoformat()})
    await world.create("Restore", "back", spec)
    await world.reconcile("Restore", "back")
    (job,) = await world.jobs("verify")
    task = task_of(job).verify
    assert task is not None
    assert task.written is None


@pytest.mark.parametrize(
    "target", [{"name": "before"}, {"xid": "801"}, {"lsn": "0/4000100"}, {"to": "latest"}], ids=lambda t: next(iter(t))
)
async def test_current_wal_is_archived_before_the_restore(world: World, target: Object) -> None:
    """A Restore may directly follow a restore point or a mistake, and the segment could stay open for 45 s."""
    orders = await create_orders_cluster(world, backup={"stores": [S3], "walArchive": {"store": S3["name"]}})
    await create_physical_backup(world, "good", hour=2)
    await world.create("Restore", "back", restore_spec({"backup": {"name": "good"}}, recoveryTarget=target))
    assert status_and_reason(await world.reconcile("Restore", "back"), "Ready") == ("False", "WaitingForWal"), (
        "no agent reply"
    )
    assert await world.jobs("verify") == []
    orders.agents.segment = {"at": world.env.now().timestamp(), "timeline": 2, "lsn": "0/5000000"}
    await world.reconcile("Restore", "back")
    (job,) = await world.jobs("verify")
    task = task_of(job).verify
    assert task is not None
    assert task.written == WalPoint(timeline=2, lsn="0/5000000")


async def test_unreachable_source_does_not_block_a_restore_to_latest(world: World) -> None:
    await create_orders_cluster(world, backup={"stores": [S3], "walArchive": {"store": S3["name"]}})
    await create_physical_backup(world, "good", hour=2)
    await world.create("Restore", "back", restore_spec({"backup": {"name": "good"}}, recoveryTarget={"to": "latest"}))
    world.env.clock_offset.seconds += 20
    await world.reconcile("Restore", "back")
    (job,) = await world.jobs("verify")
    task = task_of(job).verify
    assert task is not None
    assert task.written is None
