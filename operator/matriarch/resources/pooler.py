"""Build the pooler's objects.

Each endpoint (`door` in the code, `rw` or `ro`) has a Deployment, a Service and a PodDisruptionBudget. The endpoints
share a ConfigMap and RBAC objects.

Pooler Pods do not have the cluster label, so that selectors for database instances never match them. A running pooler
reloads its ConfigMap, so changing the settings disconnects no client.
"""

from __future__ import annotations

import hashlib
import json

from matriarch.api.cluster.defaults import PoolerDefaults
from matriarch.decide.security.pooler import RESETS_SESSIONS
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
CONTROL = 7443
PROBES = 7080
SETTINGS = "/etc/matriarch/pooler"
TLS = "/etc/matriarch/tls"
RUN = "/run/matriarch"
GRACE = 60
"""The termination grace period in seconds. The pooler first waits for clients to disconnect, and then only for open
transactions.
"""
COMMAND = ("python", "-m", "matriarch.agent.pooler.main")
_DEFAULT_REQUESTS = {"cpu": "50m", "memory": "64Mi"}


def pooler(b: Blueprint) -> list[Object]:
    """Build all pooler objects except the certificate. The list is empty if the cluster has no pooler."""
    d = b.defaults.pooler
    if d is None:
        return []
    made = [*_account(b, d), _settings(b, d)]
    for suffix in d.suffixes:
        made += [_deployment(b, d, suffix), _service(b, suffix)]
        if d.instances > 1 and b.cluster.spec.disruption_budget is not False:
            made.append(_budget(b, suffix))
    return made


def settings(b: Blueprint, d: PoolerDefaults, suffix: str) -> str:
    """Render pgbouncer.ini for the `rw` or `ro` pooler."""
    pool = Pool(
        host=f"{b.name}-{suffix}.{b.namespace}.svc",
        mode=d.pool_mode,
        minimum=d.min_connections,
        maximum=d.max_connections,
        clients=d.max_clients,
        acquire=d.acquire_timeout_milliseconds,
        connect=d.connect_timeout_milliseconds,
        idle=d.idle_timeout_milliseconds,
        lifetime=d.lifetime_milliseconds,
        reset=b.pooler_resets_sessions,
        read_only=suffix == "ro",
        parameters=d.parameters,
        client_tls=client_tls(b.defaults.parameters),
    )
    return render(pool, socket_dir=RUN, tls_folder=TLS)


def hosts(b: Blueprint) -> frozenset[str]:
    """Return the DNS names for the pooler's certificate."""
    found = set()
    for suffix in ("rw", "ro"):
        name = names.pooler_service(b.name, suffix)
        found |= {name, f"{name}.{b.namespace}", f"{name}.{b.namespace}.svc", f"{name}.{b.namespace}.svc.cluster.local"}
    return frozenset(found)


def _metadata(b: Blueprint, name: str) -> Object:
    metadata = b.metadata(name)
    metadata["labels"] |= {"app.kubernetes.io/component": "pooler"}
    return metadata


def _settings(b: Blueprint, d: PoolerDefaults) -> Object:
    return {
        "apiVersion": "v1",
        "kind": "ConfigMap",
        "metadata": _metadata(b, names.pooler(b.name)),
        "data": {f"pgbouncer-{suffix}.ini": settings(b, d, suffix) for suffix in d.suffixes},
    }


