"""A cluster with a logical backup, and the results of its restore Jobs."""

from __future__ import annotations

from matriarch.common.reasons import Reason
from matriarch.jobs.result import RestoreResult, Result
from matriarch.kube.client import Object
from tests.apiserver.backup_world import S3, World, backup_result, task_of

FILE = "backup-2026-03-01T02:00:00.000Z-abcdef2345.sql.gz.enc"


async def create_cluster_with_backup(world: World) -> None:
    """Create a cluster, and reconcile a Backup of it to completion."""
    await world.create_store_secret()
    await world.create_cluster(bootstrap={"database": "shop", "owner": "keeper"}, primary="orders-1")
    await world.create_ca_secret("orders")
    await world.create("Backup", "good", {"cluster": "orders"})
    backup = await world.reconcile("Backup", "good")
    (job,) = await world.jobs("backup")
    await world.complete_job(job, backup_result(backup["status"]["backupName"]))
    assert (await world.reconcile("Backup", "good"))["status"]["phase"] == "Complete"


async def complete_search_job(world: World, name: str, method: str) -> Object:
    """Complete the Job that searches a store for the latest data, and return the reconciled Restore."""
    await world.reconcile("Restore", name)
    (job,) = (job for job in await world.jobs("predecessor") if "-latest-" in job["metadata"]["name"])
    found = Result(ok=True, task="predecessor", reason=Reason.COMPLETED, message="ok", latest_method=method)
    await world.complete_job(job, found)
    return await world.reconcile("Restore", name)


async def complete_verify_job(world: World, name: str) -> Object:
    """Complete the Restore's verification Job, and return the reconciled Restore."""
    await world.reconcile("Restore", name)
    (job,) = await world.jobs("verify")
    task = task_of(job).verify
    assert task is not None
    checked = backup_result(FILE if task.backup == "latest" else task.backup, task="verify")
    await world.complete_job(job, checked)
    return await world.reconcile("Restore", name)


def restore_result(name: str) -> Result:
    details = RestoreResult(
        backup_id="abcdef2345", backup_name=name, databases=("shop",), tables=8, rows=214_000, sequences=3, amcheck=True
    )
    return Result(ok=True, task="restore", reason=Reason.COMPLETED, message="ok", restore=details)


def step_states(restore: Object) -> dict[str, str]:
    return {step["name"]: step["state"] for step in restore["status"]["steps"]}


async def change_store(world: World, cluster: str = "orders", **settings: object) -> None:
    store = S3 | {"s3": S3["s3"] | settings}
    await world.kube.patch("DatabaseCluster", world.namespace, cluster, {"spec": {"backup": {"stores": [store]}}})


async def rename_secret(world: World, cluster: str = "orders", **settings: object) -> None:
    """Give the store a new Secret and prune the old one, as a rotation with Kustomize's secretGenerator does."""
    await world.create("Secret", "s3-7f9c", stringData={"AWS_ACCESS_KEY_ID": "c", "AWS_SECRET_ACCESS_KEY": "d"})
    await change_store(world, cluster, credentials={"secretName": "s3-7f9c"}, **settings)
    await world.kube.delete("Secret", world.namespace, "s3")
