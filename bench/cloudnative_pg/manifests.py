"""The manifests of CloudNativePG's operator and of a three-instance cluster. Pure.

The cluster matches the Matriarch cluster: the same PostgreSQL image, requests and volumes, one instance per node, and
commits that always wait for one of two standbys.
"""

from __future__ import annotations

from collections.abc import Mapping
from copy import deepcopy

from bench.patroni.manifests import QUICK_WAL
from dev.clients.kubectl import Object

GROUP = "postgresql.cnpg.io"
_UID = 999  # of `postgres` in Matriarch's image

SETTINGS: Mapping[str, Object] = {
    "default": {},
    # The shortest lease that its webhook admits, probes every second, and no long wait for clients or for a shutdown.
    # The liveness probe keeps its default: every second, it restarted a new primary on a busy machine.
    "fastest": {
        "primaryLease": {"leaseDurationSeconds": 3, "renewDeadlineSeconds": 2, "retryPeriodSeconds": 1},
        "probes": {
            "startup": {"periodSeconds": 1},
            "readiness": {"periodSeconds": 1, "timeoutSeconds": 1, "failureThreshold": 1},
        },
        "smartShutdownTimeout": 0,
        "switchoverDelay": 5,
    },
}


def operator_deployment(released: Object, image: str, replicas: int) -> Object:
    """Adapt the Deployment of a release manifest to a local image, with each replica on its own node."""
    deployment = deepcopy(released)
    deployment["spec"]["replicas"] = replicas
    pod = deployment["spec"]["template"]["spec"]
    apart = {"topologyKey": "kubernetes.io/hostname", "labelSelector": deployment["spec"]["selector"]}
    pod["affinity"] = {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [apart]}}
    container = pod["containers"][0]
    container["image"] = image
    container["imagePullPolicy"] = "IfNotPresent"
    container.get("resources", {}).get("limits", {}).pop("cpu", None)  # throttling would prolong its failovers
    for variable in container.get("env", ()):
        if variable["name"] == "OPERATOR_IMAGE_NAME":  # Each instance copies its manager from this image.
            variable["value"] = image
    return deployment


def benchmark_spec(settings: str, size: str, resources: Object) -> Object:
    return {
        "instances": 3,
        "storage": {"size": size},
        "resources": resources,
        "affinity": {"podAntiAffinityType": "required"},
        "postgresql": {
            "synchronous": {"method": "any", "number": 1, "dataDurability": "required"},
            "parameters": QUICK_WAL if settings == "fastest" else {},
        },
        **SETTINGS[settings],
    }


def cluster_objects(name: str, image: str, spec: Object) -> list[Object]:
    """The image comes through a catalog, because `imageName` needs a tag that begins with the major version."""
    common = {"apiVersion": f"{GROUP}/v1", "metadata": {"name": name}}
    image_fields = {
        "imageCatalogRef": {"apiGroup": GROUP, "kind": "ImageCatalog", "name": name, "major": 17},
        "postgresUID": _UID,
        "postgresGID": _UID,
    }
    return [
        {**common, "kind": "ImageCatalog", "spec": {"images": [{"major": 17, "image": image}]}},
        {**common, "kind": "Cluster", "spec": image_fields | spec},
    ]
