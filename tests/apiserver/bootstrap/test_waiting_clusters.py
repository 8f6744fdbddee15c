"""New clusters that wait for a Restore instead of serving an empty database, on a real API server."""

import json
import re

import pytest

from matriarch.common.reasons import Reason
from matriarch.controller.restore.new_cluster import RESTORED_BY
from matriarch.jobs.result import Result
from matriarch.resources import names
from matriarch.resources.config import KEY as CONFIG
from tests.apiserver.backup_world import KEY_TEXT, S3, backup_result, failed_result, status_and_reason, task_of, world
from tests.apiserver.cluster_world import SPEC
from tests.apiserver.jobs.restores import (
    complete_search_job,
    complete_verify_job,
    create_cluster_with_backup,
    restore_result,
    step_states,
)
from tests.apiserver.recovery_world import backup_file
from tests.apiserver.sqlite_world import reconcile, require_object, start_pod
from tests.unit.support.member_folders import SHARDS, MemberFolders
from tests.unit.support.predecessors import History

__all__ = ["world"]

BACKUP = {"stores": [S3], "encryption": {"keySecret": {"name": "key"}}}
SQLITE = {"engine": "sqlite", "storage": {"size": "1Gi"}, "backup": BACKUP}
SHARDED = {**SPEC, "replication": {"mode": "sharded", "sharded": {"shards": 2}}, "backup": BACKUP}
WRITERS = {**SPEC, "replication": {"mode": "multi-primary"}, "backup": BACKUP}
SQLITE_FILE = "backup-2026-03-01T02:00:00.000Z-k3vq7m2xw4.db.gz.enc"


async def search(world, store, spec, **metadata):
    """Create the cluster `orders`, run its search, and return it."""
    await world.create_store_secret()
    await world.create("Secret", "key", stringData={"key": KEY_TEXT})
    await world.create("DatabaseCluster", "orders", spec, metadata=metadata)
    for _ in range(2):
        await reconcile(world, "orders")
    (job,) = await world.jobs("predecessor")
    task = task_of(job)
    assert job["spec"]["template"]["spec"]["serviceAccountName"] == f"{store.cluster}-backup"
    assert task.cluster.name == store.cluster
    await world.complete_job(job, store.run(task.predecessor, task.cluster.uid))
    await reconcile(world, "orders")
    return await reconcile(world, "orders")


async def apply_named_restore(world, cluster):
    assert status_and_reason(cluster, "Stalled") == ("True", "PredecessorFound")
    assert await world.kube.list("PersistentVolumeClaim", world.namespace) == []
    assert len(await world.kube.list("DatabaseCluster", world.namespace)) == 1
    message = next(c["message"] for c in cluster["status"]["conditions"] if c["type"] == "Stalled")
    return await world.kube.create(json.loads(re.search("echo '(.*)'", message)[1]))


@pytest.mark.parametrize(
    ("spec", "searched", "created"),
    [(SQLITE, "orders", ("Pod", "orders-1")), (WRITERS, "orders-w1", ("DatabaseCluster", "orders-w1"))],
)
async def test_without_a_predecessor_the_cluster_starts_empty(world, tmp_path, spec, searched, created):
    cluster = await search(world, History(tmp_path, world.namespace, searched), spec)
    assert cluster["status"]["bootstrap"]["phase"] == "Empty"
    await require_object(world, *created)


async def test_never_starts_a_stalled_cluster(world, tmp_path):
    store = History(tmp_path, world.namespace)
    store.back_up(1, "a", "logical")
    copied = {RESTORED_BY: "the UID of a Restore that is gone"}
    cluster = await search(world, store, SQLITE, annotations=copied)
    assert status_and_reason(cluster, "Stalled") == ("True", "PredecessorFound")
    await world.kube.patch(
        "DatabaseCluster", world.namespace, "orders", {"spec": {"bootstrap": {"fromStore": "Never"}}}
    )
    assert "bootstrap" not in (await reconcile(world, "orders"))["status"]
    await require_object(world, "Pod", "orders-1")


