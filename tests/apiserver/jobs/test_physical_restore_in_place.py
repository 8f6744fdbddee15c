"""In-place restores of physical backups, on a real API server.

The cluster is stopped, and resumes with either the restored data or its previous data.
"""

from __future__ import annotations

import asyncio
import json
import os
import sys
from contextlib import suppress
from dataclasses import replace
from typing import TYPE_CHECKING, Any

import pytest

from matriarch.common.reasons import Reason
from matriarch.controller.backup.context import gather
from matriarch.controller.cluster.election_trigger import ask_for_election
from matriarch.controller.cluster.reconcile import reconcile_cluster
from matriarch.controller.metrics.registry import METRICS
from matriarch.controller.queue import Key
from matriarch.decide.cluster.terminating_pvcs import FORGET_REPLACED
from matriarch.decide.ha import lease_changes
from matriarch.decide.ha.lease import LeaseState, RestoreHold
from matriarch.jobs.spec import RecoveryTarget
from matriarch.kube.client import Object
from matriarch.repository.spec import ClusterIdentity
from matriarch.resources import names
from matriarch.resources.config import KEY
from tests.apiserver.backup_world import S3, SYSTEM, ControllerCrash, World, failed_result, status_and_reason, task_of
from tests.apiserver.recovery_world import (
    NEW_SYSTEM,
    backup_file,
    create_physical_backup,
    recover_result,
    verify_result,
)
from tests.apiserver.replacing_world import INSTANCES, Orders, apply_gate_config, create_orders_cluster

if TYPE_CHECKING:
    from dev.servers.apiserver import ApiServer

STEPS = [
    "check",
    "verify",
    "base-backup",
    "stop-application",
    "close-door",
    "safety-backup",
    "stop-instances",
    "restore",
    "start",
    "open-door",
    "start-application",
]
KEEP = dict.fromkeys([*(f"PersistentVolumeClaim {i}" for i in INSTANCES), "Lease orders"], "Retain")


def in_place(source: Object | None = None, **more: Any) -> Object:
    return {
        "source": source or {"backup": {"name": "good"}},
        "target": {"cluster": "orders"},
        "inPlace": {"confirm": "orders", **more.pop("inPlace", {})},
        **more,
    }


async def complete_safety_backup(world: World, restore: Object) -> Object:
    """Complete the safety Backup, and return the reconciled Restore."""
    await mark_backup_complete(world, restore["status"]["safetyBackup"], 9)
    return await world.reconcile("Restore", "back")


async def mark_backup_complete(world: World, name: str, hour: int) -> None:
    obj = {"kind": "Backup", "metadata": {"name": name, "namespace": world.namespace}}
    finished = f"2026-03-01T{hour:02}:10:00Z"
    status = {"phase": "Complete", "backupName": backup_file(hour), "store": S3, "finishedAt": finished}
    await world.kube.apply_status({**obj, "status": status}, manager="matriarch-controller")


def base_of(restore: Object) -> str:
    return f"orders-before-{restore['metadata']['uid'].replace('-', '')[:10]}-base"


async def verified_restore(world: World, **more: Any) -> Object:
    await create_physical_backup(world, "good", hour=2)
    await world.create("Restore", "back", in_place(**more))
    await world.reconcile("Restore", "back")
    (job,) = await world.jobs("verify")
    await world.complete_job(job, verify_result(backup_file(hour=2)))
    return await world.reconcile("Restore", "back")


async def request_restore(world: World, **more: Any) -> Object:
    """Create a Restore, and advance it until clients are refused."""
    restore = await verified_restore(world, **more)
    if await world.kube.get("Backup", world.namespace, base_of(restore)) is not None:
        await mark_backup_complete(world, base_of(restore), 8)
        await world.reconcile("Restore", "back")
    await reconcile_cluster(Key("DatabaseCluster", world.namespace, "orders"), world.env)
    await apply_gate_config(world)
    return await world.reconcile("Restore", "back")


async def suspended_cluster(world: World, **spec: Any) -> Orders:
    """Return a suspended cluster that has no Pods left and whose restore Job exists."""
    orders = await create_orders_cluster(world, **spec)
    await complete_safety_backup(world, await request_restore(world))
    assert (await orders.lease()).suspended
    await orders.reconcile(3)
    assert await orders.pods() == []
    await world.reconcile("Restore", "back")
    assert len(await world.jobs("restore")) == 1
    return orders


