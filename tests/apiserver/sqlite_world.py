"""Create SQLite clusters on an API server without nodes, and write what a kubelet would."""

from __future__ import annotations

from matriarch.controller.cluster.reconcile import reconcile_cluster
from matriarch.controller.queue import Key
from matriarch.kube.client import Object
from tests.apiserver.backup_world import IMAGE, S3, World, supply_key

SPEC: Object = {
    "engine": "sqlite",
    "storage": {"size": "1Gi"},
    "backup": {"stores": [S3], "walArchive": {"enabled": False}},
    "bootstrap": {"fromStore": "Never"},  # No node runs the Job that searches the stores.
}


async def require_object(world: World, kind: str, name: str) -> Object:
    found = await world.kube.get(kind, world.namespace, name)
    assert found is not None, f"{kind} {name} does not exist"
    return found


async def reconcile(world: World, name: str = "notes") -> Object:
    """Reconcile the cluster once, and return it, or {} if it is deleted."""
    await reconcile_cluster(Key("DatabaseCluster", world.namespace, name), world.env)
    return await world.kube.get("DatabaseCluster", world.namespace, name) or {}


async def start_pod(world: World, name: str = "notes", *, ip: str = "") -> None:
    """Bind the PVC and make the Pod ready. Without `ip`, the controller has no address to poll."""
    claim = await require_object(world, "PersistentVolumeClaim", f"{name}-1")
    bound = {"status": {"phase": "Bound", "capacity": claim["spec"]["resources"]["requests"]}}
    await world.kube.patch("PersistentVolumeClaim", world.namespace, f"{name}-1", bound, subresource="status")
    container = {"name": "sqlite", "image": IMAGE, "imageID": "", "ready": True, "restartCount": 0}
    status = {
        "phase": "Running",
        "conditions": [{"type": "Ready", "status": "True"}],
        "containerStatuses": [container | {"state": {"running": {}}}],
        **({"podIP": ip, "podIPs": [{"ip": ip}]} if ip else {}),
    }
    if await world.kube.get("Pod", world.namespace, f"{name}-1") is not None:
        await world.kube.patch("Pod", world.namespace, f"{name}-1", {"status": status}, subresource="status")


async def create_resource(world: World, **spec: object) -> None:
    await supply_key(world.kube, world.namespace, "notes", SPEC | spec)
    await world.create("DatabaseCluster", "notes", SPEC | spec)


async def create_sqlite_cluster(world: World, **spec: object) -> Object:
    """Create the cluster `notes`, and return it once it is ready."""
    await create_resource(world, **spec)
    await reconcile(world)
    await start_pod(world)
    return await reconcile(world)
