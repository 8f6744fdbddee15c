"""Drills on a real API server: each is recorded before its Job starts, runs alone, and reports its result."""

from __future__ import annotations

from datetime import timedelta

import pytest

from matriarch.common.reasons import Reason
from matriarch.controller.metrics.registry import METRICS
from matriarch.kube.client import Object
from matriarch.kube.errors import Invalid
from tests.apiserver.backup_world import (
    S3,
    SYSTEM,
    ControllerCrash,
    World,
    backup_result,
    event_reasons,
    failed_result,
    status_and_reason,
    task_of,
)
from tests.apiserver.jobs.schedules import (
    DRILL,
    advance_clock_to,
    complete_backup,
    passed_drill_result,
    start_drill,
    start_hourly_schedule,
)

HOUR = 3600.0


@pytest.mark.core
async def test_newest_backup_is_drilled_by_a_read_only_job(world: World) -> None:
    _, backup, job = await start_drill(world)
    schedule = await world.reconcile("BackupSchedule", "hourly")
    active = schedule["status"]["drill"]["active"]
    assert (active["backup"], active["job"]) == (backup["metadata"]["name"], job["metadata"]["name"])
    assert active["jobSeen"] is True
    assert status_and_reason(schedule, "Restorable") == ("Unknown", "Drilling")
    assert status_and_reason(schedule, "Ready") == ("True", "Scheduled")
    task = task_of(job)
    assert task.drill is not None
    assert task.server is None
    assert (task.drill.backup, task.drill.method) == (backup["status"]["backupName"], "logical")
    assert task.drill.manifest_sha256 == backup["status"]["manifestSha256"]
    (query,) = task.drill.queries
    assert (query.name, query.database, query.expect) == ("there", "app", "3")
    pod = job["spec"]["template"]["spec"]
    assert pod["containers"][0]["command"][-1] == "matriarch.backup.job"
    assert pod["automountServiceAccountToken"] is False
    await world.complete_job(job, passed_drill_result(backup))  # the pod is admitted under the restricted standard
    schedule = await world.reconcile("BackupSchedule", "hourly")
    last = schedule["status"]["lastDrill"]
    assert (last["result"], last["backup"], last["rtoSeconds"], last["rpoSeconds"]) == (
        "Passed",
        backup["metadata"]["name"],
        12.5,
        41.0,
    )
    assert "active" not in schedule["status"]["drill"]
    assert status_and_reason(schedule, "Restorable") == ("True", "DrillPassed")
    assert schedule["status"]["drills"] == [last]
    metrics = METRICS.schedules[world.namespace, "orders", "hourly"]
    assert metrics["matriarch_drill_failed"] == 0
    assert metrics["matriarch_drill_rto_seconds"] == 12.5
    assert len(await world.jobs("drill")) == 1
    assert {"DrillStarted", "DrillPassed"} <= event_reasons(await world.kube.list("Event", world.namespace))


async def test_failed_drill_sets_restorable_to_false_until_a_drill_passes(world: World) -> None:
    schedule, backup, job = await start_drill(world)
    await world.fail_job(job, failed_result("drill", Reason.OBJECT_CORRUPT, "The object x is damaged."))
    schedule = await world.reconcile("BackupSchedule", "hourly")
    assert status_and_reason(schedule, "Restorable") == ("False", "ObjectCorrupt")
    assert "The object x is damaged." in schedule["status"]["lastDrill"]["message"]
    assert METRICS.schedules[world.namespace, "orders", "hourly"]["matriarch_drill_failed"] == 1
    annotation = {"metadata": {"annotations": {"matriarch.dev/drill": "again"}}}
    await world.kube.patch("BackupSchedule", world.namespace, "hourly", annotation)
    schedule = await world.reconcile("BackupSchedule", "hourly")
    (second_job,) = [j for j in await world.jobs("drill") if j["metadata"]["uid"] != job["metadata"]["uid"]]
    assert schedule["status"]["drill"]["handled"] == "again"
    assert status_and_reason(schedule, "Restorable") == ("False", "ObjectCorrupt"), "the new drill has no result yet"
    await world.complete_job(second_job, passed_drill_result(backup))
    schedule = await world.reconcile("BackupSchedule", "hourly")
    assert status_and_reason(schedule, "Restorable") == ("True", "DrillPassed")
    assert [d["result"] for d in schedule["status"]["drills"]] == ["Passed", "Failed"]
    assert len(await world.jobs("drill")) == 2, "a request was carried out twice"