def _account(b: Blueprint, d: PoolerDefaults) -> list[Object]:
    """Build the pooler's RBAC objects. It may only read the Services' EndpointSlices, and the route of an Import."""
    name = names.pooler(b.name)
    read = ["get", "list", "watch"]
    rules = [
        policy_rule("discovery.k8s.io", "endpointslices", read, [f"{b.name}-{suffix}" for suffix in d.suffixes]),
        policy_rule("", "secrets", read, [route_secret(b.name)]),
    ]
    account = {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": _metadata(b, name)}
    return [account, *bound_role(_metadata(b, name), name, rules)]


def _service(b: Blueprint, suffix: str) -> Object:
    metadata = _metadata(b, names.pooler_service(b.name, suffix))
    # Kubernetes copies this label to the EndpointSlices, where the agents look for it.
    metadata["labels"][names.POOLER_LABEL] = suffix
    port = {"name": "postgres", "port": PORT, "protocol": "TCP", "targetPort": PORT}
    spec = {
        **exposure(b, metadata["name"]),
        "selector": names.pooler_selector(b.name, suffix),
        "ports": [port],
        # A cancel request uses a new connection, which must reach the PgBouncer that runs the query.
        "sessionAffinity": "ClientIP",
    }
    return {"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": spec}


def _budget(b: Blueprint, suffix: str) -> Object:
    return {
        "apiVersion": "policy/v1",
        "kind": "PodDisruptionBudget",
        "metadata": _metadata(b, names.pooler_service(b.name, suffix)),
        "spec": {"maxUnavailable": 1, "selector": {"matchLabels": names.pooler_selector(b.name, suffix)}},
    }


def _deployment(b: Blueprint, d: PoolerDefaults, suffix: str) -> Object:
    selector = names.pooler_selector(b.name, suffix)
    # Nothing shows when the kubelet updates the ConfigMap, so this setting replaces the Pods.
    reset = {RESETS_SESSIONS: "true"} if b.pooler_resets_sessions and d.pool_mode == "transaction" else {}
    at_start = {f"matriarch.dev/{name}": d.parameters[name] for name in READ_AT_START if name in d.parameters}
    spec: Object = {
        "replicas": d.instances,
        "revisionHistoryLimit": 2,
        "selector": {"matchLabels": selector},
        "strategy": {"type": "RollingUpdate", "rollingUpdate": {"maxUnavailable": 0, "maxSurge": 1}},
        "template": {
            "metadata": {
                "labels": {
                    "app.kubernetes.io/name": "pgbouncer",
                    "app.kubernetes.io/instance": b.name,
                    "app.kubernetes.io/managed-by": "matriarch",
                    **selector,
                    **names.NO_MESH,
                },
                "annotations": {**names.NO_MESH_ANNOTATIONS, **reset, **at_start},
            },
            "spec": _pod(b, d, suffix),
        },
    }
    metadata = _metadata(b, names.pooler_service(b.name, suffix))
    text = json.dumps(spec, sort_keys=True)
    metadata["annotations"] = {names.POD_HASH: hashlib.sha256(text.encode()).hexdigest()[:16]}
    return {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": metadata, "spec": spec}


def _pod(b: Blueprint, d: PoolerDefaults, suffix: str) -> Object:
    return {
        "serviceAccountName": names.pooler(b.name),
        "enableServiceLinks": False,
        "terminationGracePeriodSeconds": GRACE,
        "securityContext": pod_security(),
        "containers": [_container(b, suffix)],
        "volumes": [
            {"name": "run", "emptyDir": {"medium": "Memory", "sizeLimit": "16Mi"}},
            {"name": "tmp", "emptyDir": {}},
            {"name": "settings", "configMap": {"name": names.pooler(b.name)}},
            {"name": "tls", "secret": {"secretName": names.pooler_tls(b.name), "defaultMode": 0o440}},
        ],
        **_placement(b, d, suffix),
    }


def _container(b: Blueprint, suffix: str) -> Object:
    return {
        "name": "pooler",
        "image": b.pooler_image,
        "imagePullPolicy": "IfNotPresent",
        "command": list(COMMAND),
        "env": [
            {"name": "MATRIARCH_CLUSTER", "value": b.name},
            {"name": "MATRIARCH_NAMESPACE", "value": b.namespace},
            {"name": "MATRIARCH_POOLER", "value": suffix},
        ],
        "ports": [
            {"name": "postgres", "containerPort": PORT, "protocol": "TCP"},
            {"name": "control", "containerPort": CONTROL, "protocol": "TCP"},
            {"name": "probes", "containerPort": PROBES, "protocol": "TCP"},
            {"name": "metrics", "containerPort": METRICS_PORT, "protocol": "TCP"},
        ],
        # Long timeouts do not delay the reaction to a crash, because the container exits with either process.
        "startupProbe": {
            "tcpSocket": {"port": PROBES},
            "periodSeconds": 1,
            "timeoutSeconds": 10,
            "failureThreshold": 300,
        },
        "readinessProbe": {
            "httpGet": {"path": "/readyz", "port": PROBES},
            "periodSeconds": 2,
            "timeoutSeconds": 10,
            "failureThreshold": 2,
        },
        "livenessProbe": {
            "httpGet": {"path": "/livez", "port": PROBES},
            "periodSeconds": 10,
            "timeoutSeconds": 30,
            "failureThreshold": 2,
        },
        "resources": _resources(b),
        "securityContext": container_security(),
        "volumeMounts": [
            {"name": "run", "mountPath": RUN},
            {"name": "tmp", "mountPath": "/tmp"},  # noqa: S108 - an emptyDir private to this Pod
            {"name": "settings", "mountPath": SETTINGS, "readOnly": True},
            {"name": "tls", "mountPath": TLS, "readOnly": True},
        ],
    }


def _resources(b: Blueprint) -> Object:
    asked = b.cluster.spec.pooler.resources if b.cluster.spec.pooler else None
    return with_quota_limits(container_resources(asked, _DEFAULT_REQUESTS), b.cluster.spec)


def _placement(b: Blueprint, d: PoolerDefaults, suffix: str) -> Object:
    own = b.cluster.spec.pooler.scheduling if b.cluster.spec.pooler else None
    spread = (own.spread if own else None) or []
    labels = names.pooler_selector(b.name, suffix)
    fields = placement(b.cluster.spec, anti_affinity([each for each in spread if each.rule != "required"], labels), own)
    fields["affinity"] = with_pod_affinity(fields["affinity"], own)
    # Required anti-affinity could leave no domain for the extra Pod of a rolling update. These constraints also allow
    # one Pod per domain, but count each revision separately.
    constraints = [
        {
            "topologyKey": each.topology_key,
            "maxSkew": 1,
            "minDomains": d.instances,
            "whenUnsatisfiable": "DoNotSchedule",
            "labelSelector": {"matchLabels": labels},
            "matchLabelKeys": ["pod-template-hash"],
        }
        for each in spread
        if each.rule == "required"
    ]
    return fields | ({"topologySpreadConstraints": constraints} if constraints else {})
