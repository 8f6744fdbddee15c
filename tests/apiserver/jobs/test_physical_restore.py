"""Restores of physical backups on a real API server: the steps, the refusals, and which backup is taken."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import replace

import pytest

from matriarch.common.reasons import Reason
from matriarch.decide.ha.lease import RestoreHold
from matriarch.jobs.spec import RecoveryTarget
from matriarch.kube.client import Object
from matriarch.resources import names
from tests.apiserver.backup_world import (
    IMAGE,
    S3,
    SHA,
    ControllerCrash,
    World,
    failed_result,
    status_and_reason,
    task_of,
)
from tests.apiserver.recovery_world import (
    NEW_SYSTEM,
    backup_file,
    create_physical_backup,
    create_restore_hold,
    create_source_cluster,
    lease_of,
    mark_recovered_cluster_available,
    recover_result,
    restore_spec,
    verify_result,
)


@pytest.mark.core
async def test_point_in_time_recovery_step_by_step(world: World) -> None:
    await create_source_cluster(world)
    await create_physical_backup(world, "good", hour=2)
    spec = restore_spec({"backup": {"name": "good"}}, recoveryTarget={"time": "2026-03-01T03:30:00.5Z"})
    spec["target"]["overrides"] = {"instances": 1}
    created = await world.create("Restore", "back", spec)
    uid = created["metadata"]["uid"]
    restore = await world.reconcile("Restore", "back")
    steps = ["check", "verify", "create-cluster", "prepare-volume", "restore", "start"]
    assert [s["name"] for s in restore["status"]["steps"]] == steps
    (job,) = await world.jobs("verify")
    task = task_of(job).verify
    assert task is not None
    assert (task.backup, task.method, task.manifest_sha256) == (backup_file(hour=2), "physical", SHA)
    assert task.moment == RecoveryTarget(kind="time", value="2026-03-01T03:30:00.5Z")
    assert job["spec"]["template"]["spec"]["containers"][0]["command"][-1] == "matriarch.backup.job"
    assert await world.kube.get("DatabaseCluster", world.namespace, "again") is None, "created before verification"

    await world.complete_job(job, verify_result(backup_file(hour=2)))
    restore = await world.reconcile("Restore", "back")
    cluster = await world.kube.get("DatabaseCluster", world.namespace, "again")
    assert cluster is not None
    assert cluster["metadata"]["annotations"][names.FILLED_BY] == f"back/{uid}"
    assert "primary" not in cluster["spec"]
    assert status_and_reason(restore, "Ready") == ("False", "WaitingForVolume")
    assert await world.jobs("restore") == []

    await create_restore_hold(world, "again", uid)
    await world.reconcile("Restore", "back")
    (job,) = await world.jobs("restore")
    pod = job["spec"]["template"]["spec"]
    assert {"name": "data", "persistentVolumeClaim": {"claimName": "again-1"}} in pod["volumes"]
    assert pod["containers"][0]["image"] == IMAGE
    assert pod["containers"][0]["resources"]["limits"] == {"memory": "1Gi"}
    assert job["spec"]["suspend"] is False
    recover = task_of(job).recover
    assert recover is not None
    assert (recover.backup, recover.restore_id, recover.moment.kind) == (backup_file(hour=2), uid, "time")
    assert (await lease_of(world, "again")).held, "an instance could start on an empty volume"

    await world.complete_job(job, recover_result(backup_file(hour=2), "Subscriptions were disabled: shop.s."))
    restore = await world.reconcile("Restore", "back")
    state = await lease_of(world, "again")
    assert state.filling == RestoreHold(uid, done=True)
    lease = await world.kube.get("Lease", world.namespace, "again")
    assert lease is not None
    assert lease["metadata"]["annotations"][names.DELETION_POLICY] == "Retain"
    assert status_and_reason(restore, "Ready") == ("False", "WaitingForCluster")
    await mark_recovered_cluster_available(world, "again")
    completed = await world.reconcile("Restore", "back")
    assert status_and_reason(completed, "Complete") == ("True", "Complete")
    status = completed["status"]
    (message,) = (c["message"] for c in status["conditions"] if c["type"] == "Complete")
    assert "Subscriptions were disabled: shop.s." in message
    assert status["recovered"]["lastCommit"] in message
    assert status_and_reason(completed, "WritesNotRestored") is None
    assert status["recovered"] == {
        "lsn": "0/5000148",
        "timeline": 3,
        "lastCommit": "2026-03-01T04:00:00.000Z",
        "archivedUntil": "2026-03-01T04:01:00.000Z",
        "systemIdentifier": NEW_SYSTEM,
        "sizeBytes": 30_000_000,
        "walBytes": 48_000_000,
    }
    assert status["rpoSeconds"] == 0
    assert 0 <= status["rtoSeconds"] < 240
    assert {s["state"] for s in status["steps"]} == {"done"}


OTHER_STORE: Object = {"name": "other", "s3": {**S3["s3"], "bucket": "others"}}


@pytest.mark.parametrize(
    ("backup", "spec", "reason"),
    [
        pytest.param({}, {"recoveryTarget": {"time": "2026-06-31T00:00:00Z"}}, "InvalidTarget", id="no such day"),
        pytest.param({"physical": {"pages": "suspect"}}, {}, "Suspect", id="bad pages"),
        pytest.param(
            {"store": OTHER_STORE},
            {"recoveryTarget": {"to": "latest"}},
            "ArchiveElsewhere",
            id="backup and archive in two stores",
        ),
        pytest.param({}, {"target": {"cluster": "orders"}}, "TargetExists", id="target exists"),
    ],
)
async def test_invalid_restore_is_rejected_before_anything_is_created(
    world: World, backup: Object, spec: Object, reason: str
) -> None:
    await create_source_cluster(world, backup={"stores": [S3], "walArchive": {"store": S3["name"]}})
    await create_physical_backup(world, "good", hour=2, **backup)
    await world.create("Restore", "back", {**restore_spec({"backup": {"name": "good"}}), **spec})
    restore = await world.reconcile("Restore", "back")
    assert status_and_reason(restore, "Failed") == ("True", reason)
    assert [await world.jobs(purpose) for purpose in ("verify", "restore")] == [[], []]
    assert await world.kube.get("DatabaseCluster", world.namespace, "again") is None


async def test_restore_from_a_schedule_rejects_a_nonexistent_date(world: World) -> None:
    await create_source_cluster(world)
    await create_physical_backup(world, "nightly-2", hour=2, schedule="nightly")
    invalid = restore_spec({"schedule": {"name": "nightly"}}, recoveryTarget={"time": "2026-06-31T00:00:00Z"})
    await world.create("Restore", "back", invalid)
    restore = await world.reconcile("Restore", "back")
    assert status_and_reason(restore, "Failed") == ("True", "InvalidTarget")


async def test_logical_backup_rejects_a_recovery_target(world: World) -> None:
    await create_source_cluster(world)
    await create_physical_backup(world, "good", hour=2)
    await world.create("Backup", "dump", {"cluster": "orders"})
    obj = {"kind": "Backup", "metadata": {"name": "dump", "namespace": world.namespace}}
    status = {"phase": "Complete", "backupName": backup_file(hour=3), "store": S3, "finishedAt": "2026-03-01T03:10:00Z"}
    await world.kube.apply_status({**obj, "status": status}, manager="matriarch-controller")
    await world.create("Restore", "back", restore_spec({"backup": {"name": "dump"}}, recoveryTarget={"to": "latest"}))
    assert status_and_reason(await world.reconcile("Restore", "back"), "Failed") == ("True", "LogicalBackup")


async def test_failed_verification_creates_no_cluster(world: World) -> None:
    await create_source_cluster(world)
    await create_physical_backup(world, "good", hour=2)
    await world.create("Restore", "back", restore_spec({"backup": {"name": "good"}}, recoveryTarget={"lsn": "FF/0"}))
    await world.reconcile("Restore", "back")
    (job,) = await world.jobs("verify")
    await world.fail_job(job, failed_result("verify", Reason.TARGET_TOO_LATE, "FF/0 is after the newest archived WAL."))
    restore = await world.reconcile("Restore", "back")
    assert status_and_reason(restore, "Failed") == ("True", "TargetTooLate")
    assert "Nothing was changed" in restore["status"]["error"]["message"]
    assert await world.kube.get("DatabaseCluster", world.namespace, "again") is None


@pytest.mark.parametrize(
    ("target", "chosen"),
    [
        ({"to": "latest"}, 4),
        (None, 6),  # the cluster's latest data
        ({"time": "2026-03-01T04:10:00Z"}, 3),
        ({"time": "2026-03-01T04:10:01Z"}, 4),
        ({"lsn": "0/3000149"}, 3),
    ],
)
async def test_restore_from_a_schedule_selects_the_newest_good_backup_before_the_target(
    world: World, target: Object | None, chosen: int
) -> None:
    await create_source_cluster(world)
    for hour in (2, 3, 4):
        await create_physical_backup(world, f"nightly-{hour}", hour, schedule="nightly")
    await create_physical_backup(world, "nightly-5", hour=5, schedule="nightly", physical={"pages": "suspect"})
    await create_physical_backup(world, "by-hand", hour=6)
    more = {"recoveryTarget": target} if target else {}
    await world.create("Restore", "back", restore_spec({"schedule": {"name": "nightly"}}, **more))
    await world.reconcile("Restore", "back")
    (job,) = await world.jobs("verify")
    task = task_of(job).verify
    assert task is not None
    assert task.backup == backup_file(chosen)
    await world.complete_job(job, verify_result(backup_file(chosen)))
    await create_physical_backup(world, "nightly-7", hour=7, schedule="nightly")  # meanwhile
    restore = await world.reconcile("Restore", "back")
    await create_restore_hold(world, "again", restore["metadata"]["uid"])
    await world.reconcile("Restore", "back")
    (job,) = await world.jobs("restore")
    recover = task_of(job).recover
    assert recover is not None
    assert recover.backup == backup_file(chosen)


@pytest.mark.parametrize(
    ("target", "chosen"),
    [
        ({"xid": "800"}, 2),
        ({"name": "before release"}, 6),
        ({"time": "2026-03-01T02:10:00Z"}, 1),
        ({"lsn": "0/2000147"}, 1),
    ],
)
async def test_job_selects_the_backup_if_only_the_store_can_locate_the_target(
    world: World, target: Object, chosen: int
) -> None:
    """The Job may select any backup in the schedule's store, including one whose Backup object was deleted."""
    await create_source_cluster(world)
    for hour in (2, 3):
        await create_physical_backup(world, f"nightly-{hour}", hour, schedule="nightly")
    await world.create("Restore", "back", restore_spec({"schedule": {"name": "nightly"}}, recoveryTarget=target))
    await world.reconcile("Restore", "back")
    (job,) = await world.jobs("verify")
    task = task_of(job).verify
    assert task is not None
    assert (task.backup, task.manifest_sha256) == ("latest", None)
    await world.complete_job(job, replace(verify_result(backup_file(chosen)), warnings=("It was taken.",)))
    await create_physical_backup(world, "nightly-7", hour=7, schedule="nightly")  # meanwhile
    restore = await world.reconcile("Restore", "back")
    await create_restore_hold(world, "again", restore["metadata"]["uid"])
    restore = await world.reconcile("Restore", "back")
    assert restore["status"]["backupName"] == backup_file(chosen)
    assert {s["name"]: s.get("message") for s in restore["status"]["steps"]}["verify"] == "It was taken."
    (job,) = await world.jobs("restore")
    recover = task_of(job).recover
    assert recover is not None
    assert (recover.backup, recover.manifest_sha256) == (backup_file(chosen), SHA)