@pytest.mark.parametrize("crash_before", range(8))
async def test_controller_crash_before_any_write_yields_one_job_and_one_result(world: World, crash_before: int) -> None:
    await world.create_store_secret()
    await world.create_cluster()
    schedule = await start_hourly_schedule(world, drill=DRILL)
    (created,) = await world.kube.list("Backup", world.namespace)
    backup = await complete_backup(world, created["metadata"]["name"])
    await world.reconcile("BackupSchedule", "hourly")
    await advance_clock_to(world, schedule["status"]["drill"]["nextRun"])
    clock_offset = world.env.clock_offset.seconds
    world.kube.crash_before = crash_before
    world.kube.changes = 0
    try:
        await world.reconcile("BackupSchedule", "hourly")
        (job,) = await world.jobs("drill")
        await world.complete_job(job, passed_drill_result(backup))
        await world.reconcile("BackupSchedule", "hourly")
    except ControllerCrash:
        pass
    world.kube.crash_before = None
    world.restart_controller()
    world.env.clock_offset.seconds = clock_offset
    schedule = await world.reconcile("BackupSchedule", "hourly")
    (job,) = await world.jobs("drill")
    if not job["status"].get("succeeded"):
        await world.complete_job(job, passed_drill_result(backup))
    schedule = await world.reconcile("BackupSchedule", "hourly")
    assert len(await world.jobs("drill")) == 1
    assert [d["result"] for d in schedule["status"]["drills"]] == ["Passed"]


async def test_drill_fails_without_a_job_if_backup_or_secret_is_missing(world: World) -> None:
    await world.create_store_secret()
    await world.create_cluster()
    schedule = await start_hourly_schedule(world, drill=DRILL)
    await advance_clock_to(world, schedule["status"]["drill"]["nextRun"])
    schedule = await world.reconcile("BackupSchedule", "hourly")
    assert status_and_reason(schedule, "Restorable") == ("False", "NoBackup")
    (created,) = await world.kube.list("Backup", world.namespace)
    await complete_backup(world, created["metadata"]["name"])
    await world.kube.delete("Secret", world.namespace, "s3")
    await advance_clock_to(world, schedule["status"]["drill"]["nextRun"])
    schedule = await world.reconcile("BackupSchedule", "hourly")
    assert status_and_reason(schedule, "Restorable") == ("False", "MissingSecret")
    assert "s3" in schedule["status"]["lastDrill"]["message"]
    assert await world.jobs("drill") == []


async def test_controller_catches_up_one_drill_after_downtime_or_reports_it_overdue(world: World) -> None:
    schedule, backup, job = await start_drill(world)
    await world.complete_job(job, passed_drill_result(backup))
    await world.reconcile("BackupSchedule", "hourly")
    world.env.clock_offset.seconds += 9 * HOUR + 600
    schedule = await world.reconcile("BackupSchedule", "hourly")
    assert len(await world.jobs("drill")) == 2, "only one of the nine missed drills should run"
    (second_job,) = [j for j in await world.jobs("drill") if j["metadata"]["uid"] != job["metadata"]["uid"]]
    await world.complete_job(second_job, passed_drill_result(backup))
    schedule = await world.reconcile("BackupSchedule", "hourly")
    await advance_clock_to(world, schedule["status"]["drill"]["nextRun"])
    world.env.clock_offset.seconds += 2400
    schedule = await world.reconcile("BackupSchedule", "hourly")
    assert len(await world.jobs("drill")) == 2, "the next drill is closer than the missed one"
    assert status_and_reason(schedule, "Restorable") == ("Unknown", "DrillOverdue")
    assert METRICS.schedules[world.namespace, "orders", "hourly"]["matriarch_drill_overdue"] == 1


