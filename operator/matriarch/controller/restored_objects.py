"""Separate the objects of a restored namespace from the cluster that they were saved from.

Each object is handled on its own watch event. A backup tool creates Secrets, Pods and perhaps EndpointSlices before the
DatabaseCluster, and starts the application meanwhile.
"""

from __future__ import annotations

import logging
from collections.abc import Iterable

from matriarch.controller.env import Env
from matriarch.controller.queue import Key
from matriarch.controller.reconcile import reconciles
from matriarch.decide.objects import Manifest, annotations_of, labels_of
from matriarch.decide.topology.members import COORDINATOR
from matriarch.decide.verdict import Verdict
from matriarch.kube.client import Object
from matriarch.kube.listing import list_if_installed
from matriarch.resources import names, restored, role_secret, topology
from matriarch.resources.members import PARENT_LABEL

log = logging.getLogger(__name__)

KIND = "RestoredObject"
POLL = 5.0  # seconds between reconciles of a cluster that waits for a backup tool


def key_of(obj: Manifest) -> Key:
    return Key(KIND, obj["metadata"]["namespace"], f"{obj['kind']}/{obj['metadata']['name']}")


@reconciles(KIND)
async def reconcile_restored_object(key: Key, env: Env) -> float | None:
    kind, name = key.name.split("/")
    obj = await env.kube.get(kind, key.namespace, name)
    if obj is None:
        return None
    if restored.is_filling_volumes(obj):
        return POLL
    if kind == "EndpointSlice":
        await _remove_foreign_endpoints(obj, env)
    elif restored.is_restored_workload(obj) or restored.is_copied_configuration(obj):
        log.warning("%s: deleting it, because it was built for the original cluster", key)
        await env.kube.delete(kind, key.namespace, name, uid=obj["metadata"]["uid"], grace=1)
    elif (origin := restored.credentials_origin(obj)) and await _belongs_to_local_cluster(obj, env):
        log.warning("%s: replacing its host names, which lead to namespace %s", key, origin)
        await _patch(obj, {"data": restored.with_local_hosts(obj, origin)}, env)
    return None


async def _remove_foreign_endpoints(endpoint_slice: Object, env: Env) -> None:
    """Remove the addresses that no Pod of this namespace has. Another cluster's Pod may have them, now or later."""
    endpoints = endpoint_slice.get("endpoints") or []
    own = []
    for endpoint in endpoints:
        name = endpoint.get("targetRef", {}).get("name", "")
        if restored.is_in_other_namespace(endpoint, endpoint_slice) or not names.NAME.fullmatch(name):
            continue
        pod = await env.kube.get("Pod", endpoint_slice["metadata"]["namespace"], name)
        if pod is not None and restored.leads_to(endpoint, pod):
            own.append(endpoint)
    if own != endpoints:
        log.warning("%s: removing endpoints that are not Pods of this cluster", key_of(endpoint_slice))
        await _patch(endpoint_slice, {"endpoints": own}, env)


async def _belongs_to_local_cluster(secret: Object, env: Env) -> bool:
    """Tell a restored Secret from one that a user has copied on purpose, for a client in another namespace."""
    namespace = secret["metadata"]["namespace"]
    labels = labels_of(secret)
    if cluster := labels.get(names.CLUSTER_LABEL):
        generated = (*names.both_names(names.app_secret(cluster)), *names.both_names(names.superuser_secret(cluster)))
        return secret["metadata"]["name"] in generated and await _has_volumes(namespace, cluster, env)
    if not (cluster := labels.get(role_secret.ROLE_OF)):
        return False
    if await env.kube.get("DatabaseCluster", namespace, cluster) is None:
        return await _has_volumes(namespace, cluster, env)
    login = annotations_of(secret).get(role_secret.ROLE)
    roles = await list_if_installed(env.kube, "DatabaseRole", namespace)
    return any((role["spec"]["cluster"], role["spec"]["name"]) == (cluster, login) for role in roles)


async def _has_volumes(namespace: str, cluster: str, env: Env) -> bool:
    """Velero restores PVCs before Secrets. Those of a multi-primary or sharded cluster belong to its members."""
    for name in (cluster, topology.member_cluster(cluster, COORDINATOR), topology.member_cluster(cluster, "w1")):
        if await env.kube.list("PersistentVolumeClaim", namespace, names.selector(name)):
            return True
    return False


async def _patch(obj: Object, change: Object, env: Env) -> None:
    metadata = obj["metadata"]
    unchanged = {"metadata": {"resourceVersion": metadata["resourceVersion"]}}
    await env.kube.patch(obj["kind"], metadata["namespace"], metadata["name"], change | unchanged)


def await_restored_pods(objects: Iterable[Object], env: Env) -> Verdict | None:
    """Return a verdict while a cluster has restored Pods. Its plan would replace them before their volumes are full."""
    pods = [obj for obj in objects if restored.is_restored_workload(obj)]
    if not pods:
        return None
    for pod in pods:
        env.enqueue(*key_of(pod))
    listed = ", ".join(pod["metadata"]["name"] for pod in pods)
    message = f"Waiting for a backup tool to fill the volumes of {listed}. If its restore has ended, delete these Pods."
    return Verdict.working("Restoring", message)


async def refuse_copied_member(resource: Object, env: Env) -> Verdict | None:
    """Return a verdict if this is a member of a multi-primary or sharded cluster from another namespace."""
    metadata = resource["metadata"]
    if (parent := labels_of(resource).get(PARENT_LABEL)) is None:
        return None
    name = topology.server_tls(parent, metadata["name"].removeprefix(f"{parent}-"))
    secret = await env.kube.get("Secret", metadata["namespace"], name)
    return refuse_copied_members([secret] if secret is not None else [])


def refuse_copied_members(objects: Iterable[Object]) -> Verdict | None:
    """Return a verdict if a member's certificate is from another namespace.

    The data of such a member holds the addresses and passwords of the original's members, so it must never start.
    """
    for obj in objects:
        is_certificate = obj["kind"] == "Secret" and obj["metadata"]["name"].endswith("-server-tls")
        if is_certificate and (origin := restored.certificate_origin(obj)):
            return Verdict.stalled(
                "CopiedFromNamespace",
                f"This cluster was copied from namespace {origin}, and its members would connect to those there. "
                "Delete it, and restore one of its backups under another name with a Restore.",
            )
    return None
