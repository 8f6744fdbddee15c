"""How long the reconcilers keep backups, WAL and drill volumes, tested on an in-memory namespace."""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta

import pytest

from matriarch.common.reasons import Reason
from matriarch.controller.backup import store_maintenance
from matriarch.controller.backup.context import cluster_store_location, gather
from matriarch.controller.backup.reconcile import reconcile_cluster_backups
from matriarch.controller.queue import Key
from matriarch.controller.schedule.reconcile import reconcile_schedule
from matriarch.jobs.result import Result
from matriarch.kube.client import Object
from matriarch.resources.jobs.drill_job import DrillJobTemplate, DrillVolume, drill_job
from tests.unit.support.backups_namespace import NOW, OFTEN, Namespace, backup, cluster, make_resource, schedule
from tests.unit.support.sample_jobs import JOB_TEMPLATE


@pytest.mark.parametrize(
    ("phase", "checked", "stays"),
    [("Running", True, True), ("Pending", False, True), ("Complete", True, False), ("Failed", True, False)],
)
async def test_backup_in_use_by_restore_is_kept_with_its_resource(phase: str, checked: bool, stays: bool) -> None:
    old = backup(9)
    spec = {"source": {"backup": {"name": "b9"}}, "target": {"cluster": "copy"}}
    status = {"phase": phase} | ({"backupName": old["status"]["backupName"]} if checked else {})
    proven = backup(1)  # the newest that a restore has proven stays anyway
    restores = [make_resource("Restore", "long", spec, status)]
    restores.append(
        make_resource("Restore", "done", spec, {"phase": "Complete", "backupName": proven["status"]["backupName"]})
    )
    namespace = Namespace(cluster(), schedule(history={"successful": 1}), old, backup(5), proven, backup(0), *restores)
    await reconcile_schedule(Key("BackupSchedule", "prod", "nightly"), namespace.env())
    retain = namespace.task().retain
    assert retain is not None
    assert retain.pinned == (("id9aa",) if stays else ())
    assert (("Backup", "b9") in namespace.found) == stays
    assert ("Backup", "b5") not in namespace.found


BY_ID = {"store": {"backupId": "id10aa"}}
CHOOSING = [{"schedule": {"name": "nightly"}}, {"store": {}}, {"store": {"backupId": "backup-2026-03-01-02"}}]


@pytest.mark.parametrize(
    ("source", "status", "hours", "pinned"),
    [
        (BY_ID, {}, 1, ("id10aa",)),
        ({"store": {"backupId": "backup-2026-03-01T02:05:00.000Z-id10aa.sql.gz"}}, {}, 1, ("id10aa",)),
        *((source, {"phase": "Running"}, 30, None) for source in CHOOSING),
        *((source, {"phase": "Failed"}, 1, ()) for source in CHOOSING),
        *((source, {"phase": "Running"}, 24 * 8, ()) for source in CHOOSING),
        (CHOOSING[0], {"backupName": backup(10)["status"]["backupName"]}, 1, ("id10aa",)),
    ],
)
async def test_retention_waits_until_a_restore_has_chosen(
    source: Object, status: Object, hours: int, pinned: tuple[str, ...] | None
) -> None:
    """The Restore's choice is certain only after it has read the whole backup."""
    created = f"{NOW - timedelta(hours=hours):%Y-%m-%dT%H:%M:%SZ}"
    restore = make_resource(
        "Restore", "long", {"source": source, "target": {"cluster": "copy"}}, status, creationTimestamp=created
    )
    namespace = Namespace(cluster(), schedule(), backup(10), backup(0), restore)
    key = Key("BackupSchedule", "prod", "nightly")
    requeue_after = await reconcile_schedule(key, namespace.env())
    if pinned is None:
        assert not any(kind == "Job" for kind, _ in namespace.found)
        retention = namespace.found["BackupSchedule", "nightly"]["status"]["retention"]
        assert "Restore long" in retention["frozen"]
        assert requeue_after is not None
        assert requeue_after <= 60
        del namespace.found["Restore", "long"]
        await reconcile_schedule(key, namespace.env())
    retain = namespace.task().retain
    assert retain is not None
    assert retain.pinned == (pinned or ())


