"""What follows when a DatabaseCluster is gone: its Pods stop, its data stays unless the spec had said otherwise.

There is no finalizer: a resource can be deleted while the operator is away, and the sweep then happens when it is back.
So everything that it needs to know stands on what is left: the deletion policy on volumes and Lease. With `Delete` the
Lease is marked first and deleted last; a resource of the same name that comes in between knows what had begun.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Mapping

from matriarch.controller.cluster.actions import delete_kept_secrets
from matriarch.controller.cluster.claims import delete_claim
from matriarch.controller.cluster.view import ERASING
from matriarch.controller.env import Env
from matriarch.controller.queue import Key
from matriarch.decide.ha import lease_codec
from matriarch.kube.client import Object
from matriarch.resources import names

log = logging.getLogger(__name__)

_AGAIN = 2.0  # seconds
_LONGEST = 63  # characters of a label's value: nothing can belong to a cluster of a longer name


async def sweep(key: Key, env: Env) -> float | None:
    """One step; None when nothing is left to do."""
    if len(key.name) > _LONGEST:
        return None
    labels = {names.CLUSTER_LABEL: key.name}
    pods, claims, lease = await asyncio.gather(
        env.kube.list("Pod", key.namespace, {**labels, names.INSTANCE_LABEL: ""}),
        env.kube.list("PersistentVolumeClaim", key.namespace, {**labels, names.INSTANCE_LABEL: ""}),
        env.kube.get("Lease", key.namespace, key.name),
    )
    if lease is not None and (lease["metadata"].get("labels") or {}).get(names.CLUSTER_LABEL) != key.name:
        lease = None  # a Lease of somebody else that happens to have this name
    erase = _is_to_be_erased(claims, lease)
    for pod in pods:
        if "deletionTimestamp" not in pod["metadata"]:
            log.info("%s is gone: stopping Pod %s", key, pod["metadata"]["name"])
            await env.kube.delete("Pod", key.namespace, pod["metadata"]["name"], uid=pod["metadata"]["uid"])
    for claim in claims if not erase and _never_began(lease) else ():
        if _never_was(claim):
            await env.kube.delete(
                "PersistentVolumeClaim", key.namespace, claim["metadata"]["name"], uid=claim["metadata"]["uid"]
            )
    if not erase:
        if claims and _policies(claims) == {"Delete"}:
            log.warning("%s is gone and its volumes stay: nothing proves that its deletion meant them", key)
        return _AGAIN if pods else None
    return await _erase(key, env, pods, claims, lease)


def _is_to_be_erased(claims: list[Object], lease: Object | None) -> bool:
    """Every witness says Delete; one that says otherwise, or nothing, keeps everything. So does a Lease that is gone or
    came back from a copy: then the volumes did too, before the resource that they belong to."""
    if lease is None or _notes(lease).get(names.POLICY_OF) != lease["metadata"]["uid"]:
        return False
    return _policies([*claims, lease]) == {"Delete"}


def _never_began(lease: Object | None) -> bool:
    """Whether the cluster of this very Lease never had data: after a restore from a copy claims may come first."""
    if lease is None or _notes(lease).get(names.POLICY_OF) != lease["metadata"]["uid"]:
        return False
    try:
        state = lease_codec.from_manifest(lease).state
    except ValueError:
        return False
    return state.epoch == 0 and state.filling is None


def _never_was(claim: Object) -> bool:
    """Whether no volume was ever made for it, for want of a class or of room: the next resource of this name may ask
    for another one."""
    spec = claim["spec"]
    brings = spec.get("volumeName") or spec.get("dataSource") or spec.get("dataSourceRef")
    pending = (claim.get("status") or {}).get("phase") == "Pending"
    return pending and not brings and "deletionTimestamp" not in claim["metadata"]


def _policies(witnesses: list[Object]) -> set[str | None]:
    return {_notes(w).get(names.DELETION_POLICY) for w in witnesses}


def _notes(witness: Object) -> Mapping[str, str]:
    return witness["metadata"].get("annotations") or {}


async def _erase(key: Key, env: Env, pods: list[Object], claims: list[Object], lease: Object | None) -> float | None:
    if lease is not None and ERASING not in (lease["metadata"].get("annotations") or {}):
        mark = {"metadata": {"annotations": {ERASING: "true"}, "resourceVersion": lease["metadata"]["resourceVersion"]}}
        await env.kube.patch("Lease", key.namespace, key.name, mark)
    for claim in claims:
        if "deletionTimestamp" not in claim["metadata"]:
            name, uid = claim["metadata"]["name"], claim["metadata"]["uid"]
            log.warning("%s is gone and asked for it: deleting volume %s", key, name)
            await delete_claim(key.namespace, key.name, name, uid, env)
    if pods or claims:
        return _AGAIN
    await delete_kept_secrets(key.namespace, key.name, env)
    if lease is not None:
        await env.kube.delete("Lease", key.namespace, key.name, uid=lease["metadata"]["uid"])
    return None