def same_state_at_later_revision(now: LeaseState, before: LeaseState) -> bool:
    """Return whether the Lease has the same leadership state at a later revision."""
    fields = [
        (s.epoch, s.holder, s.mode, s.voters, s.k, s.opened, s.system_identifier, s.filling) for s in (now, before)
    ]
    return fields[0] == fields[1] and now.revision > before.revision


async def test_wal_summary_lag_is_reported_in_status_and_metrics(world: World) -> None:
    orders = await create_orders_cluster(world)
    answers = orders.agents.answers
    answers["orders-2"]["summaries_behind_bytes"] = 5
    answers["orders-3"]["summaries_behind_bytes"] = 1 << 30
    world.env.clock_offset.seconds += 60  # fast-changing values are written only periodically
    await orders.reconcile()
    await world.reconcile_backups("orders")
    cluster = await world.kube.get("DatabaseCluster", world.namespace, "orders")
    assert cluster is not None
    status = cluster["status"]
    summary_lag = {i["name"]: i.get("summariesBehindBytes") for i in status["instanceStatuses"]}
    assert summary_lag == {"orders-1": None, "orders-2": 5, "orders-3": 1 << 30}
    assert METRICS.clusters[world.namespace, "orders"]["matriarch_wal_summaries_behind_bytes"] == 1 << 30


async def test_the_base_of_the_safety_backup_is_taken_while_clients_are_served(world: World) -> None:
    # A first physical backup would wait for an archive, which the simulated agents never start.
    orders = await create_orders_cluster(world, backup={"stores": [S3], "walArchive": {"enabled": False}})
    restore = await verified_restore(world)
    assert restore["status"]["step"] == "base-backup"
    assert await world.kube.get("Backup", world.namespace, restore["status"]["safetyBackup"]) is None
    await orders.reconcile()
    assert (await orders.condition("Ready"))[1] != "Restoring"
    base = await world.reconcile("Backup", base_of(restore))
    assert base["status"]["phase"] == "Running", "it must not queue behind its own Restore"
    assert "incremental" in base["spec"]
    assert base["status"]["id"] in (await gather(world.namespace, "orders", world.env)).read


