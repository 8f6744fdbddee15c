"""Backup schedules on a real API server: due runs, retention, Backup objects, and invalid cron expressions."""

from __future__ import annotations

import pytest

from matriarch.common.reasons import Reason
from matriarch.controller.metrics.registry import METRICS
from matriarch.decide.objects import parse_time
from matriarch.jobs.result import ExpiringBackup, Result
from matriarch.kube.client import Object
from tests.apiserver.backup_world import S3, SYSTEM, World, status_and_reason, task_of
from tests.apiserver.jobs.schedules import advance_clock_to, complete_backup, start_hourly_schedule

HOUR = 3600.0


@pytest.mark.core
async def test_due_backup_is_created_and_named_after_its_scheduled_time(world: World) -> None:
    await world.create_store_secret()
    await world.create_cluster()
    schedule = await start_hourly_schedule(world)
    (backup,) = await world.kube.list("Backup", world.namespace)
    due = parse_time(schedule["status"]["lastRun"])
    assert due is not None
    assert backup["metadata"]["name"] == f"hourly-{due:%Y%m%d%H%M%S}"
    assert not backup["metadata"].get("ownerReferences"), "the Backup would be deleted with the schedule"
    assert schedule["status"]["active"] == [backup["metadata"]["name"]]
    assert status_and_reason(schedule, "Ready") == ("True", "Scheduled")
    await world.reconcile("BackupSchedule", "hourly")
    assert len(await world.kube.list("Backup", world.namespace)) == 1
    (job,) = await world.jobs("backup")
    task = task_of(job).backup
    assert task is not None
    assert task.schedule == "hourly"
    assert task.scheduled_for == schedule["status"]["lastRun"]


async def test_controller_catches_up_one_run_after_downtime(world: World) -> None:
    await world.create_store_secret()
    await world.create_cluster()
    await start_hourly_schedule(world)
    (first,) = await world.kube.list("Backup", world.namespace)
    await complete_backup(world, first["metadata"]["name"])
    world.env.clock_offset.seconds += 9.25 * HOUR
    await world.reconcile("BackupSchedule", "hourly")
    assert len(await world.kube.list("Backup", world.namespace)) == 2


async def test_no_backup_starts_while_one_is_running_or_the_schedule_is_suspended(world: World) -> None:
    await world.create_store_secret()
    await world.create_cluster()
    schedule = await start_hourly_schedule(world)
    (first,) = await world.kube.list("Backup", world.namespace)
    await advance_clock_to(world, schedule["status"]["nextRun"])
    await world.reconcile("BackupSchedule", "hourly")
    assert len(await world.kube.list("Backup", world.namespace)) == 1
    suspend = {"spec": {"suspend": True}}
    await world.kube.patch("BackupSchedule", world.namespace, "hourly", suspend)
    await complete_backup(world, first["metadata"]["name"])
    schedule = await world.reconcile("BackupSchedule", "hourly")
    assert len(await world.kube.list("Backup", world.namespace)) == 1
    assert status_and_reason(schedule, "Suspended") == ("True", "BySpec")
    assert "nextRun" not in schedule["status"]
    world.env.clock_offset.seconds += 20 * HOUR
    await world.kube.patch("BackupSchedule", world.namespace, "hourly", {"spec": {"suspend": False}})
    schedule = await world.reconcile("BackupSchedule", "hourly")
    assert len(await world.kube.list("Backup", world.namespace)) == 1, "a run missed during suspension was started"
    await advance_clock_to(world, schedule["status"]["nextRun"])
    await world.reconcile("BackupSchedule", "hourly")
    assert len(await world.kube.list("Backup", world.namespace)) == 2