@pytest.mark.parametrize(("target", "reason"), [(None, None), ({"to": "latest"}, "LogicalBackup")])
async def test_restore_from_a_logical_schedule_uses_the_newest_backup_and_rejects_a_target(
    world: World, target: Object | None, reason: str | None
) -> None:
    await create_source_cluster(world)
    for name in ("nightly-2", "nightly-3"):
        await create_physical_backup(world, name, int(name[-1]), schedule="nightly", method="logical")
    more = {"recoveryTarget": target} if target else {}
    await world.create("Restore", "back", restore_spec({"schedule": {"name": "nightly"}}, **more))
    restore = await world.reconcile("Restore", "back")
    if reason is not None:
        assert status_and_reason(restore, "Failed") == ("True", reason)
        return
    (job,) = await world.jobs("verify")
    task = task_of(job).verify
    assert task is not None
    assert (task.method, task.backup) == ("logical", backup_file(hour=3))
    await create_physical_backup(world, "nightly-4", hour=4, schedule="nightly")  # the schedule was changed meanwhile
    await world.reconcile("Restore", "back")
    await world.complete_job(job, verify_result(backup_file(hour=3)))
    restore = await world.reconcile("Restore", "back")
    assert [step["name"] for step in restore["status"]["steps"]][2:4] == ["create-cluster", "wait-ready"]
    assert restore["status"]["backupName"] == backup_file(hour=3)


