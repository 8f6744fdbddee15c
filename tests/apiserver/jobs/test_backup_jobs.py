"""Backups on a real API server: the Job's spec, statuses, rejections, and controller crashes at every write."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import Any

import pytest

from matriarch.common.reasons import Reason
from matriarch.kube.client import Object
from matriarch.kube.errors import Initializing, Invalid, WebhookUnavailable
from matriarch.kube.listing import backups_of
from tests.apiserver.backup_world import (
    IMAGE,
    S3,
    SYSTEM,
    ControllerCrash,
    World,
    backup_result,
    failed_result,
    start_backup,
    status_and_reason,
    task_of,
)


@pytest.mark.core
async def test_manual_backup_runs_a_job_and_completes(world: World) -> None:
    await world.create_store_secret()
    await world.create_cluster()
    backup, job = await start_backup(world)
    status = backup["status"]
    assert status["phase"] == "Running"
    assert status["backupName"].endswith(f"-{status['id']}.sql.gz.enc")
    assert status["folder"] == f"{world.namespace}/orders-{SYSTEM}"
    assert status["store"] == S3
    assert (status["job"], status["attempt"]) == (job["metadata"]["name"], 1)
    assert status_and_reason(backup, "Reconciling") == ("True", "Running")
    await world.complete_job(job, backup_result(status["backupName"]))
    completed = await world.reconcile("Backup", "by-hand")
    assert completed["status"]["phase"] == "Complete"
    assert completed["status"]["observedGeneration"] == 1
    assert status_and_reason(completed, "Ready") == status_and_reason(completed, "Complete") == ("True", "Complete")
    assert status_and_reason(completed, "Reconciling") is status_and_reason(completed, "Failed") is None
    assert {
        k: completed["status"][k] for k in ("sizeBytes", "storedBytes", "tables", "rows", "finishedAt", "instance")
    } == {
        "sizeBytes": 300_000_000,
        "storedBytes": 90_000_000,
        "tables": 8,
        "rows": 214_000,
        "finishedAt": "2026-03-01T02:00:09Z",
        "instance": "orders-2",
    }
    cluster = await world.kube.get("DatabaseCluster", world.namespace, "orders")
    assert cluster is not None
    assert cluster["status"]["backup"]["lastBackup"] == "by-hand"
    assert status_and_reason(cluster, "BackupHealthy") == ("True", "BackedUpByHand")
    assert status_and_reason(cluster, "Available") == ("True", "PrimaryServes"), (
        "another writer's condition was touched"
    )


async def test_job_inherits_cluster_priority_class(world: World) -> None:
    await world.create_store_secret()
    await world.create_cluster(scheduling={"priorityClassName": "databases"})
    _, job = await start_backup(world)
    assert job["spec"]["template"]["spec"]["priorityClassName"] == "databases"


async def test_job_does_not_use_a_foreign_service_account(world: World) -> None:
    await world.create_store_secret()
    await world.create_cluster()
    unlabelled = {"metadata": {"labels": {"matriarch.dev/cluster": None}}}
    await world.kube.patch("ServiceAccount", world.namespace, "orders-backup", unlabelled)
    _, job = await start_backup(world)
    pod = job["spec"]["template"]["spec"]
    assert pod["automountServiceAccountToken"] is False
    assert pod.get("serviceAccountName", "default") == "default"


@pytest.mark.core
async def test_job_pod_is_restricted_has_limits_and_contains_no_secret(world: World) -> None:
    await world.create_store_secret()
    await world.create_cluster()
    backup, job = await start_backup(world)
    spec = job["spec"]
    pod = spec["template"]["spec"]
    container = pod["containers"][0]
    assert container["image"] == IMAGE
    assert container["resources"]["limits"] == {"memory": "256Mi"}
    assert container["securityContext"] == {
        "allowPrivilegeEscalation": False,
        "readOnlyRootFilesystem": True,
        "capabilities": {"drop": ["ALL"]},
    }
    assert pod["securityContext"]["runAsNonRoot"] is True
    assert pod["serviceAccountName"] == "orders-backup"
    assert spec["backoffLimit"] <= 5
    assert spec["activeDeadlineSeconds"] > 0
    assert spec["ttlSecondsAfterFinished"] > 0
    assert spec["podReplacementPolicy"] == "Failed"
    owner = job["metadata"]["ownerReferences"][0]
    assert (owner["kind"], owner["uid"]) == ("Backup", backup["metadata"]["uid"])
    task = task_of(job)
    assert task.task == "backup"
    assert task.backup is not None
    assert task.backup.name == backup["status"]["backupName"]
    assert task.store.s3 is not None
    assert task.store.s3.prefix == f"here/{world.namespace}/orders-{SYSTEM}"
    assert task.server is not None
    assert task.server.hosts == (f"orders-ro.{world.namespace}.svc", f"orders-rw.{world.namespace}.svc")
    assert task.server.prefer == "standby"
    assert {m["mountPath"] for m in container["volumeMounts"]} == {
        "/tmp",
        "/etc/matriarch/tls",
        "/etc/matriarch/key",
        "/etc/matriarch/store",
    }
    selected = await world.kube.list("Job", world.namespace, {"matriarch.dev/cluster": ""})
    assert selected == [], "the Job is labelled as part of the cluster"


@pytest.mark.parametrize(
    ("missing", "reason", "message"),
    [
        (
            "credentials",
            "MissingSecret",
            "Secret s3 does not exist; it must hold the credentials of store offsite",
        ),
        ("entry", "MissingSecretKey", "Secret s3 has no SECRET_ACCESS_KEY"),
        ("matriarch.dev/cluster", "InvalidSecret", "Secret s3 belongs to a cluster"),
        # The label of the generated key.
        ("matriarch.dev/backup-of", "InvalidSecret", "Secret s3 belongs to a cluster"),
        ("key", "MissingSecret", "Secret mine does not exist; it must hold the backup encryption key"),
        ("bad key", "InvalidSecret", "does not contain a valid encryption key"),
        ("cluster", "MissingCluster", "There is no DatabaseCluster orders"),
        ("store", "UnknownStore", "has no store 'nowhere', only offsite"),
        ("any store", "NoStore", "has no backup store"),
        ("instances", "ClusterNotReady", "No instance of orders is ready"),
    ],
)
async def test_missing_prerequisite_is_reported_before_a_job_is_created(
    world: World, missing: str, reason: str, message: str
) -> None:
    own_key = {"backup": {"stores": [S3], "encryption": {"keySecret": {"name": "mine"}}}}
    if missing == "entry":
        await world.create("Secret", "s3", stringData={"ACCESS_KEY_ID": "a"})
    elif missing != "credentials":
        await world.create_store_secret()
    if missing.startswith("matriarch.dev/"):  # its password or key would be sent to whatever address the store has
        labels = {"metadata": {"labels": {missing: "shop"}}}
        await world.kube.patch("Secret", world.namespace, "s3", labels)
    if missing == "bad key":
        await world.create("Secret", "mine", stringData={"key": "too short"})
    if missing != "cluster":
        with_key = own_key if missing in ("key", "bad key") else {}
        await world.create_cluster(stores=[] if missing == "any store" or with_key else [S3], **with_key)
    if missing == "instances":
        await world.mark_available("orders", ready=0)
    spec = {"cluster": "orders", **({"store": "nowhere"} if missing == "store" else {})}
    await world.create("Backup", "by-hand", spec)
    backup = await world.reconcile("Backup", "by-hand")
    ready = next(c for c in backup["status"]["conditions"] if c["type"] == "Ready")
    assert (ready["status"], ready["reason"]) == ("False", reason)
    assert message in ready["message"]
    assert await world.jobs() == []
    assert "backupName" not in backup["status"]


async def test_backup_starts_when_missing_secret_is_created(world: World) -> None:
    await world.create_cluster()
    await world.create("Backup", "by-hand", {"cluster": "orders"})
    assert status_and_reason(await world.reconcile("Backup", "by-hand"), "Ready") == ("False", "MissingSecret")
    await world.create_store_secret()
    backup = await world.reconcile("Backup", "by-hand")
    assert backup["status"]["phase"] == "Running"
    assert len(await world.jobs()) == 1


async def test_job_error_is_reported_in_backup_status(world: World) -> None:
    await world.create_store_secret()
    await world.create_cluster()
    _, job = await start_backup(world)
    await world.fail_job(
        job, failed_result("backup", Reason.BUCKET_MISSING, "Bucket backups does not exist: create it.")
    )
    backup = await world.reconcile("Backup", "by-hand")
    assert backup["status"]["phase"] == "Failed"
    assert backup["status"]["error"] == {
        "reason": "BucketMissing",
        "message": "Bucket backups does not exist: create it.",
    }
    assert status_and_reason(backup, "Failed") == ("True", "BucketMissing")
    assert status_and_reason(backup, "Stalled") == ("True", "BucketMissing")
    cluster = await world.kube.get("DatabaseCluster", world.namespace, "orders")
    assert cluster is not None
    assert status_and_reason(cluster, "BackupHealthy") == ("False", "LastBackupFailed")


async def test_backups_of_a_cluster_run_one_at_a_time_in_creation_order(world: World) -> None:
    await world.create_store_secret()
    await world.create_cluster()
    for name in ("c-first", "b-second", "a-third"):
        await world.create("Backup", name, {"cluster": "orders"})
    first = await world.reconcile("Backup", "a-third")
    assert status_and_reason(first, "Ready") in [("False", "Queued"), ("False", "Running")]
    order = []
    for _ in range(3):
        open_jobs = [j for j in await world.jobs("backup") if not j["status"].get("conditions")]
        assert len(open_jobs) == 1, "two backups of a cluster at once"
        order.append(open_jobs[0]["metadata"]["ownerReferences"][0]["name"])
        owner = await world.kube.get("Backup", world.namespace, order[-1])
        assert owner is not None
        await world.complete_job(open_jobs[0], backup_result(owner["status"]["backupName"]))
        await world.reconcile("Backup", order[-1])
    assert sorted(order) == ["a-third", "b-second", "c-first"]
    created = [
        (await world.kube.get("Backup", world.namespace, n) or {})["metadata"]["creationTimestamp"] for n in order
    ]
    assert created == sorted(created)


async def _list_with_field_selector(world: World) -> list[Object]:
    for _ in range(300):
        try:
            return await world.kube.list("Backup", world.namespace, fields={"spec.cluster": "orders"})
        except Initializing:
            await asyncio.sleep(0.2)
    raise AssertionError("the field selector never became available")


async def test_the_server_selects_the_backups_of_one_cluster(world: World) -> None:
    for name, cluster in (("one", "orders"), ("two", "other"), ("three", "orders")):
        await world.create("Backup", name, {"cluster": cluster})
    found = await backups_of(world.kube, world.namespace, "orders")  # works even before the field selector does
    assert {b["metadata"]["name"] for b in found} == {"one", "three"}
    selected = await _list_with_field_selector(world)
    assert [b["metadata"]["name"] for b in selected] == [b["metadata"]["name"] for b in found]
    with pytest.raises(Invalid):  # the error for an unsupported selector, after which all objects are listed
        await world.kube.list("BackupSchedule", world.namespace, fields={"spec.cluster": "orders"})


async def test_deleted_job_is_recreated_with_the_same_backup_name(world: World) -> None:
    await world.create_store_secret()
    await world.create_cluster()
    backup, job = await start_backup(world)
    await world.kube.delete("Job", world.namespace, job["metadata"]["name"])
    reconciled = await world.reconcile("Backup", "by-hand")
    assert reconciled["status"]["attempt"] == 2
    assert reconciled["status"]["backupName"] == backup["status"]["backupName"]
    recreated = (await world.jobs("backup"))[0]
    assert recreated["metadata"]["name"] != job["metadata"]["name"]
    task = task_of(recreated)
    original_task = task_of(job)
    assert task.backup == original_task.backup


async def test_out_of_memory_error_names_the_job_memory_field(world: World) -> None:
    def limit(job: Object) -> str:
        found: str = job["spec"]["template"]["spec"]["containers"][0]["resources"]["limits"]["memory"]
        return found

    await world.create_store_secret()
    await world.create_cluster()
    _, job = await start_backup(world)
    await world.terminate_pod(job, None, code=137, reason="OOMKilled")
    await world.mark_job_finished(job, failed="BackoffLimitExceeded")
    failed = await world.reconcile("Backup", "by-hand")
    assert status_and_reason(failed, "Failed") == ("True", "OutOfMemory")
    assert "Set a larger spec.backup.jobMemory" in next(
        c["message"] for c in failed["status"]["conditions"] if c["type"] == "Failed"
    )
    more = {"spec": {"backup": {"jobMemory": "2Gi"}}}
    await world.kube.patch("DatabaseCluster", world.namespace, "orders", more)
    _, next_job = await start_backup(world, "next")
    assert (limit(job), limit(next_job)) == ("256Mi", "2Gi")


@pytest.mark.parametrize("crash_before", range(12))
async def test_controller_crash_before_any_write_yields_one_backup(world: World, crash_before: int) -> None:
    await world.create_store_secret()
    await world.create_cluster()
    await world.create("Backup", "by-hand", {"cluster": "orders"})
    world.kube.changes = 0
    world.kube.crash_before = crash_before
    names = set()
    for _ in range(4):
        with suppress(ControllerCrash):
            await world.reconcile("Backup", "by-hand")
        for job in await world.jobs("backup"):
            task = task_of(job).backup
            assert task is not None
            names.add(task.name)
        world.kube.crash_before = None  # the restarted controller does not crash again
        world.restart_controller()
    jobs = await world.jobs("backup")
    assert len(jobs) == 1
    assert len(names) == 1
    backup = await world.kube.get("Backup", world.namespace, "by-hand")
    assert backup is not None
    assert names == {backup["status"]["backupName"]}
    await world.complete_job(jobs[0], backup_result(backup["status"]["backupName"]))
    assert (await world.reconcile("Backup", "by-hand"))["status"]["phase"] == "Complete"
    assert len(await world.jobs("backup")) == 1


async def test_pod_on_a_lost_node_does_not_block_the_job(world: World) -> None:
    await world.create_store_secret()
    await world.create_cluster()
    _, job = await start_backup(world)
    spec = {**job["spec"]["template"]["spec"], "nodeName": "gone"}
    labels = {"batch.kubernetes.io/job-name": job["metadata"]["name"]}
    await world.create("Pod", "lost", spec, metadata={"labels": labels})
    await world.kube.delete("Pod", world.namespace, "lost", grace=60)  # as the eviction from a lost node does
    await world.reconcile("Backup", "by-hand")
    assert await world.kube.get("Pod", world.namespace, "lost") is not None, "its node may still terminate it"
    world.env.clock_offset.seconds += 180
    backup = await world.reconcile("Backup", "by-hand")
    assert await world.kube.get("Pod", world.namespace, "lost") is None
    assert backup["status"]["phase"] == "Running"


async def test_job_rejected_by_quota_is_reported_and_retried(world: World) -> None:
    await world.create_store_secret()
    await world.create_cluster()
    hard = {"hard": {"count/jobs.batch": "0"}}
    quota = {"apiVersion": "v1", "kind": "ResourceQuota", "metadata": {"name": "none"}, "spec": hard}
    world.kubectl.apply(quota, namespace=world.namespace)
    world.kubectl.run(
        *("patch", "resourcequota", "none", "-n", world.namespace, "--subresource=status", "--type=merge"),
        *("-p", '{"status":{"hard":{"count/jobs.batch":"0"},"used":{"count/jobs.batch":"0"}}}'),
    )
    await world.create("Backup", "by-hand", {"cluster": "orders"})
    backup = await world.reconcile("Backup", "by-hand")
    ready = next(c for c in backup["status"]["conditions"] if c["type"] == "Ready")
    assert ready["reason"] == "JobRefused"
    assert "exceeded quota: none" in ready["message"]
    world.kubectl.run("delete", "resourcequota", "none", "-n", world.namespace)
    reconciled = await world.reconcile("Backup", "by-hand")
    assert reconciled["status"]["backupName"] == backup["status"]["backupName"]
    assert len(await world.jobs("backup")) == 1


async def test_job_rejected_by_webhook_is_reported_and_eventually_fails(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Otherwise the Backup would report that it is starting forever, and block later backups."""
    await world.create_store_secret()
    await world.create_cluster()
    create = world.kube.create

    async def refuse(manifest: Object, **more: Any) -> Object:
        if manifest["kind"] == "Job":
            raise WebhookUnavailable("the webhook jobs.example.com does not answer", status=500)
        return await create(manifest, **more)

    monkeypatch.setattr(world.kube, "create", refuse)
    await world.create("Backup", "by-hand", {"cluster": "orders"})
    for _ in range(2):
        backup = await world.reconcile("Backup", "by-hand")
        assert status_and_reason(backup, "Ready") == ("False", "JobRefused")
    world.env.clock_offset.seconds += 2 * 3600
    assert (await world.reconcile("Backup", "by-hand"))["status"]["phase"] == "Failed"
