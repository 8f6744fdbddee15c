"""Find resources, and ask the API server what the caller may do."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import TypeVar

from matriarch.common.errors import Refused
from matriarch.common.text_limits import MAX_ECHOED_INPUT
from matriarch.decide.backup.record import BackupRecord
from matriarch.decide.cluster.stale_status import corrected
from matriarch.kube.client import Kube, Object
from matriarch.kube.current_status import list_leases, with_current_status
from matriarch.kube.errors import Forbidden
from matriarch.kube.kinds import KINDS
from matriarch.resources import names
from matriarch.resources.members import PARENT_LABEL, owner_of
from matriarch.web import models
from matriarch.web.kubernetes import clusters

T = TypeVar("T")

MAX_NAMESPACES = 100
"""How many namespaces are tried one by one for a caller who may not list clusters in all of them."""


async def get_resource(kube: Kube, kind: str, namespace: str, name: str) -> Object:
    """Return a resource. Raises Refused (NotFound)."""
    if not names.NAME.fullmatch(name):
        raise Refused(f"{name[:MAX_ECHOED_INPUT]} is not a valid {kind} name.", reason="NotFound")
    resource = await kube.get(kind, namespace, name)
    if resource is None:
        raise Refused(f"There is no {kind} {name} in namespace {namespace}.", reason="NotFound")
    return resource


async def get_current_cluster(kube: Kube, namespace: str, name: str) -> Object:
    """Return a DatabaseCluster with the primary from its Lease, and with a stale status marked."""
    return await with_current_status(kube, await get_resource(kube, "DatabaseCluster", namespace, name))


async def get_owner(kube: Kube, cluster: Object, instance: str | None) -> Object:
    """Return the member that has this instance, or else the cluster itself."""
    name = owner_of(cluster, instance)
    metadata = cluster["metadata"]
    if name == metadata["name"]:
        return cluster
    return await get_resource(kube, "DatabaseCluster", metadata["namespace"], name)


async def list_of_cluster(kube: Kube, kind: str, namespace: str, cluster: str) -> list[Object]:
    return await kube.list(kind, namespace, keep=lambda each: each if each["spec"]["cluster"] == cluster else None)


async def list_names(kube: Kube, kind: str, namespace: str | None) -> list[str]:
    """Return the names in order, without the members of multi-primary and sharded clusters."""

    def keep(each: Object) -> Object | None:
        return None if PARENT_LABEL in (each["metadata"].get("labels") or {}) else {"name": each["metadata"]["name"]}

    resources = await kube.list(kind, namespace, keep=keep)
    return sorted(each["name"] for each in resources)


def only_cluster(candidates: list[str], namespace: str) -> str:
    """Return the only cluster in the namespace. Raises Refused if there is none, or more than one."""
    if not candidates:
        raise Refused(f"There is no DatabaseCluster in namespace {namespace}.", reason="NotFound")
    if len(candidates) > 1:
        more = f" and {len(candidates) - 20} more" if len(candidates) > 20 else ""
        raise Refused(
            f"Namespace {namespace} has {len(candidates)} clusters ({', '.join(candidates[:20])}{more}): set the "
            "cluster parameter.",
            reason="ClusterAmbiguous",
        )
    return candidates[0]


async def list_summaries(kube: Kube, namespace: str | None) -> list[models.ClusterSummary]:
    """Return the clusters of one namespace, or of all if it is None."""
    leases = await list_leases(kube, namespace)
    listed = await kube.list(
        "DatabaseCluster", namespace, keep=lambda each: {"summary": clusters.summary(corrected(each, leases))}
    )
    return sorted((each["summary"] for each in listed), key=lambda each: (each["namespace"], each["name"]))


async def list_deleted(kube: Kube, namespace: str | None) -> list[models.DeletedCluster]:
    """Return the clusters that have good Backups, but no DatabaseCluster."""

    def identity(cluster: Object) -> Object:
        return {"place": (cluster["metadata"]["namespace"], cluster["metadata"]["name"])}

    existing = {each["place"] for each in await kube.list("DatabaseCluster", namespace, keep=identity)}

    def orphan(backup: Object) -> Object | None:
        place = (backup["metadata"]["namespace"], backup["spec"]["cluster"])
        is_part = any(owner["kind"] == "Backup" for owner in backup["metadata"].get("ownerReferences") or ())
        if place in existing or is_part or not BackupRecord.parse(backup).is_good:
            return None
        return {"place": place, "finished": backup["status"].get("finishedAt") or ""}

    finished: dict[tuple[str, str], list[models.Time]] = defaultdict(list)
    for each in await kube.list("Backup", namespace, keep=orphan):
        finished[each["place"]].append(each["finished"])
    return [
        {"namespace": place[0], "name": place[1], "backups": len(times), "lastBackupAt": max(times) or None}
        for place, times in sorted(finished.items())
    ]


async def discover(
    kube: Kube, default_namespace: str, kind: str, list_in: Callable[[Kube, str | None], Awaitable[list[T]]]
) -> tuple[list[T], bool]:
    """Return the entries of every namespace that has a `kind`, and whether the caller may list in all namespaces.

    Kubernetes cannot tell in which namespaces a user has permissions. Without a cluster-wide permission, this tries the
    default namespace, and the others if the caller may list namespaces. Raises Forbidden if every list is denied.
    """
    with suppress(Forbidden):
        return await list_in(kube, None), True
    namespaces = {default_namespace}
    with suppress(Forbidden):
        namespaces.update((await list_names(kube, "Namespace", None))[:MAX_NAMESPACES])
    entries: list[T] = []
    denied: dict[str, Forbidden] = {}
    for namespace in sorted(namespaces):
        try:
            if await list_names(kube, kind, namespace):  # most have none, and need no further reads
                entries += await list_in(kube, namespace)
        except Forbidden as error:
            denied[namespace] = error
    if len(denied) == len(namespaces):
        raise denied[default_namespace]
    return entries, False


async def is_allowed(kube: Kube, verb: str, kind: str, namespace: str, name: str = "") -> bool:
    resource = {"group": KINDS[kind].group, "resource": KINDS[kind].plural, "namespace": namespace, "name": name}
    spec = {"resourceAttributes": {"verb": verb, **resource}}
    review = await kube.create({"kind": "SelfSubjectAccessReview", "metadata": {}, "spec": spec})
    return bool(review["status"]["allowed"])