async def test_physical_backup_is_drilled_with_the_wal_archive_in_its_store(world: World) -> None:
    await world.create_store_secret()
    await world.create_cluster(
        backup={"stores": [S3], "walArchive": {"store": "offsite"}}, objectives={"rpo": "user-data", "rto": "10s"}
    )
    status = {
        "readyInstances": 3,
        "systemIdentifier": SYSTEM,
        "walArchive": {"lastLsn": "0/5000000", "pending": 0, "oldestPendingSeconds": 0},
        "conditions": [
            {
                "type": "Available",
                "status": "True",
                "reason": "PrimaryServes",
                "lastTransitionTime": "2026-03-01T02:00:00Z",
            },
            {
                "type": "ArchivingWal",
                "status": "True",
                "reason": "Archiving",
                "lastTransitionTime": "2026-03-01T02:00:00Z",
            },
        ],
    }
    obj = {"kind": "DatabaseCluster", "metadata": {"name": "orders", "namespace": world.namespace}, "status": status}
    await world.kube.apply_status(obj, manager="matriarch-controller")
    labels = {"matriarch.dev/schedule": "files"}
    await world.create("BackupSchedule", "files", {"cluster": "orders", "cron": "0 1 * * *", "method": "physical"})
    await world.create("Backup", "files-1", {"cluster": "orders", "method": "physical"}, metadata={"labels": labels})
    name = "backup-2026-03-01T02:00:00.000Z-abcdefghij"
    stored_backup = backup_result(name).backup
    assert stored_backup is not None
    backup_status = {
        "phase": "Complete",
        "id": stored_backup.id,
        "backupName": name,
        "store": S3,
        "folder": f"{world.namespace}/orders-{SYSTEM}",
        "startedAt": f"{world.env.now() - timedelta(hours=2):%Y-%m-%dT%H:%M:%SZ}",
        "finishedAt": f"{world.env.now():%Y-%m-%dT%H:%M:%SZ}",
        "manifestSha256": stored_backup.manifest_sha256,
        "sizeBytes": 1 << 30,
        "observedGeneration": 1,
    }
    obj = {"kind": "Backup", "metadata": {"name": "files-1", "namespace": world.namespace}, "status": backup_status}
    await world.kube.apply_status(obj, manager="matriarch-controller")
    await world.reconcile_backups("orders")
    cluster = await world.kube.get("DatabaseCluster", world.namespace, "orders")
    assert cluster is not None
    assert status_and_reason(cluster, "ObjectivesMet") == ("Unknown", "NotDrilled")
    grown = {"status": {"volumeSize": "9Gi"}}
    await world.kube.patch("DatabaseCluster", world.namespace, "orders", grown, subresource="status")
    annotation = {"metadata": {"annotations": {"matriarch.dev/drill": "1"}}}
    await world.kube.patch("BackupSchedule", world.namespace, "files", annotation)
    schedule = await world.reconcile("BackupSchedule", "files")
    (job,) = await world.jobs("drill")
    task = task_of(job).drill
    assert task is not None
    assert (task.method, task.archive, task.archived_to) == ("physical", True, "0/5000000")
    (volume,) = [v for v in job["spec"]["template"]["spec"]["volumes"] if v["name"] == "drill"]
    assert volume["emptyDir"]["sizeLimit"] == "9Gi", "the archive may have what has filled the cluster's volumes"
    # Long idle, with no WAL pending.
    await world.complete_job(job, passed_drill_result({"status": backup_status}, age=9000.0))
    schedule = await world.reconcile("BackupSchedule", "files")
    assert schedule["status"]["lastDrill"]["rpoSeconds"] == 60.0
    assert "nextRun" not in schedule["status"]["drill"]
    await world.reconcile_backups("orders")
    cluster = await world.kube.get("DatabaseCluster", world.namespace, "orders")
    assert cluster is not None
    assert status_and_reason(cluster, "ObjectivesMet") == ("False", "RtoMissed")
    assert cluster["status"]["objectives"]["measuredRpoSeconds"] == 60
    assert cluster["status"]["objectives"]["rtoSeconds"] == 10


@pytest.mark.parametrize(
    ("drill", "message"),
    [
        ({"cron": "0 2 * *"}, "five fields"),
        ({"cron": "0 2 30 2 *"}, "never fires"),
        ({"cron": "0 2 * * *", "queries": [{"name": "Bad Name", "sql": "SELECT 1"}]}, "name"),
        ({"cron": "0 2 * * *", "queries": [{"name": "q", "sql": ""}]}, "sql"),
        ({"cron": "0 2 * * *", "timeoutSeconds": 5}, "timeoutSeconds"),
        ({"cron": "0 2 * * *", "amcheck": "off"}, "amcheck"),
        ({}, "cron"),
    ],
)
async def test_bad_input_is_refused_at_once(world: World, drill: Object, message: str) -> None:
    with pytest.raises(Invalid, match=message):
        await world.create("BackupSchedule", "s", {"cluster": "orders", "cron": "0 1 * * *", "drill": drill})


@pytest.mark.parametrize("field", [{"rpo": "soon"}, {"rto": "user-data"}, {"rpo": "0m"}, {"rto": "5"}])
async def test_bad_objectives_are_refused_at_once(world: World, field: Object) -> None:
    with pytest.raises(Invalid, match="objectives"):
        await world.create_cluster(objectives=field)