@pytest.mark.core
async def test_retention_runs_after_a_successful_backup_and_deletes_expired_backup_objects(world: World) -> None:
    await world.create_store_secret()
    await world.create_cluster()
    schedule = await start_hourly_schedule(world, retention={"count": 1})
    (first,) = await world.kube.list("Backup", world.namespace)
    old = await complete_backup(world, first["metadata"]["name"])
    schedule = await world.reconcile("BackupSchedule", "hourly")
    (job,) = await world.jobs("retain")
    task = task_of(job)
    assert task.retain is not None
    assert (task.retain.days, task.retain.count, task.retain.schedule) == (None, 1, "hourly")
    assert task.store.s3 is not None
    assert task.store.s3.prefix == f"here/{world.namespace}/orders-{SYSTEM}"
    assert schedule["status"]["retention"]["after"] == first["metadata"]["uid"]
    await world.complete_job(job, Result(ok=True, task="retain", reason=Reason.COMPLETED, message="Kept 1.", backups=1))
    schedule = await world.reconcile("BackupSchedule", "hourly")
    assert schedule["status"]["retention"]["kept"] == 1
    assert len(await world.jobs("retain")) == 1, "retention ran twice for one backup"
    await advance_clock_to(world, schedule["status"]["nextRun"])
    await world.reconcile("BackupSchedule", "hourly")
    second = next(
        b for b in await world.kube.list("Backup", world.namespace) if b["metadata"]["uid"] != first["metadata"]["uid"]
    )
    await complete_backup(world, second["metadata"]["name"])
    await world.reconcile("BackupSchedule", "hourly")
    (second_job,) = [j for j in await world.jobs("retain") if j["metadata"]["uid"] != job["metadata"]["uid"]]
    deleted = (old["status"]["id"],)
    result = Result(ok=True, task="retain", reason=Reason.COMPLETED, message="ok", deleted=deleted, backups=1)
    await world.complete_job(second_job, result)
    schedule = await world.reconcile("BackupSchedule", "hourly")
    assert schedule["status"]["retention"]["deleted"] == 1
    remaining = [b["metadata"]["name"] for b in await world.kube.list("Backup", world.namespace)]
    assert remaining == [second["metadata"]["name"]]


async def test_retention_receives_all_rules_and_pins_and_reports_expiring_backups(world: World) -> None:
    await world.create_store_secret()
    await world.create_cluster()
    rules = {"daily": 7, "weekly": 4, "monthly": 12, "yearly": 3}
    await start_hourly_schedule(world, retention={**rules, "graceHours": 24, "dryRun": True})
    (first,) = await world.kube.list("Backup", world.namespace)
    pinned = {"metadata": {"labels": {"matriarch.dev/pinned": "true"}}}
    await world.kube.patch("Backup", world.namespace, first["metadata"]["name"], pinned)
    backup = await complete_backup(world, first["metadata"]["name"])
    await world.reconcile("BackupSchedule", "hourly")
    (job,) = await world.jobs("retain")
    task = task_of(job).retain
    assert task is not None
    assert (task.days, task.count) == (None, None), "the default must not apply when a rule is set"
    assert {name: getattr(task, name) for name in rules} == rules
    assert (task.grace_hours, task.dry_run, task.pinned) == (24, True, (backup["status"]["id"],))
    expiring = (ExpiringBackup(name="backup-1", after="2026-01-15T02:00:00Z"),)
    result = Result(
        ok=True, task="retain", reason=Reason.COMPLETED, message="ok", backups=9, going=expiring, going_count=3
    )
    await world.complete_job(job, result)
    for _ in range(2):  # the second reconcile must preserve the status
        retention_status = (await world.reconcile("BackupSchedule", "hourly"))["status"]["retention"]
        assert retention_status["expiring"] == [{"backup": "backup-1", "after": "2026-01-15T02:00:00Z"}]
        assert retention_status["expiringTotal"] == 3


async def test_denied_deletion_is_reported_and_fails_no_backup(world: World) -> None:
    await world.create_store_secret()
    await world.create_cluster()
    await start_hourly_schedule(world)
    (first,) = await world.kube.list("Backup", world.namespace)
    await complete_backup(world, first["metadata"]["name"])
    await world.reconcile("BackupSchedule", "hourly")
    (job,) = await world.jobs("retain")
    message = "The store refuses to delete: the access key may only write."
    await world.fail_job(job, Result(ok=False, task="retain", reason=Reason.STORE_REFUSED, message=message))
    schedule = await world.reconcile("BackupSchedule", "hourly")
    assert schedule["status"]["retention"]["frozen"] == message
    assert status_and_reason(schedule, "Ready") == ("True", "Scheduled")
    assert len(await world.kube.list("Backup", world.namespace)) == 1


