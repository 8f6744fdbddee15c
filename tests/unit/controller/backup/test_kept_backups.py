"""What keeps a backup, WAL or a drill's volume, and for how long: the reconcilers over a namespace that is a dict."""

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
from tests.unit.support.backups_namespace import NOW, OFTEN, Namespace, backup, cluster, make, schedule
from tests.unit.support.sample_jobs import WISH


@pytest.mark.parametrize(
    ("phase", "checked", "stays"),
    [("Running", True, True), ("Pending", False, True), ("Complete", True, False), ("Failed", True, False)],
)
async def test_a_backup_that_a_restore_reads_stays_with_its_record(phase: str, checked: bool, stays: bool) -> None:
    old = backup(9)
    spec = {"source": {"backup": {"name": "b9"}}, "target": {"cluster": "copy"}}
    status = {"phase": phase} | ({"backupName": old["status"]["backupName"]} if checked else {})
    proven = backup(1)  # the newest that a restore has proven stays anyway
    restores = [make("Restore", "long", spec, status)]
    restores.append(make("Restore", "done", spec, {"phase": "Complete", "backupName": proven["status"]["backupName"]}))
    there = Namespace(cluster(), schedule(history={"successful": 1}), old, backup(5), proven, backup(0), *restores)
    await reconcile_schedule(Key("BackupSchedule", "prod", "nightly"), there.env())
    retain = there.task().retain
    assert retain is not None
    assert retain.pinned == (("id9aa",) if stays else ())
    assert (("Backup", "b9") in there.found) == stays
    assert ("Backup", "b5") not in there.found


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
    """What it reads is known for sure when all of it was read."""
    made = f"{NOW - timedelta(hours=hours):%Y-%m-%dT%H:%M:%SZ}"
    restore = make("Restore", "long", {"source": source, "target": {"cluster": "copy"}}, status, creationTimestamp=made)
    there = Namespace(cluster(), schedule(), backup(10), backup(0), restore)
    key = Key("BackupSchedule", "prod", "nightly")
    again = await reconcile_schedule(key, there.env())
    if pinned is None:
        assert not any(kind == "Job" for kind, _ in there.found)
        said = there.found["BackupSchedule", "nightly"]["status"]["retention"]
        assert "Restore long" in said["frozen"]
        assert again is not None
        assert again <= 60
        del there.found["Restore", "long"]
        await reconcile_schedule(key, there.env())
    retain = there.task().retain
    assert retain is not None
    assert retain.pinned == (pinned or ())


async def test_a_pin_holds_when_the_namespace_came_back_without_its_statuses() -> None:
    """The store is the same, and the record has no id any more: it fails as `Recreated`."""
    back = [backup(days) for days in (9, 8, 7, 6)]
    for record in back:
        record["metadata"]["annotations"] = {"matriarch.dev/begun": f"{record['metadata']['name']}/uid-before"}
        record["status"] = {}
    back[0]["metadata"]["labels"]["matriarch.dev/pinned"] = "true"
    there = Namespace(cluster(), schedule(history={"failed": 1}), *back, backup(0))
    await reconcile_cluster_backups(Key("ClusterBackups", "prod", "orders"), there.env())
    assert there.found["Backup", "b9"]["status"]["error"]["reason"] == "Recreated"
    there.found = {key: found for key, found in there.found.items() if key[0] != "Job"}  # of who tends the store
    await reconcile_schedule(Key("BackupSchedule", "prod", "nightly"), there.env())
    assert [name for kind, name in there.found if kind == "Backup"] == ["b9", "b6", "b0"]
    retain = there.task().retain
    assert retain is not None
    assert retain.pinned == ("b9",)


async def test_wal_waits_for_no_backup_of_the_system_that_a_restore_replaced() -> None:
    def physical(days_ago: int, lsn: str, **status: str) -> Object:
        return backup(days_ago, where="offsite", physical={"startLsn": lsn}, **status)

    there = Namespace(
        cluster("near", "offsite", walArchive={"store": "near"}),
        backup(3),
        physical(2, "0/1000028", systemIdentifier="7000000000000000000"),
        physical(1, "0/9000028"),
    )
    around = await gather("prod", "orders", there.env())
    place = cluster_store_location(around, "near")
    assert place is not None
    assert store_maintenance._elsewhere(around, place) == ("0/9000028",)


@pytest.mark.parametrize("volume", [True, False])
async def test_a_job_that_goes_by_its_node_s_clock_is_told_the_operator_s(volume: bool) -> None:
    where: Object = {"store": {"name": "disk", "local": {"claimName": "disk"}}} if volume else {}
    there = Namespace(cluster(), schedule(), backup(0, **where))
    await reconcile_schedule(Key("BackupSchedule", "prod", "nightly"), there.env())
    retain = there.task().retain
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
async def test_a_lock_that_ends_before_retention_does_is_said(
    retention: Object | None, lock: int | None, kept: int
) -> None:
    of_it = cluster()
    if lock is not None:
        of_it["spec"]["backup"]["stores"][0]["s3"]["objectLock"] = {"mode": "Compliance", "days": lock}
    there = Namespace(of_it, schedule(**({"retention": retention} if retention else {})))
    await reconcile_schedule(Key("BackupSchedule", "prod", "nightly"), there.env())
    conditions = there.found["BackupSchedule", "nightly"]["status"]["conditions"]
    said = "".join(c["message"] for c in conditions if c["type"] == "Advice")
    assert f"ends after {lock} days, but retention ends after {kept}:" in said if kept else said == ""


