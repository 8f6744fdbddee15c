"""Build the objects of an Import. They lack the cluster label, so the cluster ignores them."""

from __future__ import annotations

from collections.abc import Mapping

from matriarch.api.cluster.spec import DatabaseCluster
from matriarch.api.online_import import Import
from matriarch.decide.objects import child_metadata, secret_data
from matriarch.resources import names
from matriarch.resources.blueprint import Object
from matriarch.resources.containers import container_security, with_quota_limits
from matriarch.resources.metadata import with_metadata
from matriarch.resources.rbac import bound_role, policy_rule
from matriarch.resources.worker import deployment_spec, worker_pod

IMPORT_OF = "matriarch.dev/import-of"
_QUOTA_MEMORY = "1Gi"  # pg_dump needs memory in proportion to the schema


def worker_name(resource: str) -> str:
    """Return the name of all of the worker's objects."""
    return f"{resource}-import"


def secret(resource: Import, cluster: DatabaseCluster, name: str, files: Mapping[str, str]) -> Object:
    metadata = child_metadata(resource.reference, name, _labels(resource))
    return with_metadata(
        cluster, {"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "data": secret_data(files)}
    )


def worker(resource: Import, cluster: DatabaseCluster, image: str) -> list[Object]:
    """Build the Deployment and what it needs, except its Secret. Its account reaches only that and its report."""
    name = worker_name(resource.metadata.name)
    rules = [policy_rule("", "secrets", ["get"], [name]), policy_rule("", "configmaps", ["get", "patch"], [name])]
    pod = {"labels": _labels(resource) | names.NO_MESH, "annotations": names.NO_MESH_ANNOTATIONS | names.NOT_EVICTED}
    # A lock in the database admits one worker at a time.
    spec = deployment_spec(cluster, {IMPORT_OF: resource.metadata.name}, pod, _pod(resource, cluster, image))
    metadata = child_metadata(resource.reference, name, _labels(resource))
    objects: list[Object] = [
        {"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata},
        {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": metadata},
        *bound_role(metadata, name, rules),
        {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": metadata, "spec": spec},
    ]
    return [with_metadata(cluster, obj) for obj in objects]


def _labels(resource: Import) -> dict[str, str]:
    return {
        "app.kubernetes.io/name": "matriarch-import",
        "app.kubernetes.io/managed-by": "matriarch",
        IMPORT_OF: resource.metadata.name,
    }


def _pod(resource: Import, cluster: DatabaseCluster, image: str) -> Object:
    name = worker_name(resource.metadata.name)
    container = {
        "name": "worker",
        "image": image,
        "imagePullPolicy": "IfNotPresent",
        "command": ["python", "-m", "matriarch.online_import.worker", resource.metadata.namespace, name],
        "resources": with_quota_limits({"requests": {"cpu": "100m", "memory": "128Mi"}}, cluster.spec, _QUOTA_MEMORY),
        "securityContext": container_security(),
        "volumeMounts": [{"name": "tmp", "mountPath": "/tmp"}],  # noqa: S108 - the Pod's own volume
    }
    tmp = {"name": "tmp", "emptyDir": {"medium": "Memory"}}  # it holds keys
    return worker_pod(cluster, container, [tmp], name)
