"""Build the Pod of one instance (docs/internals/architecture.md, "A database pod").

An annotation holds a hash of the desired Pod. If it differs from the running Pod's, the rolling update replaces that
Pod. Values that are not part of the desired state, such as the PVC's UID, are therefore left out of the hash.
"""

from __future__ import annotations

import json

from matriarch.api.cluster.pooler import PoolerResources
from matriarch.api.cluster.spec import Resources
from matriarch.common.digests import short_digest
from matriarch.resources import archive, monitoring, names
from matriarch.resources.architecture import pin_instance
from matriarch.resources.blueprint import Blueprint, Object
from matriarch.resources.containers import container_security, customize_instance, pod_security, secret_volume
from matriarch.resources.metadata import with_metadata
from matriarch.resources.placement import anti_affinity, placement, with_pod_affinity

CONTAINER = "postgres"
# Seconds. This covers a switchover and the shutdown after a failed one, or a single instance's final checkpoint.
GRACE = 90
# Without requests, the database would be the kernel's first choice to kill.
_DEFAULT_REQUESTS = {"cpu": "100m", "memory": "256Mi"}


def pod(blueprint: Blueprint, instance: str, claim_uid: str, architecture: str | None = None) -> Object:
    """Build the Pod to create. `architecture` is that of the data, if it is known."""
    spec = _spec(blueprint, instance)
    pin_instance(spec, blueprint.name, architecture)
    restart = blueprint.cluster.metadata.annotations.get(names.RESTART, "")
    # The Pod needs a controller reference, or `kubectl drain` would refuse to drain its node.
    metadata = blueprint.metadata(instance, instance=instance)
    metadata["annotations"] = {
        names.POD_HASH: pod_hash(blueprint, instance),
        names.IMAGE: blueprint.image,
        **names.NO_MESH_ANNOTATIONS,
    }
    metadata["labels"] |= names.NO_MESH | archive.pod_labels(blueprint)
    _ignore_temporary_instance(spec["affinity"]["podAntiAffinity"])  # not part of the hash
    if _may_share_node(blueprint, instance):
        metadata["labels"][names.TEMPORARY_LABEL] = "true"
    if restart:
        metadata["annotations"][names.RESTART] = restart
    container = spec["containers"][0]
    source = blueprint.defaults.replica.secret if blueprint.defaults.replica is not None else ""
    own = {"MATRIARCH_CLAIM_UID": claim_uid, "MATRIARCH_SOURCE_SECRET": source or ""}  # not part of the hash
    container["env"] = [*container["env"], *({"name": name, "value": value} for name, value in own.items() if value)]
    return with_metadata(blueprint.cluster, {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec})


def _may_share_node(blueprint: Blueprint, instance: str) -> bool:
    """A temporary instance without a vote needs no node of its own, so three nodes can replace three volumes."""
    return instance == blueprint.temporary_instance and instance in blueprint.defaults.cascading


def _ignore_temporary_instance(anti_affinity: Object) -> None:
    """Keep it from pushing two other instances onto one node, where their new volumes would hold them for good."""
    preferred = anti_affinity.get("preferredDuringSchedulingIgnoredDuringExecution", ())
    required = anti_affinity.get("requiredDuringSchedulingIgnoredDuringExecution", ())
    for term in (*required, *(weighted["podAffinityTerm"] for weighted in preferred)):
        expressions = term["labelSelector"].setdefault("matchExpressions", [])
        expressions.append({"key": names.TEMPORARY_LABEL, "operator": "DoesNotExist"})


def pod_hash(blueprint: Blueprint, instance: str) -> str:
    """Hash the desired Pod spec, which a running Pod cannot adopt, and the settings of its cloud identity.

    Those are included because cloud providers read them only when a Pod is created.
    """
    text = json.dumps(_spec(blueprint, instance), sort_keys=True)
    if given := blueprint.cluster.spec.service_account_annotations:
        text += json.dumps(given, sort_keys=True)
    text += "".join(archive.pod_labels(blueprint))
    return short_digest(text)


def _spec(blueprint: Blueprint, instance: str) -> Object:
    spread = blueprint.cluster.spec.scheduling.spread if blueprint.cluster.spec.scheduling else None
    spec: Object = {
        "serviceAccountName": blueprint.name,
        "hostname": instance,
        "subdomain": names.members_service(blueprint.name),
        "enableServiceLinks": False,
        "terminationGracePeriodSeconds": GRACE,
        "securityContext": pod_security(blueprint.cluster.spec.se_linux_options, has_data=True),
        "containers": [_container(blueprint, instance)],
        "volumes": _volumes(blueprint, instance),
        **placement(blueprint.cluster.spec, anti_affinity(spread, names.selector(blueprint.name))),
    }
    if _may_share_node(blueprint, instance):
        spec["affinity"]["podAntiAffinity"] = {}
    spec["affinity"] = with_pod_affinity(spec["affinity"], blueprint.cluster.spec.scheduling)
    return customize_instance(spec, blueprint.cluster.spec)


