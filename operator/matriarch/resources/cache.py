"""Build the objects of a cluster's cache. None has the cluster label, so the cluster's own reconciler ignores them."""

from __future__ import annotations

import hashlib
from collections.abc import Mapping
from urllib.parse import quote

from matriarch.api.cluster.cache import Cache
from matriarch.common.digests import short_digest
from matriarch.common.units import quantity
from matriarch.decide.objects import secret_data
from matriarch.resources import names
from matriarch.resources.blueprint import Blueprint, Object
from matriarch.resources.containers import container_security, secret_volume, with_quota_limits
from matriarch.resources.metadata import with_metadata
from matriarch.resources.worker import deployment_spec, worker_pod

CACHE_OF = "matriarch.dev/cache-of"
PORT = 6379
FOLDER = "/etc/matriarch/cache"
MIB = 1 << 20


def name(cluster: str) -> str:
    """Return the name of the Deployment, the Service and the clients' Secret."""
    return f"{cluster}-cache"


def server_secret_name(cluster: str) -> str:
    return f"{cluster}-cache-server"


def hosts(blueprint: Blueprint) -> list[str]:
    local = f"{name(blueprint.name)}.{blueprint.namespace}"
    return [name(blueprint.name), local, f"{local}.svc", f"{local}.svc.cluster.local"]


def objects(blueprint: Blueprint, cache: Cache, password: str, keys: Mapping[str, str]) -> list[Object]:
    """Build all objects, in write order. `keys` has the server's `tls.crt` and `tls.key`, and `ca.crt` and `ca.key`."""
    host = f"{name(blueprint.name)}.{blueprint.namespace}.svc"
    memory = int(quantity(cache.memory or "128Mi"))
    server = {**keys, "password": password, "valkey.conf": _configuration(memory, cache, password)}
    client = {
        "REDIS_URL": f"rediss://default:{quote(password, safe='')}@{host}:{PORT}",
        "host": host,
        "port": str(PORT),
        "password": password,
        "ca.crt": keys["ca.crt"],
    }
    service = {"selector": {CACHE_OF: blueprint.name}, "ports": [{"name": "redis", "port": PORT, "targetPort": PORT}]}
    digest = short_digest(repr(sorted(server.items())))
    if blueprint.cluster.is_replica:
        # A change of role replaces the Pod, because writes at the other site invalidate no keys here.
        digest = short_digest(f"{digest} replica")
    manifests = [
        _secret(blueprint, server_secret_name(blueprint.name), server),
        _secret(blueprint, name(blueprint.name), client),
        {
            "apiVersion": "v1",
            "kind": "Service",
            "metadata": _metadata(blueprint, name(blueprint.name)),
            "spec": service,
        },
        _deployment(blueprint, memory, digest),
    ]
    return [with_metadata(blueprint.cluster, obj) for obj in manifests]


def _configuration(memory: int, cache: Cache, password: str) -> str:
    settings = {
        "port": 0,
        "tls-port": PORT,
        "tls-cert-file": f"{FOLDER}/tls.crt",
        "tls-key-file": f"{FOLDER}/tls.key",
        "tls-auth-clients": "no",
        "save": '""',
        "appendonly": "no",
        "maxmemory": memory,
        "maxmemory-policy": cache.eviction_policy or "allkeys-lru",
        # Half of the container's memory beyond `maxmemory`. Without a limit, a few large replies could get it killed.
        "maxmemory-clients": memory // 8 + 16 * MIB,
        # Administrative commands could lift the memory limit, or make the server connect to another host.
        "user": f"default on #{hashlib.sha256(password.encode()).hexdigest()} ~* &* +@all -@admin",
    }
    return "".join(f"{key} {value}\n" for key, value in settings.items())


def _labels(blueprint: Blueprint) -> dict[str, str]:
    return {
        "app.kubernetes.io/name": "valkey",
        "app.kubernetes.io/instance": blueprint.name,
        "app.kubernetes.io/managed-by": "matriarch",
        "app.kubernetes.io/component": "cache",
        CACHE_OF: blueprint.name,
    }


def _metadata(blueprint: Blueprint, object_name: str) -> Object:
    return {**blueprint.metadata(object_name), "labels": _labels(blueprint)}


def _secret(blueprint: Blueprint, object_name: str, data: Mapping[str, str]) -> Object:
    return {
        "apiVersion": "v1",
        "kind": "Secret",
        "metadata": _metadata(blueprint, object_name),
        "data": secret_data(data),
    }


def _deployment(blueprint: Blueprint, memory: int, digest: str) -> Object:
    metadata = {"labels": _labels(blueprint), "annotations": {names.POD_HASH: digest}}
    spec = deployment_spec(
        blueprint.cluster,
        {CACHE_OF: blueprint.name},
        metadata,
        _pod(blueprint, memory),
        0 if blueprint.cluster.spec.hibernate else 1,
    )
    annotations = {names.POD_HASH: short_digest(repr(spec))}
    metadata = {**_metadata(blueprint, name(blueprint.name)), "annotations": annotations}
    return {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": metadata, "spec": spec}


def _pod(blueprint: Blueprint, memory: int) -> Object:
    limit = f"{memory * 5 // 4 // MIB + 32}Mi"
    resources = {"requests": {"cpu": "50m", "memory": limit}, "limits": {"memory": limit}}
    container = {
        "name": "valkey",
        "image": blueprint.image,
        "imagePullPolicy": "IfNotPresent",
        "command": ["valkey-server", f"{FOLDER}/valkey.conf"],
        "ports": [{"name": "redis", "containerPort": PORT, "protocol": "TCP"}],
        # A probe of the port would make the server log a failed handshake each time.
        "readinessProbe": {
            "exec": {"command": ["grep", "-qs", f":{PORT:04X} ", "/proc/net/tcp"]},
            "periodSeconds": 5,
            "timeoutSeconds": 30,  # the command shares the CPU limit of a busy server
        },
        "resources": with_quota_limits(resources, blueprint.cluster.spec),
        "securityContext": container_security(),
        "volumeMounts": [{"name": "settings", "mountPath": FOLDER, "readOnly": True}],
    }
    volume = secret_volume("settings", server_secret_name(blueprint.name), ("valkey.conf", "tls.crt", "tls.key"))
    return worker_pod(blueprint.cluster, container, [volume])
