"""Build the PVC, the Pod and the Secret of a SQLite cluster."""

from __future__ import annotations

import json

from matriarch.common.digests import short_digest
from matriarch.decide.objects import secret_data
from matriarch.decide.sqlite import report
from matriarch.postgres.monitoring import METRICS_PORT
from matriarch.resources import litestream, monitoring, names, sqlite
from matriarch.resources.blueprint import Blueprint, Object
from matriarch.resources.claim import VERSION, claim
from matriarch.resources.containers import container_security, customize_instance, pod_security
from matriarch.resources.escaping import escape_json
from matriarch.resources.jobs.job import KEY_PATH, claim_label, store_mounts, store_volumes
from matriarch.resources.litestream import SidecarSettings
from matriarch.resources.metadata import with_metadata
from matriarch.resources.placement import placement, set_preferred_node
from matriarch.resources.pod import container_resources
from matriarch.resources.store_secrets import projected_volume

CONTAINER = "sqlite"
PAGES_CONTAINER = "shipping"
PAGES_RUN_PATH = "/run/shipping"
"""An emptyDir with that container's state. `jobs/shipping_spec.py` defines the same path for the Pod."""
IDENTIFIER = "matriarch.dev/system-identifier"
"""Annotation on the PVC. It names the folder of the backups, so a cluster that adopts the volume continues there."""
_REQUESTS = {"cpu": "10m", "memory": "64Mi"}
_SIDECAR_REQUESTS = {"cpu": "10m", "memory": "96Mi"}
_NAME_LABEL = {"app.kubernetes.io/name": "sqlite"}


def claim_annotations(blueprint: Blueprint, identifier: str, claim_uid: str) -> dict[str, str]:
    """Return what the PVC records for the time after the DatabaseCluster is deleted.

    The deletion policy counts only on the PVC with `claim_uid`. A copy that a backup tool has restored has another UID,
    and is waiting for its DatabaseCluster.
    """
    return {
        **names.KEPT,
        names.ENGINE: "sqlite",
        IDENTIFIER: identifier,
        names.DELETION_POLICY: blueprint.defaults.deletion_policy,
        names.POLICY_OF: claim_uid,
    }


def new_claim(blueprint: Blueprint, identifier: str) -> Object:
    manifest = claim(blueprint, sqlite.claim_name(blueprint.name))
    manifest["metadata"]["labels"] |= _NAME_LABEL
    manifest["metadata"]["annotations"] |= claim_annotations(blueprint, identifier, "")
    del manifest["metadata"]["annotations"][VERSION]
    return manifest


def app_secret(blueprint: Blueprint) -> Object:
    """Build the Secret with `DATABASE_URL`. Like the volume, it outlives the DatabaseCluster."""
    metadata = blueprint.metadata(names.app_secret(blueprint.name), owned=False)
    metadata["labels"] |= _NAME_LABEL
    data = secret_data(sqlite.SECRET_VALUES)
    manifest = {"apiVersion": "v1", "kind": "Secret", "type": "Opaque", "metadata": metadata, "data": data}
    return with_metadata(blueprint.cluster, manifest)


def pod(
    blueprint: Blueprint,
    *,
    create_database: bool,
    prefer_node: str | None = None,
    sidecar: SidecarSettings | None = None,
) -> Object:
    """Build the Pod to create. Without `create_database`, it reports an empty volume instead of filling it."""
    manifest = _pod(blueprint, sidecar)
    manifest["metadata"]["annotations"][names.POD_HASH] = pod_hash(blueprint, sidecar)
    if create_database:
        manifest["spec"]["containers"][0]["command"].append("--create")
    if prefer_node is not None:
        set_preferred_node(manifest["spec"], prefer_node)
    return with_metadata(blueprint.cluster, manifest)


def pod_hash(blueprint: Blueprint, sidecar: SidecarSettings | None = None) -> str:
    """Hash everything whose change needs a new Pod."""
    restart = blueprint.cluster.metadata.annotations.get(names.RESTART, "")
    text = json.dumps(
        [_pod(blueprint, sidecar)["spec"], restart, blueprint.cluster.spec.service_account_annotations], sort_keys=True
    )
    return short_digest(text)


def _pod(blueprint: Blueprint, sidecar: SidecarSettings | None) -> Object:
    instance = sqlite.claim_name(blueprint.name)
    metadata = blueprint.metadata(instance, instance=instance)
    metadata["labels"] |= _NAME_LABEL | names.NO_MESH
    metadata["annotations"] = dict(names.NO_MESH_ANNOTATIONS)
    spec = {
        "serviceAccountName": names.backup_account(blueprint.name),
        "automountServiceAccountToken": False,
        "enableServiceLinks": False,
        "securityContext": pod_security(blueprint.cluster.spec.se_linux_options, has_data=True),
        "containers": [_container(blueprint)],
        "volumes": [{"name": "tmp", "emptyDir": {}}],
        **placement(blueprint.cluster.spec),
    }
    manifest = {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}
    if sidecar is not None:
        _add_sidecar(manifest, blueprint, sidecar)
    sqlite.attach_volume(manifest, blueprint.name)
    customize_instance(spec, blueprint.cluster.spec)
    return manifest


def _add_sidecar(manifest: Object, blueprint: Blueprint, sidecar: SidecarSettings) -> None:
    """Add the container that ships changes. It has no readiness probe, so a failing store leaves the Pod ready."""
    spec = manifest["spec"]
    main = _container(blueprint)
    container = {
        **{key: main[key] for key in ("image", "imagePullPolicy", "securityContext")},
        "name": litestream.CONTAINER,
        "command": ["python", "-m", "matriarch.engines.sqlite.litestream.sidecar"],
        "env": [{"name": "MATRIARCH_SHIPPING", "value": escape_json(sidecar.spec)}],
        "resources": container_resources(blueprint.cluster.spec.resources, _SIDECAR_REQUESTS),
        "volumeMounts": [*main["volumeMounts"], *store_mounts(sidecar.store_files, sidecar.claim)],
    }
    spec["containers"].append(container)
    spec["volumes"] += store_volumes(sidecar.store_files, sidecar.claim)
    manifest["metadata"]["labels"] |= claim_label(sidecar.claim)  # Jobs that mount the store prefer this node
    manifest["metadata"]["annotations"]["kubectl.kubernetes.io/default-container"] = CONTAINER
    if sidecar.litestream_image is not None:
        litestream.add_program(spec, sidecar.litestream_image)
        return
    container |= {"name": PAGES_CONTAINER, "command": ["python", "-m", "matriarch.engines.sqlite.pages"]}
    manifest["metadata"]["labels"] |= sidecar.labels
    spec["volumes"].append({"name": "shipping", "emptyDir": {}})
    for each in spec["containers"]:
        each["volumeMounts"].append({"name": "shipping", "mountPath": PAGES_RUN_PATH})
    if sidecar.key_files:
        spec["volumes"].append(projected_volume("key", sidecar.key_files))
        container["volumeMounts"].append({"name": "key", "mountPath": KEY_PATH, "readOnly": True})


def _container(blueprint: Blueprint) -> Object:
    monitor = ["--monitor"] if monitoring.settings(blueprint)["enabled"] else []
    return {
        "name": CONTAINER,
        "image": blueprint.image,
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
        "resources": container_resources(blueprint.cluster.spec.resources, _REQUESTS),
        "securityContext": container_security(),
        "volumeMounts": [{"name": "tmp", "mountPath": "/tmp"}],  # noqa: S108 - an emptyDir private to this Pod
    }