async def test_pin_survives_namespace_recreated_without_statuses() -> None:
    """The store is the same, and the record has no id any more: it fails as `Recreated`."""
    recreated = [backup(days) for days in (9, 8, 7, 6)]
    for record in recreated:
        record["metadata"]["annotations"] = {"matriarch.dev/begun": f"{record['metadata']['name']}/uid-before"}
        record["status"] = {}
    recreated[0]["metadata"]["labels"]["matriarch.dev/pinned"] = "true"
    namespace = Namespace(cluster(), schedule(history={"failed": 1}), *recreated, backup(0))
    await reconcile_cluster_backups(Key("ClusterBackups", "prod", "orders"), namespace.env())
    assert namespace.found["Backup", "b9"]["status"]["error"]["reason"] == "Recreated"
    # remove the store maintenance Job
    namespace.found = {key: found for key, found in namespace.found.items() if key[0] != "Job"}
    await reconcile_schedule(Key("BackupSchedule", "prod", "nightly"), namespace.env())
    assert [name for kind, name in namespace.found if kind == "Backup"] == ["b9", "b6", "b0"]
    retain = namespace.task().retain
    assert retain is not None
    assert retain.pinned == ("b9",)


async def test_backups_of_replaced_system_do_not_retain_wal() -> None:
    def physical(days_ago: int, lsn: str, **status: str) -> Object:
        return backup(days_ago, where="offsite", physical={"startLsn": lsn}, **status)

    namespace = Namespace(
        cluster("near", "offsite", walArchive={"store": "near"}),
        backup(3),
        physical(2, "0/1000028", systemIdentifier="7000000000000000000"),
        physical(1, "0/9000028"),
    )
    snapshot = await gather("prod", "orders", namespace.env())
    location = cluster_store_location(snapshot, "near")
    assert location is not None
    assert store_maintenance._start_lsns_in_other_stores(snapshot, location) == ("0/9000028",)


@pytest.mark.parametrize("volume", [True, False])
async def test_retention_job_on_volume_gets_time_from_operator(volume: bool) -> None:
    location: Object = {"store": {"name": "disk", "local": {"claimName": "disk"}}} if volume else {}
    namespace = Namespace(cluster(), schedule(), backup(0, **location))
    await reconcile_schedule(Key("BackupSchedule", "prod", "nightly"), namespace.env())
    retain = namespace.task().retain
    assert retain is not None
    assert retain.asked == ("2026-03-10T02:05:00Z" if volume else None)


@pytest.mark.parametrize(
    ("retention", "lock", "kept"),
    [
        (None, 30, 0),
        (None, 29, 30),
        ({"days": 7}, 7, 0),
        ({"days": 7}, 6, 7),
        ({"count": 99}, 1, 99),
        ({"count": 99}, 99, 0),
        ({"days": 7, "daily": 9}, 8, 9),
        ({"daily": 9, "weekly": 4}, 27, 28),
        ({"weekly": 4, "monthly": 6}, 179, 180),
        ({"monthly": 6, "yearly": 2}, 729, 730),
        ({"days": 7}, None, 0),
    ],
)
async def test_object_lock_shorter_than_retention_is_reported(
    retention: Object | None, lock: int | None, kept: int
) -> None:
    resource = cluster()
    if lock is not None:
        resource["spec"]["backup"]["stores"][0]["s3"]["objectLock"] = {"mode": "Compliance", "days": lock}
    namespace = Namespace(resource, schedule(**({"retention": retention} if retention else {})))
    await reconcile_schedule(Key("BackupSchedule", "prod", "nightly"), namespace.env())
    conditions = namespace.found["BackupSchedule", "nightly"]["status"]["conditions"]
    advice = "".join(c["message"] for c in conditions if c["type"] == "Advice")
    assert f"ends after {lock} days, but retention ends after {kept}:" in advice if kept else advice == ""


async def test_a_full_backup_is_needed_for_longer_than_the_increments_on_it() -> None:
    resource = cluster()
    resource["spec"]["backup"]["stores"][0]["s3"]["objectLock"] = {"mode": "Compliance", "days": 30}
    namespace = Namespace(
        resource, schedule(method="physical", incremental={"maxIncrements": 13}, retention={"days": 30})
    )
    await reconcile_schedule(Key("BackupSchedule", "prod", "nightly"), namespace.env())
    conditions = namespace.found["BackupSchedule", "nightly"]["status"]["conditions"]
    assert "ends after 30 days, but retention ends after 43:" in str(conditions)


