"""A cluster whose database is suddenly empty is backed up and reported, and a Restore must name its Backup."""

from __future__ import annotations

from datetime import timedelta

import pytest

from matriarch.common.errors import Refused
from matriarch.decide.backup.choice import SourceCluster, choose_backup, choose_latest
from matriarch.decide.backup.record import parse_backups
from matriarch.decide.objects import rfc3339
from matriarch.decide.restore.pitr import Target
from matriarch.kube.listing import backups_of
from tests.apiserver.backup_world import status_and_reason, task_of
from tests.apiserver.recovery_world import backup_file, create_physical_backup, create_source_cluster, restore_spec

EMPTIED = ("False", "DatabaseEmptied")


async def back_up(world, name, hour, rows, **status):
    finished_at = rfc3339(world.env.now() - timedelta(hours=24 - hour))
    status = {"rows": rows, "databases": 1, "finishedAt": finished_at, "id": name, **status}
    await create_physical_backup(world, name, hour, schedule="nightly", method="logical", **status)


async def health(world):
    await world.reconcile_backups("orders")
    return status_and_reason(await world.kube.get("DatabaseCluster", world.namespace, "orders"), "BackupHealthy")


@pytest.fixture
async def emptied(world):
    await create_source_cluster(world)
    await back_up(world, "full", 1, 900, bookkeepingRows=40)
    await back_up(world, "empty", 2, 41, bookkeepingRows=40)
    return world


async def test_emptying_is_reported_until_the_rows_are_back(emptied):
    assert await health(emptied) == EMPTIED
    await back_up(emptied, "still-empty", 3, 42, bookkeepingRows=40)
    assert await health(emptied) == EMPTIED
    await back_up(emptied, "refilled", 4, 901)
    assert (await health(emptied))[0] == "True"


async def test_database_that_stays_empty_becomes_healthy(emptied):
    emptied.env.clock_offset.seconds += timedelta(days=7).total_seconds()
    assert (await health(emptied))[0] == "True"


async def test_restore_ends_the_report_before_the_next_logical_backup(emptied):
    await emptied.create("Restore", "back", restore_spec({"backup": {"name": "full"}}, "orders"))
    done = {"status": {"phase": "Complete", "finishedAt": rfc3339(emptied.env.now())}}
    await emptied.kube.patch("Restore", emptied.namespace, "back", done, subresource="status")
    assert await health(emptied) != EMPTIED


async def test_deleted_database_is_no_emptying(world):
    await create_source_cluster(world)
    await back_up(world, "two", 1, 900, databases=2)
    await back_up(world, "one", 2, 3)
    assert (await health(world))[0] == "True"


async def test_restore_from_the_schedule_names_both_backups_and_starts_nothing(emptied):
    await emptied.create("Restore", "back", restore_spec({"schedule": {"name": "nightly"}}))
    error = (await emptied.reconcile("Restore", "back"))["status"]["error"]
    assert error["reason"] == "BackupAmbiguous"
    assert {"empty", "full,"} <= set(error["message"].split())
    assert await emptied.jobs("verify") == []


@pytest.mark.parametrize(("name", "hour"), [("full", 1), ("empty", 2)])
async def test_either_backup_is_restored_by_name(emptied, name, hour):
    await emptied.create("Restore", "back", restore_spec({"backup": {"name": name}}))
    await emptied.reconcile("Restore", "back")
    (job,) = await emptied.jobs("verify")
    assert task_of(job).verify.backup == backup_file(hour)


async def test_latest_is_ambiguous_unless_a_recovery_target_decides(world):
    await back_up(world, "full", 1, 900, backupName="backup-2026-03-01T01:00:00.000Z-aaaaaaaaaa.db.gz.enc")
    # A cluster that was recreated has another identifier.
    file = "backup-2026-03-01T02:00:00.000Z-bbbbbbbbbb.db.gz.enc"
    await back_up(world, "empty", 2, 0, backupName=file, systemIdentifier="7")
    backups = parse_backups(await backups_of(world.kube, world.namespace, "orders"))
    with pytest.raises(Refused) as refusal:
        choose_latest(backups, SourceCluster())
    assert refusal.value.reason == "BackupAmbiguous"
    assert choose_backup(backups, Target("latest"), SourceCluster()).name == "empty"


async def test_history_limit_spares_the_last_backup_with_data(emptied):
    for hour in (3, 4):
        await back_up(emptied, f"later-{hour}", hour, 0)
    spec = {"cluster": "orders", "cron": "0 2 29 2 *", "suspend": True, "history": {"successful": 1}}
    await emptied.create("BackupSchedule", "nightly", spec)
    await emptied.reconcile("BackupSchedule", "nightly")
    backups = await backups_of(emptied.kube, emptied.namespace, "orders")
    assert {backup["metadata"]["name"] for backup in backups} == {"full", "empty", "later-4"}
