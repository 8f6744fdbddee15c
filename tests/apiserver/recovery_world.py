"""Helpers for physical Backups and Restores on a real API server. They simulate Jobs, volumes and new clusters."""

from __future__ import annotations

from typing import Any

from matriarch.common.reasons import Reason
from matriarch.decide.ha import lease_changes, lease_codec
from matriarch.decide.ha.lease import LeaseState
from matriarch.jobs.result import RecoverResult, Result
from matriarch.kube.client import Object
from matriarch.resources import names
from tests.apiserver.backup_world import S3, SHA, SYSTEM, World, backup_result

NEW_SYSTEM = "7499999999999999999"


def backup_file(hour: int) -> str:
    return f"backup-2026-03-01T{hour:02}:00:00.000Z-abcdef2{hour:02}5.physical.enc"


async def create_physical_backup(
    world: World, name: str, hour: int, *, schedule: str | None = None, method: str = "physical", **status: Any
) -> None:
    """A complete physical Backup, as its reconciler leaves it."""
    labels = {"labels": {"matriarch.dev/schedule": schedule}} if schedule else {}
    await world.create("Backup", name, {"cluster": "orders", "method": method}, metadata=labels)
    full_status = {
        "phase": "Complete",
        "backupName": backup_file(hour),
        "finishedAt": f"2026-03-01T{hour:02}:10:00Z",
        "lsn": f"0/{hour}000148",
        "manifestSha256": SHA,
        "postgresVersion": "17.11",
        "systemIdentifier": SYSTEM,
        "store": S3,
        "folder": f"{world.namespace}/orders-{SYSTEM}",
        "keySecret": {"name": "orders-backup-key"},
        **status,
    }
    metadata = {"name": name, "namespace": world.namespace}
    obj = {"kind": "Backup", "metadata": metadata, "status": full_status}
    await world.kube.apply_status(obj, manager="matriarch-controller")


async def create_source_cluster(world: World, **spec: Any) -> None:
    await world.create_store_secret()
    await world.create_cluster(bootstrap={"database": "shop", "owner": "keeper"}, primary="orders-1", **spec)


def restore_spec(source: Object, target: str = "again", **more: Any) -> Object:
    return {"source": source, "target": {"cluster": target}, **more}


async def create_restore_hold(world: World, name: str, uid: str, *, policy: str = "Delete") -> None:
    """Act as the new cluster's reconciler: create the Lease with a restore hold, and the volume that it names."""
    lease = lease_codec.to_manifest(
        lease_changes.initial(f"{name}-1", uid),
        cluster=name,
        namespace=world.namespace,
        renew_time="2026-03-01T02:00:00.000000Z",
        labels=names.labels(name),
        resource_version="",
    )
    lease["metadata"]["annotations"][names.DELETION_POLICY] = policy
    await world.kube.create(lease)
    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    await world.create("PersistentVolumeClaim", f"{name}-1", spec, metadata={"labels": names.labels(name, f"{name}-1")})
    await world.kube.create(
        {
            "apiVersion": "v1",
            "kind": "ServiceAccount",
            "metadata": {"name": f"{name}-backup", "namespace": world.namespace, "labels": names.labels(name)},
        }
    )


async def mark_recovered_cluster_available(world: World, name: str, system: str = NEW_SYSTEM) -> None:
    available = {
        "type": "Available",
        "status": "True",
        "reason": "PrimaryServes",
        "lastTransitionTime": "2026-03-01T02:00:00Z",
    }
    status = {"readyInstances": 1, "systemIdentifier": system, "conditions": [available]}
    obj = {"kind": "DatabaseCluster", "metadata": {"name": name, "namespace": world.namespace}, "status": status}
    await world.kube.apply_status(obj, manager="matriarch-controller")


def recover_result(file: str, *warnings: str) -> Result:
    details = RecoverResult(
        backup_name=file,
        system_identifier=NEW_SYSTEM,
        timeline=3,
        lsn="0/5000148",
        last_commit="2026-03-01T04:00:00.000Z",
        archived_until="2026-03-01T04:01:00.000Z",
        size=30_000_000,
        wal=48_000_000,
    )
    return Result(ok=True, task="recover", reason=Reason.COMPLETED, message="ok", recover=details, warnings=warnings)


def verify_result(file: str) -> Result:
    return backup_result(file, task="verify")


async def lease_of(world: World, name: str) -> LeaseState:
    lease = await world.kube.get("Lease", world.namespace, name)
    assert lease is not None
    return lease_codec.from_manifest(lease).state
