"""Scale the application's workloads to zero during an in-place Restore or a Migration, and scale them back afterwards.

The write that stops a workload also records its replica count on the workload, so no state is kept elsewhere. Once the
Restore has finished or been deleted, whichever reconcile notices first restores the count, even after a controller
restart.
"""

from __future__ import annotations

import contextlib
from collections.abc import Mapping
from typing import Any

from matriarch.api.restore import Restore
from matriarch.common.errors import MatriarchError
from matriarch.controller.backup.context import is_finished
from matriarch.controller.env import Env
from matriarch.decide.migration.plan import holds_application
from matriarch.decide.objects import has_ended, labels_of, status_of
from matriarch.decide.restore.facts import Workload
from matriarch.kube.client import Object
from matriarch.kube.errors import Forbidden, NotFound
from matriarch.kube.listing import list_if_installed
from matriarch.resources.names import MANAGED_BY

KINDS = ("Deployment", "StatefulSet")
STOPPED_BY = "matriarch.dev/stopped-by"
"""The label that holds the uid of the Restore or Migration that stopped the workload."""
REPLICAS = "matriarch.dev/replicas-before"
"""The annotation that holds the workload's replica count from before it was stopped."""


def selector(restore: Restore) -> Mapping[str, str] | None:
    """Return the labels that select the Restore's application workloads, or None if it has no selector."""
    in_place = restore.spec.in_place
    chosen = in_place.application_selector if in_place is not None else None
    return chosen.match_labels if chosen is not None else None


async def read_workloads(env: Env, namespace: str, labels: Mapping[str, str], *, ends: bool) -> tuple[Workload, ...]:
    """Return the selected workloads, except those that belong to a cluster, such as its poolers.

    With `ends`, terminating Pods are counted too, which a Deployment's status omits. Raises Forbidden.
    """
    workloads = []
    for kind in KINDS:
        for obj in await env.kube.list(kind, namespace, labels):
            # In the list request an empty label value matches any value, so compare the labels again.
            its = labels_of(obj)
            if _is_ours(obj) or any(its.get(k) != v for k, v in labels.items()):
                continue
            pods = await _pods(env, namespace, obj) if ends else 0
            workloads.append(_workload(kind, obj, pods))
    return tuple(workloads)


async def _pods(env: Env, namespace: str, workload: Object) -> int:
    """Return the number of the workload's Pods that are still terminating.

    Other matching Pods are either counted in the workload's status, or merely share its labels.
    """
    chosen = ((workload.get("spec") or {}).get("selector") or {}).get("matchLabels") or {}
    pods = await env.kube.list("Pod", namespace, chosen) if chosen else []
    ending = (p for p in pods if p["metadata"].get("deletionTimestamp"))
    return sum(1 for p in ending if not has_ended(p))


def _is_ours(obj: Object) -> bool:
    key, _, value = MANAGED_BY.partition("=")
    return bool(labels_of(obj).get(key) == value)


def _workload(kind: str, obj: Object, pods: int) -> Workload:
    metadata = obj["metadata"]
    status = status_of(obj)
    # The status is stale until the workload's controller has observed the latest change.
    stale = int(status.get("observedGeneration") or 0) < int(metadata.get("generation") or 0)
    return Workload(
        kind=kind,
        name=metadata["name"],
        replicas=_desired_replicas(obj),
        there=max(int(status.get("replicas") or 0), int(stale), pods),
        stopped_by=(metadata.get("labels") or {}).get(STOPPED_BY) or "",
    )


def _desired_replicas(obj: Object) -> int:
    replicas = (obj.get("spec") or {}).get("replicas")
    return 1 if replicas is None else int(replicas)


async def stop(env: Env, namespace: str, workload: Workload, uid: str) -> None:
    """Scale a workload to zero. Raises Conflict after a concurrent change, or Forbidden or Invalid."""
    obj = await env.kube.get(workload.kind, namespace, workload.name)
    if obj is None or (replicas := _desired_replicas(obj)) == 0:
        return
    metadata = obj["metadata"]
    marks: dict[str, Any] = {"labels": {STOPPED_BY: uid}, "resourceVersion": metadata["resourceVersion"]}
    if (metadata.get("labels") or {}).get(STOPPED_BY) != uid:  # if it was scaled up meanwhile, keep the first count
        marks["annotations"] = {REPLICAS: str(replicas)}
    await env.kube.patch(workload.kind, namespace, workload.name, {"metadata": marks, "spec": {"replicas": 0}})


async def restart_workloads(env: Env, namespace: str | None, *, done: str = "") -> None:
    """Restart the workloads whose Restore or Migration has finished, has been deleted, or has the uid `done`.

    A `namespace` of None means all namespaces. A workload that fails to start does not block the others, and the last
    error is raised at the end.
    """
    stopped = await _stopped(env, namespace)
    if not stopped:
        return
    active = await running_restores(env, namespace) | await _running_migrations(env, namespace)
    failure = None
    for kind, obj in stopped:
        if obj["metadata"]["labels"][STOPPED_BY] not in active - {done}:
            try:
                await _start(env, kind, obj)
            except MatriarchError as e:
                failure = e
    if failure is not None:
        raise failure


async def _stopped(env: Env, namespace: str | None) -> list[tuple[str, Object]]:
    workloads = []
    for kind in KINDS:
        with contextlib.suppress(Forbidden, NotFound):  # with an older version's RBAC, none of this kind was stopped
            workloads += [(kind, obj) for obj in await env.kube.list(kind, namespace, {STOPPED_BY: ""})]
    return workloads


async def _start(env: Env, kind: str, obj: Object) -> None:
    metadata = obj["metadata"]
    noted = (metadata.get("annotations") or {}).get(REPLICAS) or ""
    marks = {
        "labels": {STOPPED_BY: None},
        "annotations": {REPLICAS: None},
        "resourceVersion": metadata["resourceVersion"],
    }
    change: dict[str, Any] = {"metadata": marks}
    if _desired_replicas(obj) == 0:  # otherwise it was already scaled up, and that count takes precedence
        change["spec"] = {"replicas": int(noted) if noted.isdecimal() else 1}
    await env.kube.patch(kind, metadata["namespace"], metadata["name"], change)


async def running_restores(env: Env, namespace: str | None) -> frozenset[str]:
    """Return the uids of the in-place Restores that are neither finished nor being deleted."""
    restores = await env.kube.list("Restore", namespace)
    return frozenset(
        r["metadata"]["uid"]
        for r in restores
        if not is_finished(r) and not r["metadata"].get("deletionTimestamp") and (r.get("spec") or {}).get("inPlace")
    )


async def _running_migrations(env: Env, namespace: str | None) -> frozenset[str]:
    """Return the uids of the Migrations whose current step needs the application stopped."""
    migrations = await list_if_installed(env.kube, "Migration", namespace)
    return frozenset(
        m["metadata"]["uid"]
        for m in migrations
        if holds_application((status_of(m).get("run") or {}).get("step")) and not m["metadata"].get("deletionTimestamp")
    )
