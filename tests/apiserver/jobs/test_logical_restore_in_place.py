"""In-place restores of logical backups, on a real API server.

The application is stopped and client connections are refused. Both are reverted however the Restore ends.
"""

from __future__ import annotations

import json
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest

from matriarch.common.reasons import Reason
from matriarch.controller.cache import reconcile_cache
from matriarch.controller.queue import Key
from matriarch.controller.restore import application
from matriarch.decide.backup.record import SCHEDULE_LABEL
from matriarch.jobs.result import Result
from matriarch.kube.client import Object
from matriarch.kube.errors import Forbidden
from matriarch.resources.jobs.job import labels
from tests.apiserver.backup_world import S3, World, backup_result, failed_result, status_and_reason, task_of
from tests.apiserver.jobs.in_place_restores import (
    advance_to_closed_gate,
    closed_by,
    request_restore,
    set_up_application,
    settle_workload,
    workload_replicas,
)
from tests.apiserver.jobs.restores import complete_verify_job, restore_result, step_states

SECURE: Object = {
    "allowPrivilegeEscalation": False,
    "capabilities": {"drop": ["ALL"]},
    "runAsNonRoot": True,
    "seccompProfile": {"type": "RuntimeDefault"},
}
POD: Object = {"containers": [{"name": "c", "image": "i", "securityContext": SECURE}]}
FIRST_STEPS = ["check", "verify", "stop-application"]


@pytest.mark.core
async def test_in_place_restore_step_by_step(world: World) -> None:
    orders = await set_up_application(world)
    await request_restore(world)
    assert await workload_replicas(world) == {"web": 3, "queue": 2, "idle": 0, "other": 5}
    restore = await complete_verify_job(world, "back")
    assert [s for s, state in step_states(restore).items() if state != "pending"] == FIRST_STEPS
    assert await workload_replicas(world) == {"web": 0, "queue": 0, "idle": 0, "other": 5}
    await settle_workload(world, "Deployment", "web")
    restore = await world.reconcile("Restore", "back")
    assert restore["status"]["step"] == "stop-application"
    assert "StatefulSet queue" in restore["status"]["steps"][2]["message"]
    await orders.reconcile()
    assert await closed_by(world) == "", "clients are refused while the application is still shutting down"
    await settle_workload(world, "StatefulSet", "queue")
    restore = await world.reconcile("Restore", "back")
    assert restore["status"]["step"] == "close-door"
    assert [b["metadata"]["name"] for b in await world.kube.list("Backup", world.namespace)] == ["good"]
    await orders.reconcile()
    assert await closed_by(world) == restore["metadata"]["uid"]

    restore = await world.reconcile("Restore", "back")
    assert restore["status"]["step"] == "safety-backup"
    safety = restore["status"]["safetyBackup"]
    await world.create("Backup", "meanwhile", {"cluster": "orders"})
    assert status_and_reason(await world.reconcile("Backup", "meanwhile"), "Ready") == ("False", "RestoreInProgress")
    backup = await world.reconcile("Backup", safety)
    job = next(j for j in await world.jobs("backup") if j["metadata"]["ownerReferences"][0]["name"] == safety)
    await world.complete_job(job, backup_result(backup["status"]["backupName"]))
    await world.reconcile("Backup", safety)
    restore = await world.reconcile("Restore", "back")
    (job,) = await world.jobs("restore")
    task = task_of(job).restore
    assert task is not None
    assert task.mode == "in-place"
    await world.complete_job(job, restore_result(restore["status"]["backupName"]))
    assert (await world.reconcile("Restore", "back"))["status"]["step"] == "open-door"
    assert await workload_replicas(world) == {"web": 0, "queue": 0, "idle": 0, "other": 5}
    await orders.reconcile()
    assert await closed_by(world) == ""
    completed = await world.reconcile("Restore", "back")
    assert status_and_reason(completed, "Complete") == ("True", "Complete")
    assert set(step_states(completed).values()) == {"done"}
    assert await workload_replicas(world) == {"web": 3, "queue": 2, "idle": 0, "other": 5}
    assert (await world.reconcile("Backup", "meanwhile"))["status"]["phase"] == "Running"


