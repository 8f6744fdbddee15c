"""Build the pooler's objects.

Each endpoint (`rw` or `ro`) has a Deployment, a Service and a PodDisruptionBudget. The endpoints
share a ConfigMap and RBAC objects.

Pooler Pods do not have the cluster label, so that selectors for database instances never match them. A running pooler
reloads its ConfigMap, so changing the settings disconnects no client.
"""

from __future__ import annotations

import json

from matriarch.api.cluster.defaults import PoolerDefaults
from matriarch.common.digests import short_digest
from matriarch.postgres.config.pgbouncer import Pool, render
from matriarch.postgres.config.pgbouncer_parameters import READ_AT_START, client_tls
from matriarch.postgres.import_route import route_secret
from matriarch.postgres.monitoring import METRICS_PORT
from matriarch.resources import names
from matriarch.resources.blueprint import Blueprint, Object
from matriarch.resources.containers import container_security, pod_security, with_quota_limits
from matriarch.resources.placement import anti_affinity, placement, with_pod_affinity
from matriarch.resources.pod import container_resources
from matriarch.resources.rbac import bound_role, policy_rule
from matriarch.resources.services import exposure

PORT = 5432
CONTROL_PORT = 7443
PROBES_PORT = 7080
SETTINGS = "/etc/matriarch/pooler"
TLS = "/etc/matriarch/tls"
RUN = "/run/matriarch"
GRACE = 60
"""The termination grace period in seconds. The pooler first waits for clients to disconnect, and then only for open
transactions.
"""
COMMAND = ("python", "-m", "matriarch.agent.pooler.main")
_DEFAULT_REQUESTS = {"cpu": "50m", "memory": "64Mi"}


def pooler(blueprint: Blueprint) -> list[Object]:
    """Build all pooler objects except the certificate. The list is empty if the cluster has no pooler."""
    defaults = blueprint.defaults.pooler
    if defaults is None:
        return []
    manifests = [*_account(blueprint, defaults), _settings(blueprint, defaults)]
    for suffix in defaults.suffixes:
        manifests += [_deployment(blueprint, defaults, suffix), _service(blueprint, suffix)]
        if defaults.instances > 1 and blueprint.cluster.spec.disruption_budget is not False:
            manifests.append(_budget(blueprint, suffix))
    return manifests


def settings(b: Blueprint, defaults: PoolerDefaults, suffix: str) -> str:
    """Render pgbouncer.ini for the `rw` or `ro` pooler."""
    pool = Pool(
        host=f"{b.name}-{suffix}.{b.namespace}.svc",
        mode=defaults.pool_mode,
        minimum=defaults.min_connections,
        maximum=defaults.max_connections,
        clients=defaults.max_clients,
        acquire=defaults.acquire_timeout_milliseconds,
        connect=defaults.connect_timeout_milliseconds,
        idle=defaults.idle_timeout_milliseconds,
        lifetime=defaults.lifetime_milliseconds,
        reset=defaults.reset_sessions,
        read_only=suffix == "ro",
        parameters=defaults.parameters,
        client_tls=client_tls(b.defaults.parameters),
    )
    return render(pool, socket_dir=RUN, tls_folder=TLS)


def hosts(blueprint: Blueprint) -> frozenset[str]:
    """Return the DNS names for the pooler's certificate."""
    host_names = set()
    for suffix in ("rw", "ro"):
        name = names.pooler_service(blueprint.name, suffix)
        host_names |= {
            name,
            f"{name}.{blueprint.namespace}",
            f"{name}.{blueprint.namespace}.svc",
            f"{name}.{blueprint.namespace}.svc.cluster.local",
        }
    return frozenset(host_names)


def _metadata(blueprint: Blueprint, name: str) -> Object:
    metadata = blueprint.metadata(name)
    metadata["labels"] |= {"app.kubernetes.io/component": "pooler"}
    return metadata


