"""Read a cluster's operations, and let only one of them start at a time.

A reconciler that may start an operation reads the others and writes its own status inside `admission`. The reads are
consistent and only the leader reconciles, so a lock in memory is enough for the next one to see that status.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from weakref import WeakValueDictionary

from matriarch.api.cluster.topology import has_members
from matriarch.controller.env import Env
from matriarch.decide.online_import.holds import hold, side_of
from matriarch.decide.operations.holder import Operation, OperationKind
from matriarch.decide.operations.resources import inherited, operations_of
from matriarch.decide.verdict import Verdict
from matriarch.kube.client import Object
from matriarch.kube.listing import backups_of, list_if_installed
from matriarch.resources.members import PARENT_LABEL

_locks: WeakValueDictionary[tuple[str, str], asyncio.Lock] = WeakValueDictionary()


@asynccontextmanager
async def admission(
    env: Env, namespace: str, *clusters: str, needed: bool = True
) -> AsyncIterator[tuple[Operation, ...]]:
    """Yield the operations of these clusters, and keep others from starting meanwhile. It must not be nested."""
    parents = {name: await _parent(env, namespace, name) for name in clusters if needed}
    async with AsyncExitStack() as stack:
        for family in sorted({parent or name for name, parent in parents.items()}):
            await stack.enter_async_context(_locks.setdefault((namespace, family), asyncio.Lock()))
        operations: tuple[Operation, ...] = ()
        for name, parent in parents.items():
            resources = [*await _with_instances(env, namespace, name), *await _working_on(env, namespace, name)]
            operations += operations_of(resources, env.now())
            if parent is not None:
                operations += inherited(operations_of(await _working_on(env, namespace, parent), env.now()))
        yield operations


async def import_hold(env: Env, namespace: str, cluster: str, kind: OperationKind) -> Verdict | None:
    """Return why an operation of this kind must wait for an Import, if it must."""
    return hold(await list_if_installed(env.kube, "Import", namespace), cluster, kind)


async def database_hold(env: Env, namespace: str, cluster: str, database: str) -> Verdict | None:
    """Return why the Database resource of a further database must wait for an Import into it, if it must."""
    imports = await list_if_installed(env.kube, "Import", namespace)
    filling = [obj for obj in imports if obj["spec"].get("database") == database]
    return hold(filling, cluster, OperationKind.DECLARATIONS)


async def list_for_cluster(env: Env, kind: str, namespace: str, cluster: str) -> list[Object]:
    """Return the resources of one kind that work on the cluster."""
    resources = await list_if_installed(env.kube, kind, namespace)
    if kind == "Import":
        return [obj for obj in resources if side_of(obj, cluster)]
    return [obj for obj in resources if obj["spec"].get("target", obj["spec"])["cluster"] == cluster]


async def _working_on(env: Env, namespace: str, cluster: str) -> list[Object]:
    others = (list_for_cluster(env, kind, namespace, cluster) for kind in ("Restore", "Migration", "Import"))
    lists = await asyncio.gather(*others, backups_of(env.kube, namespace, cluster))
    return [resource for resources in lists for resource in resources]


async def _parent(env: Env, namespace: str, cluster: str) -> str | None:
    resource = await env.kube.get("DatabaseCluster", namespace, cluster)
    return (resource["metadata"].get("labels") or {}).get(PARENT_LABEL) if resource is not None else None


async def _with_instances(env: Env, namespace: str, cluster: str) -> list[Object]:
    """Return the cluster itself, or its members."""
    if (resource := await env.kube.get("DatabaseCluster", namespace, cluster)) is None:
        return []
    return (
        await env.kube.list("DatabaseCluster", namespace, {PARENT_LABEL: cluster})
        if has_members(resource)
        else [resource]
    )