@pytest.mark.core
async def test_failed_restore_restarts_the_application_and_admits_clients(world: World) -> None:
    orders = await set_up_application(world)
    await request_restore(world)
    restore = await advance_to_closed_gate(world, orders)
    safety = restore["status"]["safetyBackup"]
    await world.reconcile("Backup", safety)
    job = next(j for j in await world.jobs("backup") if j["metadata"]["ownerReferences"][0]["name"] == safety)
    await world.fail_job(job, failed_result("backup", Reason.STORE_FULL, "The store is full."))
    await world.reconcile("Backup", safety)
    restore = await world.reconcile("Restore", "back")
    assert status_and_reason(restore, "Failed") == ("True", "SafetyBackupFailed")
    assert await workload_replicas(world) == {"web": 3, "queue": 2, "idle": 0, "other": 5}
    await orders.reconcile()
    assert await closed_by(world) == ""


@pytest.mark.parametrize(("free", "proceeds"), [(50_000_000, False), (100_000_000, True)])
async def test_free_space_is_checked_before_the_application_is_stopped(world: World, free: int, proceeds: bool) -> None:
    """The backup is 300 MB, but the restored database may be smaller."""
    orders = await set_up_application(world)
    await request_restore(world)
    await orders.answer(free=free)
    restore = await complete_verify_job(world, "back")
    if proceeds:
        assert restore["status"]["step"] == "stop-application"
        return
    assert status_and_reason(restore, "Failed") == ("True", "NoRoom")
    assert "spec.storage.size" in restore["status"]["error"]["message"]
    assert await workload_replicas(world) == {"web": 3, "queue": 2, "idle": 0, "other": 5}


async def test_clients_do_not_wait_for_a_job_that_a_quota_refuses(world: World) -> None:
    orders = await set_up_application(world)
    await request_restore(world)
    no_jobs = {"count/jobs.batch": "0"}
    quota = {"apiVersion": "v1", "kind": "ResourceQuota", "metadata": {"name": "none"}, "spec": {"hard": no_jobs}}
    restore = await advance_to_closed_gate(world, orders)
    world.kubectl.apply(quota, namespace=world.namespace)
    world.kubectl.run(
        *("patch", "resourcequota", "none", "-n", world.namespace, "--subresource=status", "--type=merge"),
        *("-p", json.dumps({"status": {"hard": no_jobs, "used": no_jobs}})),
    )
    backup = await world.reconcile("Backup", restore["status"]["safetyBackup"])
    assert status_and_reason(backup, "Ready") == ("False", "JobRefused")
    assert (await world.reconcile("Restore", "back"))["status"]["phase"] == "Running"
    world.env.clock_offset.seconds += 960
    restore = await world.reconcile("Restore", "back")
    assert status_and_reason(restore, "Failed") == ("True", "SafetyBackupFailed")
    assert "exceeded quota" in restore["status"]["error"]["message"]
    await orders.reconcile()
    assert await closed_by(world) == ""


@pytest.mark.parametrize("began", [False, True])
async def test_clients_do_not_wait_for_a_pod_that_is_never_created(world: World, began: bool) -> None:
    """If an earlier Pod reported progress, the Restore waits for its replacement."""
    orders = await set_up_application(world)
    await request_restore(world)
    restore = await advance_to_closed_gate(world, orders)
    backup = await world.reconcile("Backup", restore["status"]["safetyBackup"])
    job = next(j for j in await world.jobs("backup") if j["metadata"]["ownerReferences"][0]["name"] != "good")
    await world.complete_job(job, backup_result(backup["status"]["backupName"]))
    await world.reconcile("Backup", restore["status"]["safetyBackup"])
    restore = await world.reconcile("Restore", "back")
    (job,) = await world.jobs("restore")
    since = next(s["startedAt"] for s in restore["status"]["steps"] if s["name"] == "restore")
    status = {"status": {"startTime": since}}
    await world.kube.patch("Job", world.namespace, job["metadata"]["name"], status, subresource="status")
    at = datetime.fromisoformat(since) + timedelta(seconds=9 if began else -9)
    progress = {"status": {"progress": {"step": "Checking", "updatedAt": at.isoformat()}}}
    await world.kube.patch("Restore", world.namespace, "back", progress, subresource="status")
    world.env.clock_offset.seconds += 960
    restore = await world.reconcile("Restore", "back")
    assert restore["status"]["phase"] == ("Running" if began else "Failed")
    if not began:
        assert status_and_reason(restore, "Failed") == ("True", "PodWaiting")
        assert await world.jobs("restore") == []