def _settings(blueprint: Blueprint, defaults: PoolerDefaults) -> Object:
    return {
        "apiVersion": "v1",
        "kind": "ConfigMap",
        "metadata": _metadata(blueprint, names.pooler(blueprint.name)),
        "data": {f"pgbouncer-{suffix}.ini": settings(blueprint, defaults, suffix) for suffix in defaults.suffixes},
    }


def _account(blueprint: Blueprint, defaults: PoolerDefaults) -> list[Object]:
    """Build the pooler's RBAC objects. It may only read its EndpointSlices, its ConfigMap and an Import's route."""
    name = names.pooler(blueprint.name)
    read = ["get", "list", "watch"]
    rules = [
        policy_rule(
            "discovery.k8s.io", "endpointslices", read, [f"{blueprint.name}-{suffix}" for suffix in defaults.suffixes]
        ),
        policy_rule("", "secrets", read, [route_secret(blueprint.name)]),
        policy_rule("", "configmaps", read, [name]),
    ]
    account = {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": _metadata(blueprint, name)}
    return [account, *bound_role(_metadata(blueprint, name), name, rules)]


def _service(blueprint: Blueprint, suffix: str) -> Object:
    metadata = _metadata(blueprint, names.pooler_service(blueprint.name, suffix))
    # Kubernetes copies this label to the EndpointSlices, where the agents look for it.
    metadata["labels"][names.POOLER_LABEL] = suffix
    port = {"name": "postgres", "port": PORT, "protocol": "TCP", "targetPort": PORT}
    spec = {
        **exposure(blueprint, metadata["name"]),
        "selector": names.pooler_selector(blueprint.name, suffix),
        "ports": [port],
        # A cancel request uses a new connection, which must reach the PgBouncer that runs the query.
        "sessionAffinity": "ClientIP",
    }
    return {"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": spec}


def _budget(blueprint: Blueprint, suffix: str) -> Object:
    return {
        "apiVersion": "policy/v1",
        "kind": "PodDisruptionBudget",
        "metadata": _metadata(blueprint, names.pooler_service(blueprint.name, suffix)),
        "spec": {"maxUnavailable": 1, "selector": {"matchLabels": names.pooler_selector(blueprint.name, suffix)}},
    }


def _deployment(blueprint: Blueprint, defaults: PoolerDefaults, suffix: str) -> Object:
    selector = names.pooler_selector(blueprint.name, suffix)
    at_start = {
        f"matriarch.dev/{name}": defaults.parameters[name] for name in READ_AT_START if name in defaults.parameters
    }
    spec: Object = {
        "replicas": defaults.instances,
        "revisionHistoryLimit": 2,
        "selector": {"matchLabels": selector},
        "strategy": {"type": "RollingUpdate", "rollingUpdate": {"maxUnavailable": 0, "maxSurge": 1}},
        "template": {
            "metadata": {
                "labels": {
                    "app.kubernetes.io/name": "pgbouncer",
                    "app.kubernetes.io/instance": blueprint.name,
                    "app.kubernetes.io/managed-by": "matriarch",
                    **selector,
                    **names.NO_MESH,
                },
                "annotations": {**names.NO_MESH_ANNOTATIONS, **at_start},
            },
            "spec": _pod(blueprint, defaults, suffix),
        },
    }
    metadata = _metadata(blueprint, names.pooler_service(blueprint.name, suffix))
    text = json.dumps(spec, sort_keys=True)
    metadata["annotations"] = {names.POD_HASH: short_digest(text)}
    return {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": metadata, "spec": spec}


def _pod(blueprint: Blueprint, defaults: PoolerDefaults, suffix: str) -> Object:
    return {
        "serviceAccountName": names.pooler(blueprint.name),
        "enableServiceLinks": False,
        "terminationGracePeriodSeconds": GRACE,
        "securityContext": pod_security(blueprint.cluster.spec.se_linux_options),
        "containers": [_container(blueprint, suffix)],
        "volumes": [
            {"name": "run", "emptyDir": {"medium": "Memory", "sizeLimit": "16Mi"}},
            {"name": "tmp", "emptyDir": {}},
            {"name": "settings", "configMap": {"name": names.pooler(blueprint.name)}},
            {"name": "tls", "secret": {"secretName": names.pooler_tls(blueprint.name), "defaultMode": 0o440}},
        ],
        **_placement(blueprint, defaults, suffix),
    }


def _container(blueprint: Blueprint, suffix: str) -> Object:
    return {
        "name": "pooler",
        "image": blueprint.pooler_image,
        "imagePullPolicy": "IfNotPresent",
        "command": list(COMMAND),
        "env": [
            {"name": "MATRIARCH_CLUSTER", "value": blueprint.name},
            {"name": "MATRIARCH_NAMESPACE", "value": blueprint.namespace},
            {"name": "MATRIARCH_POOLER", "value": suffix},
        ],
        "ports": [
            {"name": "postgres", "containerPort": PORT, "protocol": "TCP"},
            {"name": "control", "containerPort": CONTROL_PORT, "protocol": "TCP"},
            {"name": "probes", "containerPort": PROBES_PORT, "protocol": "TCP"},
            {"name": "metrics", "containerPort": METRICS_PORT, "protocol": "TCP"},
        ],
        # Long timeouts do not delay the reaction to a crash, because the container exits with either process.
        "startupProbe": {
            "tcpSocket": {"port": PROBES_PORT},
            "periodSeconds": 1,
            "timeoutSeconds": 10,
            "failureThreshold": 300,
        },
        "readinessProbe": {
            "httpGet": {"path": "/readyz", "port": PROBES_PORT},
            "periodSeconds": 2,
            "timeoutSeconds": 10,
            "failureThreshold": 2,
        },
        "livenessProbe": {
            "httpGet": {"path": "/livez", "port": PROBES_PORT},
            "periodSeconds": 10,
            "timeoutSeconds": 30,
            "failureThreshold": 2,
        },
        "resources": _resources(blueprint),
        "securityContext": container_security(),
        "volumeMounts": [
            {"name": "run", "mountPath": RUN},
            {"name": "tmp", "mountPath": "/tmp"},  # noqa: S108 - an emptyDir private to this Pod
            {"name": "settings", "mountPath": SETTINGS, "readOnly": True},
            {"name": "tls", "mountPath": TLS, "readOnly": True},
        ],
    }


def _resources(blueprint: Blueprint) -> Object:
    asked = blueprint.cluster.spec.pooler.resources if blueprint.cluster.spec.pooler else None
    return with_quota_limits(container_resources(asked, _DEFAULT_REQUESTS), blueprint.cluster.spec)


def _placement(blueprint: Blueprint, defaults: PoolerDefaults, suffix: str) -> Object:
    own = blueprint.cluster.spec.pooler.scheduling if blueprint.cluster.spec.pooler else None
    spread = (own.spread if own else None) or []
    labels = names.pooler_selector(blueprint.name, suffix)
    fields = placement(
        blueprint.cluster.spec, anti_affinity([entry for entry in spread if entry.rule != "required"], labels), own
    )
    fields["affinity"] = with_pod_affinity(fields["affinity"], own)
    # Required anti-affinity could leave no domain for the extra Pod of a rolling update. These constraints also allow
    # one Pod per domain, but count each revision separately.
    constraints = [
        {
            "topologyKey": entry.topology_key,
            "maxSkew": 1,
            "minDomains": defaults.instances,
            "whenUnsatisfiable": "DoNotSchedule",
            "labelSelector": {"matchLabels": labels},
            "matchLabelKeys": ["pod-template-hash"],
        }
        for entry in spread
        if entry.rule == "required"
    ]
    return fields | ({"topologySpreadConstraints": constraints} if constraints else {})
