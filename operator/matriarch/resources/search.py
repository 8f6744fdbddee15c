"""Build the Secret and the Deployment of a SearchIndex. They lack the cluster label, so the cluster ignores them."""

from __future__ import annotations

from collections.abc import Mapping

from matriarch.api.cluster.spec import DatabaseCluster
from matriarch.api.search import SearchIndex
from matriarch.common.digests import short_digest
from matriarch.decide.objects import child_metadata, secret_data
from matriarch.postgres.monitoring import METRICS_PORT
from matriarch.resources import names
from matriarch.resources.blueprint import Object
from matriarch.resources.containers import container_security, with_quota_limits
from matriarch.resources.metadata import with_metadata
from matriarch.resources.worker import deployment_spec, worker_pod

SEARCH_OF = "matriarch.dev/search-of"
DELETE_INDEX = "matriarch.dev/delete-index"
"""The Pod annotation that makes the worker delete the index. It is otherwise set to be empty, because a new
SearchIndex can inherit the Deployment of a deleted one."""
FOLDER = "/etc/matriarch/search"
CREDENTIAL_KEYS = ("username", "password", "apiKey")
_MEMORY = "256Mi"


def name(index: str) -> str:
    """Return the name of the Deployment and of the Secret."""
    return f"{index}-search"


def secret(index: SearchIndex, cluster: DatabaseCluster, files: Mapping[str, str]) -> Object:
    data = secret_data(files)
    return with_metadata(cluster, {"apiVersion": "v1", "kind": "Secret", "metadata": _metadata(index), "data": data})


def deployment(index: SearchIndex, cluster: DatabaseCluster, image: str, config: str) -> Object:
    """A change of `config` restarts the worker. It reads certificates and credentials again for each connection."""
    metadata = {"labels": _labels(index), "annotations": {names.POD_HASH: _digest(config), DELETE_INDEX: ""}}
    # The slot admits one worker at a time.
    spec = deployment_spec(cluster, {SEARCH_OF: index.metadata.name}, metadata, _pod(index, cluster, image))
    metadata = {**_metadata(index), "annotations": {names.POD_HASH: _digest(repr(spec))}}
    return with_metadata(cluster, {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": metadata, "spec": spec})


def _digest(text: str) -> str:
    return short_digest(text)


def _labels(index: SearchIndex) -> dict[str, str]:
    return {
        "app.kubernetes.io/name": "matriarch-search",
        "app.kubernetes.io/instance": index.metadata.name,
        "app.kubernetes.io/managed-by": "matriarch",
        SEARCH_OF: index.metadata.name,
    }


def _metadata(index: SearchIndex) -> Object:
    return child_metadata(index.reference, name(index.metadata.name), _labels(index))


def _pod(index: SearchIndex, cluster: DatabaseCluster, image: str) -> Object:
    target = index.spec.target
    secrets: dict[str, Object] = {"postgres": {"secretName": name(index.metadata.name)}}
    if target.credentials:
        items = [{"key": key, "path": key} for key in CREDENTIAL_KEYS]
        secrets["credentials"] = {"secretName": target.credentials.secret_name, "items": items, "optional": True}
    if target.ca:
        items = [{"key": target.ca.key or "ca.crt", "path": "ca.crt"}]
        secrets["target-ca"] = {"secretName": target.ca.secret_name, "items": items}
    fields = {"POD_IP": "status.podIP", "MATRIARCH_DELETE_INDEX": f"metadata.annotations['{DELETE_INDEX}']"}
    resources = {"requests": {"cpu": "50m", "memory": "96Mi"}, "limits": {"memory": _MEMORY}}
    container = {
        "name": "worker",
        "image": image,
        "imagePullPolicy": "IfNotPresent",
        "command": ["python", "-m", "matriarch.search", FOLDER, "$(POD_IP)", str(METRICS_PORT)],
        "env": [{"name": key, "valueFrom": {"fieldRef": {"fieldPath": path}}} for key, path in fields.items()],
        "ports": [{"name": "status", "containerPort": METRICS_PORT, "protocol": "TCP"}],
        "readinessProbe": {"httpGet": {"path": "/status", "port": METRICS_PORT}, "timeoutSeconds": 5},
        "resources": with_quota_limits(resources, cluster.spec, _MEMORY),
        "securityContext": container_security(),
        "volumeMounts": [
            {"name": "tmp", "mountPath": "/tmp"},  # noqa: S108 - the Pod's own volume
            *({"name": volume, "mountPath": f"{FOLDER}/{volume}", "readOnly": True} for volume in secrets),
        ],
    }
    volumes = [{"name": volume, "secret": {**source, "defaultMode": 0o440}} for volume, source in secrets.items()]
    return worker_pod(cluster, container, [{"name": "tmp", "emptyDir": {}}, *volumes])