@pytest.mark.core
async def test_in_place_restore_step_by_step(world: World) -> None:
    orders = await create_orders_cluster(world)
    before = await orders.lease()
    assert await orders.policies() == KEEP
    restore = await request_restore(world, recoveryTarget={"to": "latest"})
    uid = restore["metadata"]["uid"]
    assert [s["name"] for s in restore["status"]["steps"]] == STEPS
    (job,) = await world.jobs("verify")
    task = task_of(job).verify
    assert task is not None
    assert (task.method, task.moment) == ("physical", RecoveryTarget(kind="latest"))
    backup = await world.kube.get("Backup", world.namespace, restore["status"]["safetyBackup"])
    assert backup is not None
    assert backup["spec"] == {
        "cluster": "orders",
        "method": "physical",
        "target": "primary",
        "incremental": {"maxIncrements": 100},
    }
    await orders.reconcile()
    closed = await orders.condition("Ready")
    assert closed is not None
    assert closed[:2] == ("False", "Restoring")
    assert "Clients are refused while Restore back" in closed[2]
    assert await orders.lease() == before, "the Lease changed before the safety backup completed"
    assert await orders.pods() == list(INSTANCES)

    restore = await complete_safety_backup(world, restore)
    held = await orders.lease()
    assert (held.filling, held.bootstrap) == (RestoreHold(uid, epoch=held.epoch), "orders-1")
    assert same_state_at_later_revision(lease_changes.resumed(held, uid), before), "the old state is needed to resume"
    assert status_and_reason(restore, "Ready") == ("False", "Stopping")
    await orders.reconcile()
    assert orders.gone == ["orders-1"], "the voters must keep running while the primary stops"
    await ask_for_election(Key("Election", world.namespace, "orders"), world.env)
    assert orders.agents.elections == [], "a primary stopped by a Restore must not trigger an election"
    await orders.reconcile(3)
    assert await orders.pods() == []
    ready = await orders.condition("Ready")
    assert ready is not None
    assert ready[:2] == ("False", "Restoring")
    assert "Restore back" in ready[2]
    assert await orders.policies() == KEEP, "the volumes still hold user data"

    await world.reconcile("Restore", "back")
    (job,) = await world.jobs("restore")
    assert job["spec"]["suspend"] is False
    pod = job["spec"]["template"]["spec"]
    assert {"name": "data", "persistentVolumeClaim": {"claimName": "orders-1"}} in pod["volumes"]
    recover = task_of(job).recover
    assert recover is not None
    assert (recover.restore_id, recover.replaces, recover.moment.kind) == (uid, True, "latest")
    cluster = await world.kube.get("DatabaseCluster", world.namespace, "orders")
    assert cluster is not None
    assert recover.replaced == ClusterIdentity(
        namespace=world.namespace,
        name="orders",
        uid=cluster["metadata"]["uid"],
        system_identifier=cluster["status"]["systemIdentifier"],
    )
    await orders.reconcile(2)
    assert await orders.pods() == []

    await world.complete_job(job, recover_result(backup_file(hour=2)))
    restore = await world.reconcile("Restore", "back")
    assert (await orders.lease()).filling == RestoreHold(uid, done=True, epoch=1)
    assert status_and_reason(restore, "Ready") == ("False", "WaitingForCluster")
    assert await orders.policies() == KEEP
    await orders.reconcile()
    assert await orders.pods() == list(INSTANCES)
    assert status_and_reason(await world.reconcile("Restore", "back"), "Ready") == ("False", "WaitingForCluster")

    await orders.bootstrap(NEW_SYSTEM)
    await orders.start()
    await orders.answer(kept=(uid,))
    await orders.reconcile(2)
    opening = await world.reconcile("Restore", "back")
    assert opening["status"]["step"] == "open-door"
    await orders.reconcile(2)
    completed = await world.reconcile("Restore", "back")
    assert status_and_reason(completed, "Complete") == ("True", "Complete")
    (message,) = (c["message"] for c in completed["status"]["conditions"] if c["type"] == "Complete")
    assert f"remain in the folder {world.namespace}/orders-{SYSTEM} of the backup stores" in message
    assert {s["state"] for s in completed["status"]["steps"]} == {"done"}
    assert completed["status"]["recovered"]["systemIdentifier"] == NEW_SYSTEM
    after = await orders.lease()
    assert after.epoch > before.epoch
    assert (after.replaced, after.filling) == ((SYSTEM,), None)
    ready = await orders.condition("Ready")
    assert ready is not None
    assert ready[:2] == ("True", "AllInstancesReady"), ready
    assert await orders.policies() == KEEP
    await orders.reconcile(2)
    assert await orders.pods() == list(INSTANCES)
    await world.reconcile_backups("orders")
    (base,) = (b for b in await world.kube.list("Backup", world.namespace) if "-base-" in b["metadata"]["name"])
    assert base["spec"]["method"] == "physical"
    assert (await orders.condition("BackupHealthy"))[0] == "False"


async def test_replaced_data_is_reported_until_its_removal_is_confirmed(world: World) -> None:
    orders = await create_orders_cluster(world)
    await orders.answer(kept=("u-1", "u-2"))
    await orders.reconcile()
    kept_condition = await orders.condition("ReplacedDataKept")
    assert kept_condition is not None
    assert kept_condition[:2] == ("True", "NotConfirmed")
    assert f"{FORGET_REPLACED}=u-1,u-2" in kept_condition[2]
    world.kube.changes = 0
    await orders.reconcile(2)
    assert world.kube.changes == 0, "the same status is written again and again"

    annotation = {"metadata": {"annotations": {FORGET_REPLACED: "u-2, u-1"}}}
    await world.kube.patch("DatabaseCluster", world.namespace, "orders", annotation)
    await orders.reconcile()
    found = await world.kube.get("ConfigMap", world.namespace, names.config("orders"))
    assert found is not None
    text = found["data"][KEY]
    assert json.loads(text)["forget_replaced"] == ["u-1", "u-2"]
    await orders.answer()
    await orders.reconcile()
    assert await orders.condition("ReplacedDataKept") is None


async def test_a_job_that_fails_leaves_the_cluster_as_it_was(world: World) -> None:
    orders = await suspended_cluster(world)
    held = await orders.lease()
    assert held.filling is not None
    before = lease_changes.resumed(held, held.filling.restore)
    (job,) = await world.jobs("restore")
    await world.fail_job(job, failed_result("recover", Reason.OBJECT_CORRUPT, "Pack 3 is not what it was."))
    restore = await world.reconcile("Restore", "back")
    assert status_and_reason(restore, "Failed") == ("True", "ObjectCorrupt")
    assert "keeps its existing data" in restore["status"]["error"]["message"]
    await orders.reconcile()
    assert same_state_at_later_revision(await orders.lease(), before)
    await orders.reconcile()
    assert await orders.pods() == list(INSTANCES)
    assert await orders.policies() == KEEP
    await orders.start()
    await orders.reconcile(2)
    ready = await orders.condition("Ready")
    assert ready is not None
    assert ready[:2] == ("True", "AllInstancesReady"), ready


