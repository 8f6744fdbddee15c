"""Restores on a real API server: the steps, the refusals, and data that is replaced at most once."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import replace
from datetime import UTC, datetime

import pytest

from matriarch.common.reasons import Reason
from matriarch.jobs.result import DatabaseResult
from matriarch.kube.client import Object
from tests.apiserver.backup_world import (
    KEY_TEXT,
    S3,
    SYSTEM,
    ControllerCrash,
    World,
    backup_result,
    failed_result,
    status_and_reason,
    task_of,
)
from tests.apiserver.jobs.restores import (
    FILE,
    complete_search_job,
    complete_verify_job,
    create_cluster_with_backup,
    restore_result,
    step_states,
)


@pytest.mark.core
async def test_restore_into_a_new_cluster_step_by_step(world: World) -> None:
    await create_cluster_with_backup(world)
    overrides = {"instances": 1, "parameters": {"work_mem": "8MB"}}
    target = {"cluster": "again", "overrides": overrides, "postgresTablesInto": "reports"}
    await world.create("Restore", "back", {"source": {"backup": {"name": "good"}}, "target": target})
    restore = await world.reconcile("Restore", "back")
    assert step_states(restore) == {
        "check": "done",
        "verify": "running",
        "create-cluster": "pending",
        "wait-ready": "pending",
        "restore": "pending",
        "open-door": "pending",
    }
    assert await world.kube.get("DatabaseCluster", world.namespace, "again") is None, "created before verification"
    await complete_verify_job(world, "back")
    created = await world.kube.get("DatabaseCluster", world.namespace, "again")
    assert created is not None
    assert created["spec"] == {
        "version": "17",
        "instances": 1,
        "storage": {"size": "1Gi"},
        "backup": {"stores": [S3], "encryption": {"keySecret": {"name": "orders-backup-key", "key": "key"}}},
        "bootstrap": {"database": "shop", "owner": "keeper"},
        "parameters": {"work_mem": "8MB"},
    }
    assert await world.jobs("restore") == []
    await world.mark_available("again", ready=1)
    await world.create_ca_secret("again")
    restore = await world.reconcile("Restore", "back")
    (job,) = await world.jobs("restore")
    assert job["spec"]["suspend"] is False
    assert "ttlSecondsAfterFinished" not in job["spec"]
    task = task_of(job)
    assert task.restore is not None
    assert (task.restore.mode, task.restore.renamed) == ("new", {"postgres": "reports"})
    assert task.restore.restore_id == restore["metadata"]["uid"]
    assert task.restore.manifest_sha256 == restore["status"]["checked"]["manifestSha256"]
    assert task.cluster.name == "orders"
    assert task.server is not None
    assert (task.server.hosts, task.server.user) == ((f"again-rw.{world.namespace}.svc",), "postgres")
    assert await world.kube.get("Secret", world.namespace, "again-restore-tls") is not None
    await world.reconcile_backups("again")
    target = await world.kube.get("DatabaseCluster", world.namespace, "again")
    assert target is not None
    assert status_and_reason(target, "Restoring") == ("True", "RestoreInProgress")
    await world.complete_job(job, restore_result(restore["status"]["backupName"]))
    completed = await world.reconcile("Restore", "back")
    assert status_and_reason(completed, "Complete") == ("True", "Complete")
    assert completed["status"]["verification"] == {"tables": 8, "rows": 214_000, "differing": [], "amcheck": "ok"}
    requested_at = datetime.fromisoformat(completed["metadata"]["creationTimestamp"])
    assert completed["status"]["rpoSeconds"] == (requested_at - datetime(2026, 3, 1, 2, tzinfo=UTC)).total_seconds()
    assert 0 <= completed["status"]["rtoSeconds"] < 240
    assert set(step_states(completed).values()) == {"done"}
    assert all(step["startedAt"] <= step["finishedAt"] for step in completed["status"]["steps"])
    assert await world.kube.get("Secret", world.namespace, "again-restore-tls") is None, "the superuser's key remains"
    target = await world.kube.get("DatabaseCluster", world.namespace, "again")
    assert target is not None
    assert status_and_reason(target, "Restoring") is None
    await world.reconcile("Restore", "back")
    assert len(await world.jobs("restore")) == 1


async def test_restore_from_a_store_without_the_source_cluster(world: World) -> None:
    await world.create_store_secret()
    await world.create("Secret", "old-key", stringData={"key": KEY_TEXT})
    store = {"s3": S3["s3"], "cluster": f"prod/orders-{SYSTEM}", "keySecret": {"name": "old-key"}}
    await world.create("Restore", "back", {"source": {"store": store}, "target": {"cluster": "again"}})
    await complete_search_job(world, "back", "logical")
    (job,) = await world.jobs("verify")
    task = task_of(job)
    assert task.store.s3 is not None
    assert task.store.s3.prefix == f"here/prod/orders-{SYSTEM}"
    assert (task.cluster.namespace, task.cluster.name, task.cluster.system_identifier) == ("prod", "orders", SYSTEM)
    restore = await complete_verify_job(world, "back")
    assert restore["status"]["backupName"] == FILE
    created = await world.kube.get("DatabaseCluster", world.namespace, "again")
    assert created is not None
    assert created["spec"] == {
        "version": "17",
        "instances": 1,
        "storage": {"size": "2Gi"},
        "bootstrap": {"database": "shop", "owner": "keeper"},
    }


async def test_verify_job_uses_the_image_and_memory_of_the_new_cluster(world: World) -> None:
    """Without the pull secrets, its Pod would wait forever for an image from a private registry."""

    def pod_settings(job: Object) -> tuple[str, list[Object], str]:
        pod = job["spec"]["template"]["spec"]
        (container,) = pod["containers"]
        return container["image"], pod["imagePullSecrets"], container["resources"]["limits"]["memory"]

    await world.create_store_secret()
    settings = {"stores": [S3], "jobMemory": "2Gi"}
    await world.create_cluster(
        image="registry.here/postgres:17", imagePullSecrets=[{"name": "registry"}], backup=settings
    )
    await world.create_ca_secret("orders")
    await world.create("Backup", "good", {"cluster": "orders"})
    backup = await world.reconcile("Backup", "good")
    (job,) = await world.jobs("backup")
    await world.complete_job(job, backup_result(backup["status"]["backupName"]))
    await world.reconcile("Backup", "good")
    await world.create("Restore", "back", {"source": {"backup": {"name": "good"}}, "target": {"cluster": "again"}})
    await world.reconcile("Restore", "back")
    (job,) = await world.jobs("verify")
    assert pod_settings(job) == ("registry.here/postgres:17", [{"name": "registry"}], "2Gi")

    await world.create("Secret", "old-key", stringData={"key": KEY_TEXT})
    store = {"s3": S3["s3"], "cluster": f"prod/orders-{SYSTEM}", "keySecret": {"name": "old-key"}}
    overrides = {"image": "there/postgres:17", "imagePullSecrets": [{"name": "new"}]}
    target = {"cluster": "other", "overrides": {**overrides, "backup": {"stores": [], "jobMemory": "3Gi"}}}
    await world.create("Restore", "lost", {"source": {"store": store}, "target": target})
    await complete_search_job(world, "lost", "logical")
    jobs = [j for j in await world.jobs("verify") if j["metadata"]["name"] != job["metadata"]["name"]]
    assert [pod_settings(j) for j in jobs] == [("there/postgres:17", [{"name": "new"}], "3Gi")]


async def test_new_cluster_gets_the_stall_timeout_of_the_overrides(world: World) -> None:
    await create_cluster_with_backup(world)
    target = {"cluster": "again", "overrides": {"backup": {"stores": [S3], "stallTimeoutSeconds": 600}}}
    await world.create("Restore", "back", {"source": {"backup": {"name": "good"}}, "target": target})
    await complete_verify_job(world, "back")
    cluster = await world.kube.get("DatabaseCluster", world.namespace, "again")
    assert cluster["spec"]["backup"]["stallTimeoutSeconds"] == 600


async def test_a_store_without_keys_needs_no_secret(world: World) -> None:
    """The Pods of both the backup Job and the restore Job authenticate with a cloud IAM role."""
    bucket = {key: value for key, value in S3["s3"].items() if key != "credentials"}
    role = {"eks.amazonaws.com/role-arn": "arn:aws:iam::1:role/backups"}
    await world.create_cluster(stores=[{"name": "offsite", "s3": bucket}], serviceAccountAnnotations=role)
    await world.create_ca_secret("orders")
    await world.create("Backup", "good", {"cluster": "orders"})
    backup = await world.reconcile("Backup", "good")
    (job,) = await world.jobs("backup")
    pod = job["spec"]["template"]["spec"]
    assert "store" not in {volume["name"] for volume in pod["volumes"]}
    assert pod["serviceAccountName"] == "orders-backup"
    await world.complete_job(job, backup_result(backup["status"]["backupName"]))
    await world.reconcile("Backup", "good")
    await world.create("Restore", "back", {"source": {"backup": {"name": "good"}}, "target": {"cluster": "again"}})
    await complete_verify_job(world, "back")
    created = await world.kube.get("DatabaseCluster", world.namespace, "again")
    assert created is not None
    assert created["spec"]["serviceAccountAnnotations"] == role


async def test_database_name_that_the_spec_forbids_is_omitted_and_reported(world: World) -> None:
    """PostgreSQL accepts any name. The cluster is still created, and the verify step reports the omission."""
    await world.create_store_secret()
    store = {"s3": S3["s3"], "cluster": f"prod/orders-{SYSTEM}", "keySecret": {"name": "old-key"}}
    await world.create("Secret", "old-key", stringData={"key": KEY_TEXT})
    await world.create("Restore", "back", {"source": {"store": store}, "target": {"cluster": "again"}})
    await complete_search_job(world, "back", "logical")
    (job,) = await world.jobs("verify")
    checked = backup_result(FILE, task="verify")
    assert checked.backup is not None
    databases = (DatabaseResult(name="orders 2024", owner="keeper", size=300_000_000),)
    await world.complete_job(job, replace(checked, backup=replace(checked.backup, databases=databases)))
    restore = await world.reconcile("Restore", "back")
    message = next(s["message"] for s in restore["status"]["steps"] if s["name"] == "verify")
    assert "does not allow the database 'orders 2024'" in message
    created = await world.kube.get("DatabaseCluster", world.namespace, "again")
    assert created is not None
    assert created["spec"]["bootstrap"] == {"owner": "keeper"}


@pytest.mark.parametrize(
    ("case", "reason", "message"),
    [
        ("target exists", "TargetExists", "already exists"),
        ("volumes left", "TargetHasData", "PersistentVolumeClaim again-1 remains"),
        ("failed source", "BackupFailed", "cannot be restored"),
        ("no store for safety", "NoStore", "only after a safety backup"),
    ],
)
async def test_rejected_restore_changes_nothing(world: World, case: str, reason: str, message: str) -> None:
    await create_cluster_with_backup(world)
    target = "again"
    in_place = {}
    backup = "good"
    if case == "target exists":
        target = "orders"
    elif case == "volumes left":
        await world.create(
            "PersistentVolumeClaim",
            "again-1",
            {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}},
            metadata={"labels": {"matriarch.dev/cluster": "again"}},
        )
    elif case == "failed source":
        await world.create("Backup", "bad", {"cluster": "orders", "store": "nowhere"})
        await world.reconcile("Backup", "bad")
        backup = "bad"
    elif case == "no store for safety":
        target = "plain"
        in_place = {"inPlace": {"confirm": "plain"}}
        await world.create_cluster("plain", stores=[])
    before = len(await world.jobs())
    spec = {"source": {"backup": {"name": backup}}, "target": {"cluster": target}, **in_place}
    await world.create("Restore", "back", spec)
    restore = await world.reconcile("Restore", "back")
    assert restore["status"]["phase"] == "Failed"
    assert restore["status"]["error"]["reason"] == reason
    assert message in restore["status"]["error"]["message"]
    assert status_and_reason(restore, "Failed") == status_and_reason(restore, "Stalled") == ("True", reason)
    assert len(await world.jobs()) == before
    assert await world.kube.get("DatabaseCluster", world.namespace, "again") is None


async def test_wrong_key_is_detected_before_the_cluster_is_created(world: World) -> None:
    await create_cluster_with_backup(world)
    await world.create("Restore", "back", {"source": {"backup": {"name": "good"}}, "target": {"cluster": "again"}})
    await world.reconcile("Restore", "back")
    (job,) = await world.jobs("verify")
    await world.fail_job(
        job, failed_result("verify", Reason.WRONG_KEY, "It is encrypted with key ab, key cd was given.")
    )
    restore = await world.reconcile("Restore", "back")
    assert status_and_reason(restore, "Failed") == ("True", "WrongKey")
    assert restore["status"]["error"]["message"].endswith("Nothing was changed.")
    assert await world.kube.get("DatabaseCluster", world.namespace, "again") is None


async def test_first_of_two_restores_into_the_same_cluster_wins(world: World) -> None:
    await create_cluster_with_backup(world)
    spec = {"source": {"backup": {"name": "good"}}, "target": {"cluster": "again"}}
    await world.create("Restore", "a", spec)
    await world.reconcile("Restore", "a")
    await world.create("Restore", "b", spec)
    second = await world.reconcile("Restore", "b")
    assert status_and_reason(second, "Failed") == ("True", "AnotherRestore")
    assert (await world.reconcile("Restore", "a"))["status"]["phase"] == "Running"


async def test_restore_with_a_mistyped_source_yields_to_a_corrected_one(world: World) -> None:
    await create_cluster_with_backup(world)
    target = {"target": {"cluster": "again"}}
    await world.create("Restore", "a", {"source": {"backup": {"name": "godo"}}, **target})
    assert status_and_reason(await world.reconcile("Restore", "a"), "Ready") == ("False", "MissingBackup")
    await world.create("Restore", "b", {"source": {"backup": {"name": "good"}}, **target})
    assert status_and_reason(await world.reconcile("Restore", "b"), "Ready") == ("False", "AnotherRestore")
    assert status_and_reason(await world.reconcile("Restore", "a"), "Failed") == ("True", "AnotherRestore")
    assert (await world.reconcile("Restore", "b"))["status"]["phase"] == "Running"


async def test_a_restore_job_that_vanished_is_never_repeated(world: World) -> None:
    await create_cluster_with_backup(world)
    await world.create("Restore", "back", {"source": {"backup": {"name": "good"}}, "target": {"cluster": "again"}})
    await complete_verify_job(world, "back")
    await world.mark_available("again")
    await world.create_ca_secret("again")
    await world.reconcile("Restore", "back")
    (job,) = await world.jobs("restore")
    await world.kube.delete("Job", world.namespace, job["metadata"]["name"])
    restore = await world.reconcile("Restore", "back")
    assert status_and_reason(restore, "Failed") == ("True", "JobVanished")
    assert await world.jobs("restore") == []
    await world.reconcile("Restore", "back")
    assert await world.jobs("restore") == []


@pytest.mark.parametrize("crash_before", range(24))
async def test_controller_crash_before_any_write_restores_once(world: World, crash_before: int) -> None:
    """Each case crashes the controller at a different write. A Job counts as started once it is unsuspended."""
    await create_cluster_with_backup(world)
    await world.create("Restore", "back", {"source": {"backup": {"name": "good"}}, "target": {"cluster": "again"}})
    world.kube.changes = 0
    world.kube.crash_before = crash_before
    started_jobs: set[str] = set()
    for _ in range(16):
        with suppress(ControllerCrash):
            await world.reconcile("Restore", "back")
        if world.kube.crash_before is not None and world.kube.changes >= world.kube.crash_before:
            world.kube.crash_before = None
            world.restart_controller()
        # The test's own writes must not crash.
        saved_crash_point = world.kube.crash_before
        world.kube.crash_before = None
        for purpose in ("verify", "restore"):
            for job in await world.jobs(purpose):
                if not job["spec"]["suspend"] and not job.get("status", {}).get("conditions"):
                    task = task_of(job)
                    if purpose == "verify":
                        result = backup_result(task.verify.backup, task="verify")
                    else:
                        started_jobs.add(job["metadata"]["uid"])
                        result = restore_result(task.restore.backup)
                    await world.complete_job(job, result)
        if await world.kube.get("DatabaseCluster", world.namespace, "again") is not None:
            await world.mark_available("again")
            if await world.kube.get("Secret", world.namespace, "again-ca") is None:
                await world.create_ca_secret("again")
        world.kube.crash_before = saved_crash_point
    restore = await world.kube.get("Restore", world.namespace, "back")
    assert restore is not None
    assert restore["status"]["phase"] == "Complete"
    assert len(started_jobs) == 1
    assert await world.kube.get("Secret", world.namespace, "again-restore-tls") is None