async def test_retention_that_cannot_start_is_reported_and_retried() -> None:
    namespace = Namespace(cluster(), schedule(), backup(0))
    key = Key("BackupSchedule", "prod", "nightly")
    requeue_after = await reconcile_schedule(key, namespace.env(image_for="16"))
    status = namespace.found["BackupSchedule", "nightly"]["status"]
    assert "not 17" in status["retention"]["frozen"]
    assert status["lastSuccess"]
    assert requeue_after is not None
    assert requeue_after <= 60
    await reconcile_schedule(key, namespace.env())
    assert namespace.task().task == "retain"
    assert namespace.found["BackupSchedule", "nightly"]["status"]["retention"] == {"after": "uid-b0"}


@pytest.mark.parametrize(("phase", "pinned"), [("Pending", ("id3aa",)), ("Running", ())])
async def test_pending_retention_job_picks_up_new_pin(phase: str, pinned: tuple[str, ...]) -> None:
    namespace = Namespace(cluster(), schedule(), backup(3), backup(0))
    key = Key("BackupSchedule", "prod", "nightly")
    await reconcile_schedule(key, namespace.env())
    name, waiting = next((name, o) for (kind, name), o in namespace.found.items() if kind == "Job")
    waiting["metadata"]["uid"] = "first"
    metadata = {"name": "pod", "creationTimestamp": "2026-03-10T02:00:00Z"}
    namespace.found["Pod", "pod"] = {"kind": "Pod", "metadata": metadata, "status": {"phase": phase}}
    await reconcile_schedule(key, namespace.env())
    assert namespace.found["Job", name] is waiting, "nothing has changed"
    namespace.found["Backup", "b3"]["metadata"]["labels"]["matriarch.dev/pinned"] = "true"
    await reconcile_schedule(key, namespace.env())
    retain = namespace.task().retain
    assert retain is not None
    assert retain.pinned == pinned
    namespace.found["Job", name]["metadata"]["uid"] = "second"
    spec = {"source": CHOOSING[0], "target": {"cluster": "copy"}}
    namespace.found["Restore", "r"] = make_resource("Restore", "r", spec, creationTimestamp=f"{NOW:%Y-%m-%dT%H:%M:%SZ}")
    await reconcile_schedule(key, namespace.env())
    assert any(kind == "Job" for kind, _ in namespace.found) == (phase == "Running"), "a Restore cancels a pending Job"


@pytest.mark.parametrize(("storage_class", "ttl"), [("fast", 3600), (None, 24 * 3600)])
async def test_drill_volume_expires_early_once_result_is_recorded(storage_class: str | None, ttl: int) -> None:
    volume = DrillVolume(size="5Gi", needed=1, storage_class=storage_class)
    found = schedule(**OFTEN)
    job = drill_job(replace(JOB_TEMPLATE, name="drill", owner=found), DrillJobTemplate(timeout=600, volume=volume))
    found["status"]["drill"] = {"active": {"backup": "b0", "job": "drill", "startedAt": "2026-03-10T02:00:00Z"}}
    namespace = Namespace(cluster(), found, backup(0), job)
    await reconcile_schedule(Key("BackupSchedule", "prod", "nightly"), namespace.env())
    spec = namespace.found["Job", "drill"]["spec"]
    assert spec["ttlSecondsAfterFinished"] == 24 * 3600, "the result must outlast a controller outage"
    # remove the retention Job
    namespace.found = {key: o for key, o in namespace.found.items() if key[0] != "Job" or key[1] == "drill"}
    namespace.end_job(Result(ok=True, task="drill", reason=Reason.COMPLETED, message="Done."))
    await reconcile_schedule(Key("BackupSchedule", "prod", "nightly"), namespace.env())
    assert namespace.found["BackupSchedule", "nightly"]["status"]["lastDrill"]["result"] == "Passed"
    assert spec["ttlSecondsAfterFinished"] == ttl