async def test_missing_delete_credentials_are_reported_until_fixed(world: World) -> None:
    await world.create_store_secret()
    await world.create_cluster(stores=[{**S3, "s3": {**S3["s3"], "deleteCredentials": {"secretName": "s3-delete"}}}])
    await start_hourly_schedule(world)
    (first,) = await world.kube.list("Backup", world.namespace)
    assert (await complete_backup(world, first["metadata"]["name"]))["status"]["phase"] == "Complete"
    schedule = await world.reconcile("BackupSchedule", "hourly")
    assert "Secret s3-delete does not exist" in schedule["status"]["retention"]["frozen"]
    await world.create("Secret", "s3-delete", stringData={"ACCESS_KEY_ID": "a"})
    schedule = await world.reconcile("BackupSchedule", "hourly")
    assert "has no SECRET_ACCESS_KEY" in schedule["status"]["retention"]["frozen"]
    missing_entry = {"stringData": {"SECRET_ACCESS_KEY": "b"}}
    await world.kube.patch("Secret", world.namespace, "s3-delete", missing_entry)
    schedule = await world.reconcile("BackupSchedule", "hourly")
    assert "frozen" not in schedule["status"]["retention"]


@pytest.mark.parametrize(
    ("spec", "reason"),
    [({"cron": "0 0 31 2/12 *"}, "NeverFires"), ({"cron": "0 2 * * *", "timeZone": "Mars/Base"}, "InvalidSchedule")],
)
async def test_unusable_schedule_is_stalled_with_a_reason(world: World, spec: Object, reason: str) -> None:
    await world.create("BackupSchedule", "odd", {"cluster": "orders", **spec})
    schedule = await world.reconcile("BackupSchedule", "odd")
    assert status_and_reason(schedule, "Stalled") == ("True", reason)
    assert status_and_reason(schedule, "Ready") == ("False", reason)
    assert schedule["status"]["observedGeneration"] == 1


async def test_schedule_reports_a_missing_cluster(world: World) -> None:
    await world.create("BackupSchedule", "hourly", {"cluster": "orders", "cron": "0 * * * *"})
    schedule = await world.reconcile("BackupSchedule", "hourly")
    assert status_and_reason(schedule, "Ready") == ("False", "MissingCluster")
    assert status_and_reason(schedule, "Reconciling") == ("True", "MissingCluster"), (
        "GitOps may apply the cluster later"
    )
    await advance_clock_to(world, schedule["status"]["nextRun"])
    world.env.clock_offset.seconds += 300
    schedule = await world.reconcile("BackupSchedule", "hourly")
    assert status_and_reason(schedule, "Stalled") == ("True", "MissingCluster")
    assert await world.kube.list("Backup", world.namespace) == []
    metric_labels = (world.namespace, "orders", "hourly")
    assert METRICS.schedules[metric_labels]["matriarch_backup_schedule_stalled"] == 1
    await world.create_store_secret()
    await world.create_cluster()
    schedule = await world.reconcile("BackupSchedule", "hourly")
    assert status_and_reason(schedule, "Ready") == ("True", "Scheduled")
    assert METRICS.schedules[metric_labels]["matriarch_backup_schedule_stalled"] == 0
    assert len(await world.kube.list("Backup", world.namespace)) == 1


@pytest.mark.parametrize(("login", "backups"), [({}, 1), ({"user": "replicator"}, 0)], ids=["Matriarch", "other"])
async def test_replica_cluster_of_a_matriarch_source_is_backed_up_at_once(world: World, login, backups: int) -> None:
    source = {"host": "primary.example.com", "secret": {"name": "source"}, **login}
    await world.create_cluster(replica={"enabled": True, "source": source})
    await world.create("BackupSchedule", "rare", {"cluster": "orders", "cron": "0 0 29 2 *"})
    assert len((await world.reconcile("BackupSchedule", "rare"))["status"]["active"]) == backups


@pytest.mark.core
async def test_only_the_first_active_schedule_backs_up_at_once(world: World) -> None:
    await world.create_store_secret()
    await world.create_cluster()
    for name, suspend in (("suspended", True), ("first", False), ("second", False)):
        await world.create("BackupSchedule", name, {"cluster": "orders", "cron": "7 3 1 7 *", "suspend": suspend})
        await world.reconcile("BackupSchedule", name)
    (backup,) = await world.kube.list("Backup", world.namespace)
    assert backup["metadata"]["labels"]["matriarch.dev/schedule"] == "first"
    await world.kube.delete("Backup", world.namespace, backup["metadata"]["name"])
    await world.reconcile("BackupSchedule", "first")
    assert await world.kube.list("Backup", world.namespace) == []