async def test_a_full_backup_is_needed_for_longer_than_the_increments_on_it() -> None:
    of_it = cluster()
    of_it["spec"]["backup"]["stores"][0]["s3"]["objectLock"] = {"mode": "Compliance", "days": 30}
    there = Namespace(of_it, schedule(method="physical", incremental={"maxIncrements": 13}, retention={"days": 30}))
    await reconcile_schedule(Key("BackupSchedule", "prod", "nightly"), there.env())
    conditions = there.found["BackupSchedule", "nightly"]["status"]["conditions"]
    assert "ends after 30 days, but retention ends after 43:" in str(conditions)


async def test_a_retention_that_cannot_start_is_said_and_tried_again_and_stops_nothing_else() -> None:
    there = Namespace(cluster(), schedule(), backup(0))
    key = Key("BackupSchedule", "prod", "nightly")
    again = await reconcile_schedule(key, there.env(image_for="16"))
    status = there.found["BackupSchedule", "nightly"]["status"]
    assert "not 17" in status["retention"]["frozen"]
    assert status["lastSuccess"]
    assert again is not None
    assert again <= 60
    await reconcile_schedule(key, there.env())
    assert there.task().task == "retain"
    assert there.found["BackupSchedule", "nightly"]["status"]["retention"] == {"after": "uid-b0"}


@pytest.mark.parametrize(("phase", "pinned"), [("Pending", ("id3aa",)), ("Running", ())])
async def test_a_retention_that_waits_learns_of_a_pin(phase: str, pinned: tuple[str, ...]) -> None:
    there = Namespace(cluster(), schedule(), backup(3), backup(0))
    key = Key("BackupSchedule", "prod", "nightly")
    await reconcile_schedule(key, there.env())
    name, waiting = next((name, o) for (kind, name), o in there.found.items() if kind == "Job")
    waiting["metadata"]["uid"] = "first"
    made = {"name": "pod", "creationTimestamp": "2026-03-10T02:00:00Z"}
    there.found["Pod", "pod"] = {"kind": "Pod", "metadata": made, "status": {"phase": phase}}
    await reconcile_schedule(key, there.env())
    assert there.found["Job", name] is waiting, "nothing has changed"
    there.found["Backup", "b3"]["metadata"]["labels"]["matriarch.dev/pinned"] = "true"
    await reconcile_schedule(key, there.env())
    retain = there.task().retain
    assert retain is not None
    assert retain.pinned == pinned
    there.found["Job", name]["metadata"]["uid"] = "second"
    spec = {"source": CHOOSING[0], "target": {"cluster": "copy"}}
    there.found["Restore", "r"] = make("Restore", "r", spec, creationTimestamp=f"{NOW:%Y-%m-%dT%H:%M:%SZ}")
    await reconcile_schedule(key, there.env())
    assert any(kind == "Job" for kind, _ in there.found) == (phase == "Running"), "nor does it begin beside a Restore"


@pytest.mark.parametrize(("storage_class", "stays"), [("fast", 3600), (None, 24 * 3600)])
async def test_a_drill_s_volume_goes_soon_once_its_result_is_known(storage_class: str | None, stays: int) -> None:
    volume = DrillVolume(size="5Gi", needed=1, storage_class=storage_class)
    found = schedule(**OFTEN)
    job = drill_job(replace(WISH, name="drill", owner=found), DrillJobTemplate(timeout=600, volume=volume))
    found["status"]["drill"] = {"active": {"backup": "b0", "job": "drill", "startedAt": "2026-03-10T02:00:00Z"}}
    there = Namespace(cluster(), found, backup(0), job)
    await reconcile_schedule(Key("BackupSchedule", "prod", "nightly"), there.env())
    spec = there.found["Job", "drill"]["spec"]
    assert spec["ttlSecondsAfterFinished"] == 24 * 3600, "a controller that is away must find its result"
    there.found = {key: o for key, o in there.found.items() if key[0] != "Job" or key[1] == "drill"}  # no retention's
    there.end_job(Result(ok=True, task="drill", reason=Reason.COMPLETED, message="Done."))
    await reconcile_schedule(Key("BackupSchedule", "prod", "nightly"), there.env())
    assert there.found["BackupSchedule", "nightly"]["status"]["lastDrill"]["result"] == "Passed"
    assert spec["ttlSecondsAfterFinished"] == stays