def _container(blueprint: Blueprint, instance: str) -> Object:
    return {
        "name": CONTAINER,
        "image": blueprint.image,
        "imagePullPolicy": "IfNotPresent",
        "env": [
            {"name": "MATRIARCH_CLUSTER", "value": blueprint.name},
            {"name": "MATRIARCH_NAMESPACE", "value": blueprint.namespace},
            {"name": "MATRIARCH_INSTANCE", "value": instance},
            {"name": "MATRIARCH_GRACE_SECONDS", "value": str(GRACE)},
            _from_pod("MATRIARCH_POD_IP", "status.podIP"),
            _from_pod("MATRIARCH_POD_UID", "metadata.uid"),
            _from_pod("MATRIARCH_NODE", "spec.nodeName"),
        ],
        "ports": [
            {"name": "postgres", "containerPort": 5432, "protocol": "TCP"},
            {"name": "agent", "containerPort": 7443, "protocol": "TCP"},
            {"name": "probes", "containerPort": 7080, "protocol": "TCP"},
            {"name": "heartbeat", "containerPort": 7431, "protocol": "UDP"},
            {"name": "presence", "containerPort": 7432, "protocol": "TCP"},
            *monitoring.PORTS,
        ],
        # There is no startup probe, because recovery can take hours. The liveness probe checks only PID 1 and never the
        # database, so that an overloaded primary is not killed for being slow.
        "readinessProbe": {
            "httpGet": {"path": "/readyz", "port": 7080},
            "periodSeconds": 1,
            "timeoutSeconds": 2,
            "failureThreshold": 3,
        },
        "livenessProbe": {
            "tcpSocket": {"port": 7432},
            "initialDelaySeconds": 20,
            "periodSeconds": 20,
            "timeoutSeconds": 5,
            "failureThreshold": 3,
        },
        "resources": container_resources(blueprint.cluster.spec.resources, _DEFAULT_REQUESTS),
        "securityContext": container_security(),
        "volumeMounts": [
            {"name": "data", "mountPath": "/var/lib/matriarch"},
            {"name": "run", "mountPath": "/run/matriarch"},
            {"name": "tmp", "mountPath": "/tmp"},  # noqa: S108 - an emptyDir private to this Pod
            {"name": "shm", "mountPath": "/dev/shm"},  # noqa: S108 - as above
            {"name": "tls", "mountPath": "/etc/matriarch/tls", "readOnly": True},
            {"name": "app", "mountPath": "/etc/matriarch/app", "readOnly": True},
            {"name": "superuser", "mountPath": "/etc/matriarch/superuser", "readOnly": True},
            {"name": "insights", "mountPath": "/etc/matriarch/insights", "readOnly": True},
            *(
                [{"name": "source", "mountPath": "/etc/matriarch/source", "readOnly": True}]
                if blueprint.defaults.replica and blueprint.defaults.replica.secret
                else []
            ),
            *archive.mounts(blueprint),
        ],
    }


def _from_pod(name: str, path: str) -> Object:
    return {"name": name, "valueFrom": {"fieldRef": {"fieldPath": path}}}


def container_resources(desired: Resources | PoolerResources | None, default_requests: dict[str, str]) -> Object:
    limits = dict(desired.limits or {}) if desired else {}
    # Kubernetes uses a limit as the request if none is set. A default request could exceed the user's limit.
    requests = {k: v for k, v in default_requests.items() if k not in limits}
    requests |= (desired.requests if desired else None) or {}
    return {"requests": requests, **({"limits": limits} if limits else {})}


def _volumes(blueprint: Blueprint, instance: str) -> list[Object]:
    return [
        {"name": "data", "persistentVolumeClaim": {"claimName": instance}},
        {"name": "run", "emptyDir": {"medium": "Memory", "sizeLimit": "64Mi"}},
        {"name": "tmp", "emptyDir": {}},
        {"name": "shm", "emptyDir": {"medium": "Memory"}},
        secret_volume("tls", names.instance_tls(instance)),
        secret_volume("app", blueprint.app_secret),
        secret_volume("superuser", blueprint.superuser_secret, optional=True),
        secret_volume("insights", names.insights_secret(blueprint.name), optional=True),
        # Optional, so that a promoted cluster can start without the credentials for its former source.
        *(
            [secret_volume("source", blueprint.defaults.replica.secret, optional=True)]
            if blueprint.defaults.replica and blueprint.defaults.replica.secret
            else []
        ),
        *archive.volumes(blueprint),
    ]
