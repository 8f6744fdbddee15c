"""Build the objects of an Import. They lack the cluster label, so the cluster ignores them."""

from __future__ import annotations

import base64
from collections.abc import Mapping

from matriarch.api.cluster.spec import DatabaseCluster
from matriarch.api.online_import import Import
from matriarch.resources import names
from matriarch.resources.blueprint import Object
from matriarch.resources.containers import with_quota_limits
from matriarch.resources.metadata import with_metadata
from matriarch.resources.pod import USER

IMPORT_OF = "matriarch.dev/import-of"
_RBAC = "rbac.authorization.k8s.io"
_QUOTA_MEMORY = "1Gi"  # pg_dump needs memory in proportion to the schema


def worker_name(resource: str) -> str:
    """Return the name of all of the worker's objects."""
    return f"{resource}-import"


def encoded(files: Mapping[str, str]) -> dict[str, str]:
    return {key: base64.b64encode(value.encode()).decode() for key, value in files.items()}


def secret(resource: Import, cluster: DatabaseCluster, name: str, files: Mapping[str, str]) -> Object:
    metadata = {**_metadata(resource), "name": name}
    return with_metadata(cluster, {"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "data": encoded(files)})


def worker(resource: Import, cluster: DatabaseCluster, image: str) -> list[Object]:
    """Build the Deployment and what it needs, except its Secret. Its account reaches only that and its report."""
    name = worker_name(resource.metadata.name)
    rules = [
        {"apiGroups": [""], "resources": ["secrets"], "resourceNames": [name], "verbs": ["get"]},
        {"apiGroups": [""], "resources": ["configmaps"], "resourceNames": [name], "verbs": ["get", "patch"]},
    ]
    binding = {
        "roleRef": {"apiGroup": _RBAC, "kind": "Role", "name": name},
        "subjects": [{"kind": "ServiceAccount", "name": name, "namespace": resource.metadata.namespace}],
    }
    pod = {"labels": _labels(resource) | names.NO_MESH, "annotations": names.NO_MESH_ANNOTATIONS | names.NOT_EVICTED}
    deployment = {
        "replicas": 1,
        "revisionHistoryLimit": 2,
        # A lock in the database admits one worker at a time. `Recreate` would wait for a Pod on a lost node.
        "strategy": {"type": "RollingUpdate", "rollingUpdate": {"maxSurge": 0, "maxUnavailable": 1}},
        "selector": {"matchLabels": {IMPORT_OF: resource.metadata.name}},
        "template": with_metadata(cluster, {"metadata": pod, "spec": _pod(resource, cluster, image)}),
    }
    objects: list[Object] = [
        {"apiVersion": "v1", "kind": "ConfigMap"},
        {"apiVersion": "v1", "kind": "ServiceAccount"},
        {"apiVersion": f"{_RBAC}/v1", "kind": "Role", "rules": rules},
        {"apiVersion": f"{_RBAC}/v1", "kind": "RoleBinding", **binding},
        {"apiVersion": "apps/v1", "kind": "Deployment", "spec": deployment},
    ]
    return [with_metadata(cluster, {**each, "metadata": _metadata(resource)}) for each in objects]


def _labels(resource: Import) -> dict[str, str]:
    return {
        "app.kubernetes.io/name": "matriarch-import",
        "app.kubernetes.io/managed-by": "matriarch",
        IMPORT_OF: resource.metadata.name,
    }


def _metadata(resource: Import) -> Object:
    own = resource.metadata
    owner = {"apiVersion": resource.api_version, "kind": "Import", "name": own.name, "uid": own.uid}
    return {
        "name": worker_name(own.name),
        "namespace": own.namespace,
        "labels": _labels(resource),
        "ownerReferences": names.owned_by(owner),
    }


def _pod(resource: Import, cluster: DatabaseCluster, image: str) -> Object:
    name = worker_name(resource.metadata.name)
    container = {
        "name": "worker",
        "image": image,
        "imagePullPolicy": "IfNotPresent",
        "command": ["python", "-m", "matriarch.online_import.worker", resource.metadata.namespace, name],
        "resources": with_quota_limits({"requests": {"cpu": "100m", "memory": "128Mi"}}, cluster.spec, _QUOTA_MEMORY),
        "securityContext": {
            "allowPrivilegeEscalation": False,
            "readOnlyRootFilesystem": True,
            "capabilities": {"drop": ["ALL"]},
        },
        "volumeMounts": [{"name": "tmp", "mountPath": "/tmp"}],  # noqa: S108 - the Pod's own volume
    }
    inherited = cluster.spec.model_dump(by_alias=True, exclude_none=True, include={"scheduling", "image_pull_secrets"})
    scheduling = {key: value for key, value in inherited.pop("scheduling", {}).items() if key != "spread"}
    return {
        **inherited,
        **scheduling,
        "serviceAccountName": name,
        "enableServiceLinks": False,
        "securityContext": {
            "runAsNonRoot": True,
            "runAsUser": USER,
            "runAsGroup": USER,
            "fsGroup": USER,
            "seccompProfile": {"type": "RuntimeDefault"},
        },
        "containers": [container],
        "volumes": [{"name": "tmp", "emptyDir": {"medium": "Memory"}}],  # it holds keys
    }