@pytest.mark.parametrize("succeeds", [True, False])
async def test_the_named_restore_fills_a_waiting_sqlite_cluster(world, tmp_path, succeeds):
    store = History(tmp_path, world.namespace)
    store.back_up(2, "a", "logical", age_days=3)
    store.back_up(1, "b", "logical")
    spec = {**SQLITE, "autoscaling": {"storage": {"maxSize": "5Gi"}}}
    restore = await apply_named_restore(world, await search(world, store, spec))
    name = restore["metadata"]["name"]
    assert restore["spec"]["source"]["store"]["cluster"] == store.name(1)

    await complete_search_job(world, name, "logical")
    await world.complete_job((await world.jobs("verify"))[0], backup_result(SQLITE_FILE, task="verify"))
    await world.reconcile("Restore", name)
    for _ in range(2):
        await reconcile(world, "orders")
    await start_pod(world, "orders")
    cluster = await reconcile(world, "orders")
    assert (cluster["spec"], cluster["status"]["volumeSize"]) == (spec, "2Gi")
    await world.reconcile("Restore", name)
    (job,) = await world.jobs("restore")
    if succeeds:
        await world.complete_job(job, Result(ok=True, task="restore", reason=Reason.COMPLETED, message="Done."))
    else:
        await world.fail_job(job, failed_result("restore", Reason.STORE_UNAVAILABLE, "No route."))
    await world.reconcile("Restore", name)
    await reconcile(world, "orders")
    cluster = await reconcile(world, "orders")

    assert status_and_reason(cluster, "Stalled") == (None if succeeds else ("True", "RestoreFailed"))
    assert (await world.reconcile("Restore", name))["status"]["phase"] == ("Complete" if succeeds else "Failed")
    assert bool(await world.kube.get("Secret", world.namespace, "orders-app")) == succeeds
    claim = await require_object(world, "PersistentVolumeClaim", "orders-1")
    assert claim["metadata"]["annotations"][names.DELETION_POLICY] == ("Retain" if succeeds else "Delete")


async def test_the_named_restore_of_sqlite_applies_shipped_pages(world, tmp_path):
    store = History(tmp_path, world.namespace)
    store.back_up(1, "a", "logical")
    store.folder(1, "a").put("pages/chain/set", b"changes")
    restore = (await apply_named_restore(world, await search(world, store, SQLITE)))["spec"]
    assert (restore["source"]["store"]["method"], restore["recoveryTarget"]) == ("pages", {"to": "latest"})


async def test_the_named_restore_fills_a_waiting_sharded_cluster_with_its_engine(world, tmp_path):
    folders = MemberFolders(tmp_path, world.namespace)
    for member in SHARDS:
        folders.back_up(member)
        folders.archive(member, 2, 3)
    spec = {**SHARDED, "storage": {"size": "256Mi"}, "autoscaling": {"storage": {"maxSize": "5Gi"}}}
    stored = {**spec, "replication": {"mode": "sharded", "sharded": {"engine": "fdw", "shards": 2}}}
    folders.record("last", 1, 3, spec=stored)
    cluster = await search(world, History(tmp_path, world.namespace, "orders-co"), spec)
    name = (await apply_named_restore(world, cluster))["metadata"]["name"]

    await world.reconcile("Restore", name)
    (job,) = await world.jobs("locate")
    await world.complete_job(job, folders.run(task_of(job).locate))
    await world.reconcile("Restore", name)
    for member in SHARDS:
        await world.reconcile("Restore", f"{name}-{member}")
        (job,) = (job for job in await world.jobs("verify") if "conditions" not in job["status"])
        await world.complete_job(job, backup_result(backup_file(hour=2), task="verify"))
        await world.reconcile("Restore", f"{name}-{member}")
    await world.reconcile("Restore", name)
    assert (await reconcile(world, "orders"))["spec"] == stored
    for member in SHARDS:
        created = await require_object(world, "DatabaseCluster", f"orders-{member}")
        assert created["metadata"]["annotations"][names.FILLED_BY].startswith(f"{name}-{member}/")
        assert created["spec"]["storage"]["size"] == "1Gi", "the backups need more than the spec's size"


@pytest.mark.parametrize("succeeds", [True, False])
async def test_the_target_of_a_logical_restore_refuses_clients_until_it_has_the_data(world, succeeds):
    async def closed_by():
        await reconcile(world, "again")
        await reconcile(world, "again")
        return json.loads((await require_object(world, "ConfigMap", names.config("again")))["data"][CONFIG]).get(
            "closed_by"
        )

    await create_cluster_with_backup(world)
    await world.create("Restore", "back", {"source": {"backup": {"name": "good"}}, "target": {"cluster": "again"}})
    await world.reconcile("Restore", "back")
    restore = await complete_verify_job(world, "back")
    assert await closed_by() == restore["metadata"]["uid"]
    assert await world.jobs("predecessor") == []

    await world.mark_available("again", ready=1)
    await world.reconcile("Restore", "back")
    (job,) = await world.jobs("restore")
    if succeeds:
        await world.complete_job(job, restore_result(restore["status"]["backupName"]))
        assert step_states(await world.reconcile("Restore", "back"))["open-door"] == "running"
        assert await closed_by() is None
    else:
        await world.fail_job(job, failed_result("restore", Reason.STORE_UNAVAILABLE, "No route."))
        await world.reconcile("Restore", "back")
        assert await closed_by() == restore["metadata"]["uid"]
        assert status_and_reason(await reconcile(world, "again"), "Stalled") == ("True", "RestoreFailed")