async def test_deleting_the_restore_resumes_the_cluster(world: World) -> None:
    orders = await suspended_cluster(world)
    held = await orders.lease()
    assert held.filling is not None
    await world.kube.delete("Restore", world.namespace, "back")
    await orders.reconcile(2)
    assert same_state_at_later_revision(await orders.lease(), lease_changes.resumed(held, held.filling.restore))
    assert await orders.pods() == list(INSTANCES)
    assert await orders.policies() == KEEP


async def test_invalid_spec_does_not_prevent_the_cluster_from_resuming(world: World) -> None:
    """An invalid spec leaves Pods unchanged. Unless the hold is released, their agents never restart PostgreSQL."""
    orders = await create_orders_cluster(world)
    await complete_safety_backup(world, await request_restore(world))
    assert (await orders.lease()).suspended
    invalid = {"spec": {"parameters": {"shared_buffers": "a lot"}}}
    await world.kube.patch("DatabaseCluster", world.namespace, "orders", invalid)
    await world.kube.delete("Restore", world.namespace, "back")
    await orders.reconcile(2)
    stalled = await orders.condition("Stalled")
    assert stalled is not None
    assert stalled[1] == "InvalidSpec"
    assert (await orders.lease()).filling is None
    assert await orders.pods() == list(INSTANCES)


async def test_deleting_the_restore_after_its_job_succeeded_keeps_the_new_data(world: World) -> None:
    orders = await suspended_cluster(world)
    (job,) = await world.jobs("restore")
    await world.complete_job(job, recover_result(backup_file(hour=2)))
    await world.reconcile("Restore", "back")
    await world.kube.delete("Restore", world.namespace, "back")
    await orders.reconcile(3)
    assert (await orders.lease()).filling is not None
    assert await orders.pods() == list(INSTANCES)
    await orders.bootstrap(NEW_SYSTEM)
    assert (await orders.lease()).system_identifier == NEW_SYSTEM


async def test_free_space_is_checked_while_the_cluster_is_still_running(world: World) -> None:
    orders = await create_orders_cluster(world)
    await orders.answer(free=200_000_000)  # the backup has 300 million bytes
    before = await orders.lease_object()
    restore = await complete_safety_backup(world, await request_restore(world))
    assert status_and_reason(restore, "Failed") == ("True", "NoRoom")
    assert "spec.storage.size" in restore["status"]["error"]["message"]
    assert await orders.lease_object() == before
    await orders.reconcile()
    assert await orders.pods() == list(INSTANCES)


@pytest.mark.parametrize(
    ("cluster", "restore", "reason", "message"),
    [
        pytest.param({"backup": None}, {}, "NoStore", "only after a safety backup", id="no store"),
        pytest.param({}, {"recoveryTarget": {"time": "2026-06-31T00:00:00Z"}}, "InvalidTarget", "", id="no such day"),
    ],
)
async def test_invalid_restore_is_rejected_before_anything_is_created(
    world: World, cluster: Object, restore: Object, reason: str, message: str
) -> None:
    orders = await create_orders_cluster(world, **cluster)
    before = await orders.lease_object()
    await create_physical_backup(world, "good", hour=2)
    await world.create("Restore", "back", in_place(**restore))
    resource = await world.reconcile("Restore", "back")
    assert status_and_reason(resource, "Failed") == ("True", reason)
    assert message in resource["status"]["error"]["message"]
    assert [await world.jobs(purpose) for purpose in ("verify", "restore")] == [[], []]
    assert await orders.lease_object() == before


@pytest.mark.parametrize("recorded", [True, False], ids=["the Backup has the version", "the check finds it"])
async def test_another_major_version_is_refused(world: World, *, recorded: bool) -> None:
    orders = await create_orders_cluster(world)
    before = await orders.lease_object()
    await create_physical_backup(world, "good", hour=2)
    backup = {"kind": "Backup", "metadata": {"name": "good", "namespace": world.namespace}}
    status = (await world.kube.get("Backup", world.namespace, "good"))["status"]
    status = {**status, "postgresVersion": "18.6" if recorded else "unknown"}
    await world.kube.apply_status({**backup, "status": status}, manager="matriarch-controller")
    await world.create("Restore", "back", in_place())
    restore = await world.reconcile("Restore", "back")
    if not recorded:
        (job,) = await world.jobs("verify")
        report = verify_result(backup_file(hour=2))
        await world.complete_job(job, replace(report, backup=replace(report.backup, server_version="18.6")))
        restore = await world.reconcile("Restore", "back")
    assert status_and_reason(restore, "Failed") == ("True", "VersionUnsupported")
    assert await orders.lease_object() == before


