"""A cluster with a store, and the results of its checks."""

from __future__ import annotations

from typing import Any

from matriarch.common.reasons import Reason
from matriarch.jobs.result import MaintenanceResult, Result, WalResult
from matriarch.kube.client import Object
from matriarch.repository.spec import KnownManifest
from tests.apiserver.backup_world import S3, SHA, World, backup_result

HOUR = 3600.0
DAY = 86_400.0
STORE: Object = {"name": "offsite", "s3": {**S3["s3"], "deleteCredentials": {"secretName": "s3-delete"}}}
SEGMENT = "000000010000000000000009"


async def create_archiving_cluster(world: World, **archive: Any) -> Object:
    """A cluster that archives to the store, with one complete backup in it."""
    await world.create_store_secret()
    await world.create_cluster(
        stores=[STORE], backup={"stores": [STORE], "walArchive": {"store": "offsite", **archive}}
    )
    return await backed_up(world, "first")


async def backed_up(world: World, name: str) -> Object:
    await world.create("Backup", name, {"cluster": "orders"})
    backup = await world.reconcile("Backup", name)
    job = next(j for j in await world.jobs("backup") if j["metadata"]["ownerReferences"][0]["name"] == name)
    await world.complete_job(job, backup_result(backup["status"]["backupName"]))
    return await world.reconcile("Backup", name)


async def reconcile_store(world: World) -> tuple[Object, Object]:
    """Reconcile the cluster's backups, and return the cluster and the status of its store."""
    await world.reconcile_backups("orders")
    await world.reconcile_backups("orders")  # the second pass acts on the status that the first one wrote
    cluster = await world.kube.get("DatabaseCluster", world.namespace, "orders")
    assert cluster is not None
    return cluster, (cluster["status"]["backup"].get("stores") or [{}])[0]


def wal_expiry_result(**more: Any) -> WalResult:
    return WalResult(
        **{
            "step": "Mark",
            "going": 7,
            "going_bytes": 700,
            "deleted": 0,
            "deleted_bytes": 0,
            "kept": 40,
            "kept_bytes": 4000,
            "before": "0/5000000",
            "because": "backup abc",
            "again": None,
            "frozen": None,
            "newest": SEGMENT,
            **more,
        }
    )


def maintenance_result(**more: Any) -> Result:
    fields: dict[str, Any] = {
        "backups": 1,
        "head": KnownManifest(id="abc", sha256=SHA, sequence=1),
        "wal": wal_expiry_result(),
        **more,
    }
    return Result(ok=True, task="tend", reason=Reason.COMPLETED, message="Done.", tend=MaintenanceResult(**fields))