@pytest.mark.parametrize("reconciled_kind", ["Restore", "DatabaseCluster"])
async def test_deleting_the_restore_restarts_the_application_and_admits_clients(
    world: World, reconciled_kind: str
) -> None:
    """Either reconciler cleans up, because the controller may have missed the deletion event."""
    orders = await set_up_application(world)
    await request_restore(world)
    await advance_to_closed_gate(world, orders)
    # An invalid spec is not applied, but clients must still be admitted.
    wrong = {"spec": {"parameters": {"shared_buffers": "a lot"}}}
    await world.kube.patch("DatabaseCluster", world.namespace, "orders", wrong)
    await world.kube.delete("Restore", world.namespace, "back")
    if reconciled_kind == "Restore":
        world.env.queue.add(Key("Restore", world.namespace, "back"))
        await world.run()
        assert await workload_replicas(world) == {"web": 3, "queue": 2, "idle": 0, "other": 5}
    await orders.reconcile()
    stalled = await orders.condition("Stalled")
    assert stalled is not None
    assert stalled[1] == "InvalidSpec"
    assert await closed_by(world) == ""
    assert await workload_replicas(world) == {"web": 3, "queue": 2, "idle": 0, "other": 5}


async def test_resync_restarts_the_application_if_a_deletion_before_the_gate_closed_was_missed(world: World) -> None:
    await set_up_application(world)
    await request_restore(world)
    await complete_verify_job(world, "back")
    assert (await workload_replicas(world))["web"] == 0
    await world.kube.delete("Restore", world.namespace, "back")
    await application.restart_workloads(world.env, None)  # as each resync does
    assert await workload_replicas(world) == {"web": 3, "queue": 2, "idle": 0, "other": 5}


