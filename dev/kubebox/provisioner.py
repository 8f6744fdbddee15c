"""Create, expand and delete volumes for claims of the class `local`, in place of a CSI driver.

It runs as a separate process (`python -m dev.kubebox.provisioner NAME`) and reconciles all claims and volumes several
times a second, so it can safely be killed between any two steps.
"""

from __future__ import annotations

import sys
import time
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from dev.host import DevError
from dev.kubebox.api import Api, ApiError, Object
from dev.kubebox.names import Cluster, find
from dev.kubebox.volumes import Volume, bytes_of, quantity, size_for

CLASS = "local"
DIRECTORY_CLASS = "directory"
PROVISIONER = "matriarch.dev/local"
INTERVAL = 0.25  # seconds between two rounds


def storage_class() -> Object:
    """The default class: bound where the pod is scheduled, growable, deleted with its claim."""
    return {
        "apiVersion": "storage.k8s.io/v1",
        "kind": "StorageClass",
        "metadata": {"name": CLASS, "annotations": {"storageclass.kubernetes.io/is-default-class": "true"}},
        "provisioner": PROVISIONER,
        "volumeBindingMode": "WaitForFirstConsumer",
        "allowVolumeExpansion": True,
        "reclaimPolicy": "Delete",
    }


def directory_class() -> Object:
    """A class like local-path, which a test can create: plain directories on the host's disk that cannot expand."""
    return storage_class() | {"metadata": {"name": DIRECTORY_CLASS}, "allowVolumeExpansion": False}


@dataclass(frozen=True, slots=True)
class PendingActions:
    """The actions that one reconcile round must take."""

    make: list[Object]  # claims
    grow: list[tuple[Object, Object]]  # claims with their volumes
    remove: list[Object]  # volumes


def work(claims: list[Object], volumes: list[Object]) -> PendingActions:
    """Decide which volumes to create, expand and delete. Pure."""
    by_name = {v["metadata"]["name"]: v for v in volumes}
    actions = PendingActions([], [], [])
    for claim in claims:
        spec = claim["spec"]
        meta = claim["metadata"]
        if spec.get("storageClassName") not in (CLASS, DIRECTORY_CLASS) or "deletionTimestamp" in meta:
            continue
        volume = by_name.get(spec.get("volumeName") or volume_name(claim))
        if volume is None:
            if not spec.get("volumeName") and selected_node(claim):
                actions.make.append(claim)
        elif claim.get("status", {}).get("phase") == "Bound" and _requested_bytes(claim) > bytes_of(
            min(volume["spec"]["capacity"]["storage"], claim["status"]["capacity"]["storage"], key=bytes_of)
        ):
            actions.grow.append((claim, volume))
    for volume in volumes:
        spec = volume["spec"]
        if (
            spec.get("storageClassName") in (CLASS, DIRECTORY_CLASS)
            and spec.get("persistentVolumeReclaimPolicy") == "Delete"
            and volume.get("status", {}).get("phase") == "Released"
        ):
            actions.remove.append(volume)
    return actions


def volume_name(claim: Object) -> str:
    """The name of the volume that is made for a claim."""
    return f"pvc-{claim['metadata']['uid']}"


def selected_node(claim: Object) -> str:
    """The node that the scheduler chose for a claim, or nothing."""
    annotations: dict[str, str] = claim["metadata"].get("annotations") or {}
    return annotations.get("volume.kubernetes.io/selected-node", "")


def _requested_bytes(claim: Object) -> int:
    return bytes_of(claim["spec"]["resources"]["requests"]["storage"])


def persistent_volume(claim: Object, size: int, path: Path) -> Object:
    """The volume object for a claim, usable on the node that was selected and nowhere else."""
    meta = claim["metadata"]
    node = {"key": "kubernetes.io/hostname", "operator": "In", "values": [selected_node(claim)]}
    return {
        "apiVersion": "v1",
        "kind": "PersistentVolume",
        "metadata": {
            "name": volume_name(claim),
            # Without this, Kubernetes would try to delete the volume itself, and fail.
            "annotations": {"pv.kubernetes.io/provisioned-by": PROVISIONER},
        },
        "spec": {
            "capacity": {"storage": quantity(size)},
            "accessModes": claim["spec"]["accessModes"],
            "storageClassName": claim["spec"]["storageClassName"],
            "persistentVolumeReclaimPolicy": "Delete",
            "local": {"path": str(path)},
            "claimRef": {
                "apiVersion": "v1",
                "kind": "PersistentVolumeClaim",
                "name": meta["name"],
                "namespace": meta["namespace"],
                "uid": meta["uid"],
            },
            "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [node]}]}},
        },
    }


def _volume(cluster: Cluster, node: str, name: str) -> Volume:
    return Volume(cluster.folder / "volumes" / node / name)


def make(cluster: Cluster, api: Api, claim: Object) -> None:
    """Create a file system and its PersistentVolume for a claim."""
    size = size_for(_requested_bytes(claim))
    volume = _volume(cluster, cluster.node(selected_node(claim)).name, volume_name(claim))
    if claim["spec"]["storageClassName"] == DIRECTORY_CLASS:
        volume.mount.mkdir(parents=True, exist_ok=True)
    else:
        volume.make(size)
    api.call("POST", "/api/v1/persistentvolumes", persistent_volume(claim, size, volume.mount))


def grow(api: Api, claim: Object, volume: Object) -> None:
    """Expand the file system, then update the claim's status, and then the PersistentVolume.

    The kubelet compares the two objects. This order keeps it from attempting a resize of its own.
    """
    size = size_for(_requested_bytes(claim))
    Volume(Path(volume["spec"]["local"]["path"]).parent).grow(size)
    meta = claim["metadata"]
    path = f"/api/v1/namespaces/{meta['namespace']}/persistentvolumeclaims/{meta['name']}"
    merge = "application/merge-patch+json"
    status = {
        "capacity": {"storage": quantity(size)},
        "conditions": None,
        "allocatedResources": None,
        "allocatedResourceStatuses": None,
    }
    api.call("PATCH", f"{path}/status", {"status": status}, merge)
    api.call(
        "PATCH",
        f"/api/v1/persistentvolumes/{volume['metadata']['name']}",
        {"spec": {"capacity": {"storage": quantity(size)}}},
        merge,
    )


def remove(api: Api, volume: Object) -> None:
    """Delete a released volume's file system, and then its PersistentVolume."""
    Volume(Path(volume["spec"]["local"]["path"]).parent).remove()
    api.call("DELETE", f"/api/v1/persistentvolumes/{volume['metadata']['name']}")


def reconcile_once(cluster: Cluster, api: Api) -> None:
    """Reconcile once. A failed action does not prevent the others."""
    todo = work(api.items("/api/v1/persistentvolumeclaims"), api.items("/api/v1/persistentvolumes"))
    steps = [
        *(partial(make, cluster, api, claim) for claim in todo.make),
        *(partial(grow, api, claim, volume) for claim, volume in todo.grow),
        *(partial(remove, api, volume) for volume in todo.remove),
    ]
    for step in steps:
        try:
            step()
        except ApiError as e:
            if e.status not in {404, 409}:  # the cached list may be stale
                print(e, flush=True)
        except DevError as e:
            print(e, flush=True)
            time.sleep(1)


def main() -> None:
    cluster = find(sys.argv[1])
    api = Api(cluster, "provisioner")
    while True:
        try:
            reconcile_once(cluster, api)
        except (OSError, DevError) as e:
            print(e, flush=True)
            time.sleep(1)
        time.sleep(INTERVAL)


if __name__ == "__main__":
    main()