async def test_deleting_the_target_cluster_deletes_the_restore_job(world: World) -> None:
    await create_source_cluster(world)
    await create_physical_backup(world, "good", hour=2)
    await world.create("Restore", "back", restore_spec({"backup": {"name": "good"}}))
    await world.reconcile("Restore", "back")
    (job,) = await world.jobs("verify")
    await world.complete_job(job, verify_result(backup_file(hour=2)))
    restore = await world.reconcile("Restore", "back")
    await create_restore_hold(world, "again", restore["metadata"]["uid"])
    await world.reconcile("Restore", "back")
    assert len(await world.jobs("restore")) == 1
    await world.kube.delete("DatabaseCluster", world.namespace, "again")
    assert status_and_reason(await world.reconcile("Restore", "back"), "Failed") == ("True", "TargetDeleted")
    remaining_jobs = [j for j in await world.jobs("restore") if "deletionTimestamp" not in j["metadata"]]
    assert remaining_jobs == [], "the Job is still restoring a volume of the deleted cluster"


@pytest.mark.parametrize("crash_before", range(24))
async def test_restore_completes_after_a_controller_crash_before_any_write(world: World, crash_before: int) -> None:
    await create_source_cluster(world)
    await create_physical_backup(world, "good", hour=2)
    created = await world.create(
        "Restore", "back", restore_spec({"backup": {"name": "good"}}, recoveryTarget={"to": "latest"})
    )
    world.kube.changes = 0
    world.kube.crash_before = crash_before
    finished: set[str] = set()
    for _ in range(20):
        with suppress(ControllerCrash):
            await world.reconcile("Restore", "back")
        if world.kube.crash_before is not None and world.kube.changes >= world.kube.crash_before:
            world.kube.crash_before = None
            world.restart_controller()
        saved_crash_point = world.kube.crash_before
        world.kube.crash_before = None
        for purpose, result in (("verify", verify_result), ("restore", recover_result)):
            for job in await world.jobs(purpose):
                if not job.get("status", {}).get("conditions"):
                    await world.complete_job(job, result(backup_file(hour=2)))
                    finished.add(purpose)
        if await world.kube.get("DatabaseCluster", world.namespace, "again") is not None:
            if await world.kube.get("Lease", world.namespace, "again") is None:
                await create_restore_hold(world, "again", created["metadata"]["uid"])
            elif not (await lease_of(world, "again")).held:
                assert "restore" in finished, "the cluster was released before its data was restored"
                await mark_recovered_cluster_available(world, "again")
        world.kube.crash_before = saved_crash_point
    restore = await world.kube.get("Restore", world.namespace, "back")
    assert restore is not None
    assert restore["status"]["phase"] == "Complete"
    assert restore["status"]["recovered"]["systemIdentifier"] == NEW_SYSTEM