async def test_in_place_restore_of_a_replica_cluster_is_rejected(world: World) -> None:
    host = {"enabled": True, "source": {"host": "primary.example.com", "secret": {"name": "source"}}}
    await world.create_cluster(replica=host)
    await world.create_store_secret()
    await create_physical_backup(world, "good", hour=2)
    await world.create("Restore", "back", in_place())
    restore = await world.reconcile("Restore", "back")
    assert status_and_reason(restore, "Failed") == ("True", "ReplicaCluster")
    assert "primary.example.com" in restore["status"]["error"]["message"]
    assert [await world.jobs(purpose) for purpose in ("verify", "restore")] == [[], []]


async def test_no_store_is_needed_if_the_safety_backup_is_skipped(world: World) -> None:
    """The cluster need not be ready either: the option exists for clusters that can no longer be backed up."""
    orders = await create_orders_cluster(world, backup=None)
    orders.agents.answers = {}
    await orders.reconcile()
    available = await orders.condition("Available")
    assert available is not None
    assert available[0] == "False"
    restore = await request_restore(world, inPlace={"skipSafetyBackup": True})
    assert await world.kube.get("Backup", world.namespace, f"orders-before-{restore['metadata']['uid'][:8]}") is None
    assert [b["metadata"]["name"] for b in await world.kube.list("Backup", world.namespace)] == ["good"]
    assert (await orders.lease()).suspended
    await orders.reconcile(3)
    assert await orders.pods() == []
    await world.reconcile("Restore", "back")
    assert len(await world.jobs("restore")) == 1


async def test_restore_waits_for_an_incomplete_backup(world: World) -> None:
    """Only a complete Backup is known to be physical, which skipping the safety backup requires."""
    await create_orders_cluster(world)
    await world.create("Backup", "good", {"cluster": "orders", "method": "physical"})
    await world.create("Restore", "back", in_place(inPlace={"skipSafetyBackup": True}))
    await world.create(
        "Restore", "other", {**in_place({"backup": {"name": "none"}}, inPlace={"skipSafetyBackup": True})}
    )
    restore = await world.reconcile("Restore", "back")
    assert status_and_reason(restore, "Ready") == ("False", "BackupNotComplete")


async def test_logical_backups_replace_nothing_without_a_safety_backup(world: World) -> None:
    await create_orders_cluster(world)
    await create_physical_backup(world, "good", hour=2)
    await world.create("Backup", "dump", {"cluster": "orders"})
    await mark_backup_complete(world, "dump", 3)
    spec = in_place({"backup": {"name": "dump"}}, inPlace={"skipSafetyBackup": True})
    await world.create("Restore", "back", spec)
    assert status_and_reason(await world.reconcile("Restore", "back"), "Failed") == ("True", "SafetyBackupNeeded")


async def test_verify_job_uses_the_image_of_the_target_cluster(world: World) -> None:
    """The source cluster may use a different image."""
    await create_orders_cluster(world, image="example.com/orders:1")
    spec = {"version": "17", "instances": 1, "storage": {"size": "1Gi"}, "image": "example.com/other:1"}
    await world.create("DatabaseCluster", "other", spec)
    await world.create("Backup", "good", {"cluster": "other", "method": "physical"})
    await mark_backup_complete(world, "good", 2)
    await world.create("Restore", "back", in_place())
    await world.reconcile("Restore", "back")
    (job,) = await world.jobs("verify")
    assert job["spec"]["template"]["spec"]["containers"][0]["image"] == "example.com/orders:1"