async def test_workload_that_cannot_be_restarted_does_not_block_other_cleanup(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    orders = await set_up_application(world)
    await request_restore(world)
    await advance_to_closed_gate(world, orders)
    await world.kube.delete("Restore", world.namespace, "back")
    patch = world.kube.patch

    async def refused(kind: str, namespace: str | None, name: str, *more: Any, **options: Any) -> Object:
        if name == "web":
            raise Forbidden("no", status=403)
        return await patch(kind, namespace, name, *more, **options)

    monkeypatch.setattr(world.kube, "patch", refused)
    await orders.reconcile()
    assert await closed_by(world) == ""
    assert await workload_replicas(world) == {"web": 0, "queue": 2, "idle": 0, "other": 5}
    monkeypatch.undo()
    await application.restart_workloads(world.env, world.namespace)
    assert (await workload_replicas(world))["web"] == 3


async def test_clients_are_refused_while_a_pod_is_still_replacing_data(world: World) -> None:
    """A deleted Restore's Job is garbage-collected only after a delay."""
    orders = await set_up_application(world)
    restore = await request_restore(world)
    await advance_to_closed_gate(world, orders)
    await world.create("Pod", "writes", POD, metadata={"labels": labels("orders", "restore")})
    await world.kube.delete("Restore", world.namespace, "back")
    await orders.reconcile()
    assert await closed_by(world) == restore["metadata"]["uid"]
    status = {"status": {"phase": "Failed"}}
    await world.kube.patch("Pod", world.namespace, "writes", status, subresource="status")
    await orders.reconcile()
    assert await closed_by(world) == ""


async def test_pod_on_a_lost_node_does_not_block_clients_forever(world: World) -> None:
    orders = await set_up_application(world)
    restore = await request_restore(world)
    await advance_to_closed_gate(world, orders)
    await world.create("Pod", "writes", {**POD, "nodeName": "gone"}, metadata={"labels": labels("orders", "restore")})
    await world.kube.delete("Restore", world.namespace, "back")
    await world.kube.delete("Pod", world.namespace, "writes")  # like deleting the Job; there is no kubelet
    await orders.reconcile()
    assert await closed_by(world) == restore["metadata"]["uid"]
    ready = await orders.condition("Ready")
    assert ready is not None
    assert ready[0] == "False"
    world.env.clock_offset.seconds += 120  # type: ignore[attr-defined]  # the test's clock
    await orders.reconcile()
    assert await closed_by(world) == ""
    assert await world.kube.get("Pod", world.namespace, "writes") is None


async def test_restore_or_backup_recreated_without_status_does_not_run_again(world: World) -> None:
    """Tools that back up and restore a namespace create such copies."""
    await set_up_application(world)
    await request_restore(world)
    for kind, name in (("Restore", "back"), ("Backup", "good")):
        before = await world.kube.get(kind, world.namespace, name)
        assert before is not None
        await world.kube.delete(kind, world.namespace, name)
        annotations = {"annotations": before["metadata"]["annotations"]}
        await world.create(kind, name, before["spec"], metadata=annotations)
        reconciled = await world.reconcile(kind, name)
        assert status_and_reason(reconciled, "Failed") == ("True", "Recreated")
    assert await workload_replicas(world) == {"web": 3, "queue": 2, "idle": 0, "other": 5}


async def test_leftover_job_of_a_failed_restore_is_deleted(world: World) -> None:
    """The controller crashed after it recorded the failure and before it deleted the Job."""
    await set_up_application(world)
    restore = await request_restore(world)
    (job,) = await world.jobs("verify")
    status = {**restore["status"], "phase": "Failed", "job": job["metadata"]["name"]}
    await world.kube.patch("Restore", world.namespace, "back", {"status": status}, subresource="status")
    await world.reconcile("Restore", "back")
    assert await world.jobs("verify") == []


async def test_restore_waits_for_terminating_application_pods(world: World) -> None:
    """A Deployment's status does not count terminating Pods. A Pod that merely shares its labels is ignored."""
    await set_up_application(world)
    await request_restore(world)
    await world.create("Pod", "of-a-job", POD, metadata={"labels": {"pod": "web"}})
    await world.create("Pod", "web-1", {**POD, "nodeName": "node1"}, metadata={"labels": {"pod": "web"}})
    await world.kube.delete("Pod", world.namespace, "web-1")  # stays terminating, as there is no kubelet
    await complete_verify_job(world, "back")
    await settle_workload(world, "Deployment", "web")
    await settle_workload(world, "StatefulSet", "queue")
    restore = await world.reconcile("Restore", "back")
    assert restore["status"]["step"] == "stop-application"
    await world.kube.patch("Pod", world.namespace, "web-1", {"status": {"phase": "Succeeded"}}, subresource="status")
    assert (await world.reconcile("Restore", "back"))["status"]["step"] == "close-door"


async def test_empty_selector_value_is_not_a_wildcard(world: World) -> None:
    await set_up_application(world)
    restore = await request_restore(world, applicationSelector={"matchLabels": {"app": ""}})
    assert status_and_reason(restore, "Ready") == ("False", "MissingApplication")


async def test_restore_started_by_an_older_version_keeps_its_original_steps(world: World) -> None:
    """It has neither stopped the application nor refused clients, and is past the point where that helps."""
    await set_up_application(world)
    restore = await request_restore(world)
    before = [
        {"name": "check", "state": "done", "startedAt": "2026-03-01T02:00:00Z", "finishedAt": "2026-03-01T02:00:00Z"},
        {"name": "verify", "state": "running", "startedAt": "2026-03-01T02:00:00Z"},
        {"name": "safety-backup", "state": "pending"},
        {"name": "restore", "state": "pending"},
    ]
    status = {**restore["status"], "steps": before}
    await world.kube.patch("Restore", world.namespace, "back", {"status": status}, subresource="status")
    restore = await complete_verify_job(world, "back")
    assert restore["status"]["step"] == "safety-backup"
    assert await workload_replicas(world) == {"web": 3, "queue": 2, "idle": 0, "other": 5}


async def test_workload_scaled_up_during_the_restore_keeps_its_replicas(world: World) -> None:
    orders = await set_up_application(world)
    await request_restore(world)
    await advance_to_closed_gate(world, orders)
    await world.kube.patch("Deployment", world.namespace, "web", {"spec": {"replicas": 7}})
    await world.kube.delete("Restore", world.namespace, "back")
    await orders.reconcile()
    assert await workload_replicas(world) == {"web": 7, "queue": 2, "idle": 0, "other": 5}


async def test_selector_that_matches_nothing_is_reported_before_any_change(world: World) -> None:
    await set_up_application(world)
    restore = await request_restore(world, applicationSelector={"matchLabels": {"app": "shpo"}})
    assert status_and_reason(restore, "Ready") == ("False", "MissingApplication")
    assert "app=shpo" in restore["status"]["steps"][0]["message"]
    assert await world.jobs("verify") == []


async def test_restore_from_a_schedule_ignores_a_backup_that_finished_after_the_request(world: World) -> None:
    """That backup may contain the damage that the Restore is meant to undo."""
    await set_up_application(world)
    labels = {"labels": {SCHEDULE_LABEL: "nightly"}}
    for name in ("before", "after"):
        await world.create("Backup", name, {"cluster": "orders"}, metadata=labels)
        backup = await world.reconcile("Backup", name)
        if name == "after":
            restore = await request_restore(world, source={"schedule": {"name": "nightly"}})
            assert status_and_reason(restore, "Ready") == ("False", "BackupInProgress")
        job = next(j for j in await world.jobs("backup") if j["metadata"]["ownerReferences"][0]["name"] == name)
        result = backup_result(backup["status"]["backupName"])
        assert result.backup is not None
        if name == "after":
            ended = datetime.now(UTC).replace(microsecond=0) + timedelta(minutes=5)
            result = replace(result, backup=replace(result.backup, finished=f"{ended:%FT%T}.000Z"))
        await world.complete_job(job, result)
        assert (await world.reconcile("Backup", name))["status"]["phase"] == "Complete"
        if name == "before":
            chosen = backup["status"]["backupName"]
    await world.reconcile("Restore", "back")
    (check,) = await world.jobs("verify")
    task = task_of(check).verify
    assert task is not None
    assert task.backup == chosen


async def move_default_store(world: World) -> None:
    second = {"name": "second", "s3": S3["s3"] | {"bucket": "other"}}
    await world.kube.patch("DatabaseCluster", world.namespace, "orders", {"spec": {"backup": {"stores": [second, S3]}}})


async def test_application_runs_until_the_safety_backups_store_accepts_a_write(world: World) -> None:
    await set_up_application(world)
    await move_default_store(world)
    await request_restore(world)
    assert status_and_reason(await complete_verify_job(world, "back"), "Ready") == ("False", "CheckingStore")
    (job,) = await world.jobs("probe")
    assert task_of(job).store.s3.bucket == "other"
    assert (await workload_replicas(world))["web"] == 3

    await world.complete_job(job, Result(ok=True, task="probe", reason=Reason.COMPLETED, message="Done."))
    await world.reconcile("Restore", "back")
    assert (await workload_replicas(world))["web"] == 0


async def test_restore_gives_up_on_the_safety_backups_store_with_the_application_running(world: World) -> None:
    await set_up_application(world)
    await move_default_store(world)
    await request_restore(world)
    await complete_verify_job(world, "back")
    (job,) = await world.jobs("probe")
    await world.fail_job(job, failed_result("probe", Reason.STORE_UNAVAILABLE, "It does not respond."))
    assert status_and_reason(await world.reconcile("Restore", "back"), "Ready") == ("False", "WaitingForStore")

    world.env.clock_offset.seconds += 601
    assert status_and_reason(await world.reconcile("Restore", "back"), "Failed") == ("True", "SafetyBackupFailed")
    assert (await workload_replicas(world))["web"] == 3


@pytest.mark.parametrize("cache_returns", [True, False])
async def test_the_cache_is_replaced_before_the_application_starts(world: World, *, cache_returns: bool) -> None:
    async def template() -> Object:
        await reconcile_cache(Key("Cache", world.namespace, "orders"), world.env)
        return (await world.kube.get("Deployment", world.namespace, "orders-cache"))["spec"]["template"]

    orders = await set_up_application(world)
    await world.kube.patch("DatabaseCluster", world.namespace, "orders", {"spec": {"cache": {}}})
    await orders.reconcile()
    before = await template()
    await request_restore(world)
    safety = (await advance_to_closed_gate(world, orders))["status"]["safetyBackup"]
    backup = await world.reconcile("Backup", safety)
    job = next(j for j in await world.jobs("backup") if j["metadata"]["ownerReferences"][0]["name"] == safety)
    await world.complete_job(job, backup_result(backup["status"]["backupName"]))
    await world.reconcile("Backup", safety)
    restore = await world.reconcile("Restore", "back")
    assert await template() == before, "a restore that may still fail keeps the cache"
    (job,) = await world.jobs("restore")
    await world.complete_job(job, restore_result(restore["status"]["backupName"]))
    await world.reconcile("Restore", "back")
    await orders.reconcile()

    assert (await world.reconcile("Restore", "back"))["status"]["step"] == "start-application"
    after = await template()
    assert (after != before, (await workload_replicas(world))["web"]) == (True, 0)
    if cache_returns:
        metadata = {**after["metadata"], "name": "cache", "namespace": world.namespace}
        await world.kube.create({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": after["spec"]})
        ready = {"status": {"conditions": [{"type": "Ready", "status": "True"}]}}
        await world.kube.patch("Pod", world.namespace, "cache", ready, subresource="status")
    else:
        world.env.clock_offset.seconds += 70
    assert status_and_reason(await world.reconcile("Restore", "back"), "Complete") == ("True", "Complete")
    assert (await template(), (await workload_replicas(world))["web"]) == (after, 3)
    warnings = [e["reason"] for e in await world.kube.list("Event", world.namespace) if e["type"] == "Warning"]
    assert ("CacheNotEmptied" in warnings) is not cache_returns
