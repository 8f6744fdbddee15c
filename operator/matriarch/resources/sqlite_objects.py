"""Build the PVC, the Pod and the Secret of a SQLite cluster."""

from __future__ import annotations

import hashlib
import json

from matriarch.decide.objects import secret_data
from matriarch.decide.sqlite import report
from matriarch.postgres.monitoring import METRICS_PORT
from matriarch.resources import litestream, monitoring, names, sqlite
from matriarch.resources.blueprint import Blueprint, Object
from matriarch.resources.claim import VERSION, claim
from matriarch.resources.containers import container_security, customize_instance, pod_security
from matriarch.resources.jobs.job import claim_label, store_mounts, store_volumes
from matriarch.resources.litestream import SidecarSettings
from matriarch.resources.metadata import with_metadata
from matriarch.resources.placement import placement
from matriarch.resources.pod import container_resources

CONTAINER = "sqlite"
IDENTIFIER = "matriarch.dev/system-identifier"
"""Annotation on the PVC. It names the folder of the backups, so a cluster that adopts the volume continues there."""
_REQUESTS = {"cpu": "10m", "memory": "64Mi"}
_SIDECAR_REQUESTS = {"cpu": "10m", "memory": "96Mi"}
_NAME_LABEL = {"app.kubernetes.io/name": "sqlite"}


def claim_annotations(b: Blueprint, identifier: str, claim_uid: str) -> dict[str, str]:
    """Return what the PVC records for the time after the DatabaseCluster is deleted.

    The deletion policy counts only on the PVC with `claim_uid`. A copy that a backup tool has restored has another UID,
    and is waiting for its DatabaseCluster.
    """
    return {
        **names.KEPT,
        names.ENGINE: "sqlite",
        IDENTIFIER: identifier,
        names.DELETION_POLICY: b.defaults.deletion_policy,
        names.POLICY_OF: claim_uid,
    }


def new_claim(b: Blueprint, identifier: str) -> Object:
    made = claim(b, sqlite.claim_name(b.name))
    made["metadata"]["labels"] |= _NAME_LABEL
    made["metadata"]["annotations"] |= claim_annotations(b, identifier, "")
    del made["metadata"]["annotations"][VERSION]
    return made


def app_secret(b: Blueprint) -> Object:
    """Build the Secret with `DATABASE_URL`. Like the volume, it outlives the DatabaseCluster."""
    metadata = b.metadata(names.app_secret(b.name), owned=False)
    metadata["labels"] |= _NAME_LABEL
    values = {"DATABASE_URL": sqlite.DATABASE_URL, "uri": sqlite.DATABASE_URL, "path": sqlite.DATABASE_PATH}
    data = secret_data(values)
    made = {"apiVersion": "v1", "kind": "Secret", "type": "Opaque", "metadata": metadata, "data": data}
    return with_metadata(b.cluster, made)


def pod(
    b: Blueprint, *, create_database: bool, prefer_node: str | None = None, sidecar: SidecarSettings | None = None
) -> Object:
    """Build the Pod to create. Without `create_database`, it reports an empty volume instead of filling it."""
    made = _pod(b, sidecar)
    made["metadata"]["annotations"][names.POD_HASH] = pod_hash(b, sidecar)
    if create_database:
        made["spec"]["containers"][0]["command"].append("--create")
    if prefer_node is not None:
        node = {"matchFields": [{"key": "metadata.name", "operator": "In", "values": [prefer_node]}]}
        affinity = made["spec"]["affinity"].setdefault("nodeAffinity", {})
        # The user's preferences must not outweigh this one.
        affinity["preferredDuringSchedulingIgnoredDuringExecution"] = [{"weight": 100, "preference": node}]
    return with_metadata(b.cluster, made)


def pod_hash(b: Blueprint, sidecar: SidecarSettings | None = None) -> str:
    """Hash everything whose change needs a new Pod."""
    restart = b.cluster.metadata.annotations.get(names.RESTART, "")
    text = json.dumps([_pod(b, sidecar)["spec"], restart, b.cluster.spec.service_account_annotations], sort_keys=True)
    return hashlib.sha256(text.encode()).hexdigest()[:16]


def _pod(b: Blueprint, sidecar: SidecarSettings | None) -> Object:
    instance = sqlite.claim_name(b.name)
    metadata = b.metadata(instance, instance=instance)
    metadata["labels"] |= _NAME_LABEL | names.NO_MESH
    metadata["annotations"] = dict(names.NO_MESH_ANNOTATIONS)
    spec = {
        "serviceAccountName": names.backup_account(b.name),
        "automountServiceAccountToken": False,
        "enableServiceLinks": False,
        "securityContext": pod_security(has_data=True),
        "containers": [_container(b)],
        "volumes": [{"name": "tmp", "emptyDir": {}}],
        **placement(b.cluster.spec),
    }
    made = {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}
    if sidecar is not None:
        _add_sidecar(made, b, sidecar)
    sqlite.attach_volume(made, b.name)
    customize_instance(spec, b.cluster.spec)
    return made


def _add_sidecar(made: Object, b: Blueprint, sidecar: SidecarSettings) -> None:
    """Add the container that ships changes. It has no readiness probe, so a failing store leaves the Pod ready."""
    spec = made["spec"]
    main = _container(b)
    container = {
        **{key: main[key] for key in ("image", "imagePullPolicy", "securityContext")},
        "name": litestream.CONTAINER,
        "command": ["python", "-m", "matriarch.engines.sqlite.litestream.sidecar"],
        "env": [{"name": "MATRIARCH_SHIPPING", "value": sidecar.spec}],
        "resources": container_resources(b.cluster.spec.resources, _SIDECAR_REQUESTS),
        "volumeMounts": [*main["volumeMounts"], *store_mounts(sidecar.store_files, sidecar.claim)],
    }
    spec["containers"].append(container)
    spec["volumes"] += store_volumes(sidecar.store_files, sidecar.claim)
    made["metadata"]["labels"] |= claim_label(sidecar.claim)  # Jobs that mount the store prefer this node
    made["metadata"]["annotations"]["kubectl.kubernetes.io/default-container"] = CONTAINER
    litestream.add_program(spec, sidecar.litestream_image)


def _container(b: Blueprint) -> Object:
    monitor = ["--monitor"] if monitoring.settings(b)["enabled"] else []
    return {
        "name": CONTAINER,
        "image": b.image,
        "imagePullPolicy": "IfNotPresent",
        "command": ["python", "-m", "matriarch.engines.sqlite.pod", sqlite.DATABASE_PATH, *monitor],
        "ports": [
            {"name": "status", "containerPort": report.PORT, "protocol": "TCP"},
            {"name": "metrics", "containerPort": METRICS_PORT, "protocol": "TCP"},
        ],
        "readinessProbe": {
            "httpGet": {"path": report.READY_PATH, "port": report.PORT},
            "periodSeconds": 2,
            "timeoutSeconds": 2,
        },
        "resources": container_resources(b.cluster.spec.resources, _REQUESTS),
        "securityContext": container_security(),
        "volumeMounts": [{"name": "tmp", "mountPath": "/tmp"}],  # noqa: S108 - an emptyDir private to this Pod
    }