@pytest.mark.parametrize("policy", ["Retain", "Delete"])
async def test_deleting_a_suspended_cluster_fails_the_restore_and_follows_the_deletion_policy(
    world: World, policy: str
) -> None:
    orders = await suspended_cluster(world, deletionPolicy=policy)
    held = await orders.lease()
    assert held.filling is not None
    await world.kube.delete("DatabaseCluster", world.namespace, "orders")
    restore = await world.reconcile("Restore", "back")
    assert status_and_reason(restore, "Failed") == ("True", "TargetDeleted")
    assert [j for j in await world.jobs("restore") if "deletionTimestamp" not in j["metadata"]] == []
    await orders.reconcile(2)
    claims = await world.kube.list("PersistentVolumeClaim", world.namespace, names.selector("orders"))
    terminating = sorted(c["metadata"]["name"] for c in claims if "deletionTimestamp" in c["metadata"])
    if policy == "Delete":
        assert terminating == sorted(c["metadata"]["name"] for c in claims)
        return
    assert terminating == []
    assert await orders.lease() == held
    assert await orders.policies() == KEEP
    # A new cluster with the same name adopts the volumes, which no Restore holds any longer.
    spec = {"version": "17", "instances": 3, "storage": {"size": "20Gi"}, "backup": {"stores": [S3]}}
    await world.create("DatabaseCluster", "orders", spec)
    await orders.reconcile(3)
    assert same_state_at_later_revision(await orders.lease(), lease_changes.resumed(held, held.filling.restore))
    assert await orders.pods() == list(INSTANCES)


@pytest.mark.parametrize("crash_before", range(30))
async def test_restore_completes_after_a_controller_crash_before_any_write(world: World, crash_before: int) -> None:
    """The crash affects both reconcilers. The data is replaced once, and only by a successful Job."""
    orders = await create_orders_cluster(world)
    await create_physical_backup(world, "good", hour=2)
    await world.create("Restore", "back", in_place(recoveryTarget={"to": "latest"}))
    world.kube.changes = 0
    world.kube.crash_before = crash_before
    restored = False
    for _ in range(24):
        with suppress(ControllerCrash):
            await world.reconcile("Restore", "back")
            await orders.reconcile()
        if world.kube.crash_before is not None and world.kube.changes >= world.kube.crash_before:
            world.kube.crash_before = None
            world.restart_controller()
        saved_crash_point = world.kube.crash_before
        world.kube.crash_before = None
        restore = await world.kube.get("Restore", world.namespace, "back")
        assert restore is not None
        if (restore.get("status") or {}).get("phase") == "Complete":
            break
        for purpose, result in (("verify", verify_result), ("restore", recover_result)):
            for job in await world.jobs(purpose):
                if not job.get("status", {}).get("conditions"):
                    assert purpose == "verify" or await orders.pods() == [], "the Job and an instance share a volume"
                    await world.complete_job(job, result(backup_file(hour=2)))
                    restored = restored or purpose == "restore"
        for name in (base_of(restore), (restore.get("status") or {}).get("safetyBackup")):
            if name and await world.kube.get("Backup", world.namespace, name) is not None:
                await mark_backup_complete(world, name, 9)
        state = await orders.lease()
        if state.filling is not None and state.filling.done and "orders-1" in await orders.pods():
            assert restored, "the hold was released before the data was restored"
            await orders.bootstrap(NEW_SYSTEM)
        if state.filling is None:
            await orders.start()
            await orders.answer()
        world.kube.crash_before = saved_crash_point
    restore = await world.kube.get("Restore", world.namespace, "back")
    assert restore is not None
    assert restore["status"]["phase"] == "Complete"
    assert (await orders.lease()).replaced == (SYSTEM,)
    assert len(await world.jobs("restore")) == 1


async def test_command_line_creates_an_in_place_restore(world: World, api_server: ApiServer) -> None:
    await create_orders_cluster(world)
    await create_physical_backup(world, "good", hour=2)
    command = "restore orders --backup good --in-place --wal-archive --target-time 2026-03-01T04:00:00Z"
    command += f" --skip-safety-backup --yes --no-wait --namespace {world.namespace}"
    process = await asyncio.create_subprocess_exec(
        sys.executable,
        "-m",
        "matriarch.cli.main",
        *command.split(),
        env={**os.environ, "PYTHONPATH": "operator", "KUBECONFIG": str(api_server.kubeconfig)},
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.PIPE,
    )
    stdout, stderr = await process.communicate()
    assert process.returncode == 0, stderr
    restore = await world.reconcile("Restore", stdout.decode().strip())
    assert restore["spec"]["inPlace"] == {"confirm": "orders", "skipSafetyBackup": True}
    assert restore["spec"]["recoveryTarget"] == {"time": "2026-03-01T04:00:00Z"}
    assert [s["name"] for s in restore["status"]["steps"]] == STEPS
    assert len(await world.jobs("verify")) == 1
