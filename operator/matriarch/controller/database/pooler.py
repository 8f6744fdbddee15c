"""Make the pooler reset its sessions once a Database declares row security.

Policies outlive their Database resource and are part of a restored copy. So the declaration is also recorded in an
annotation on the DatabaseCluster, which a Restore copies.
"""

from __future__ import annotations

from matriarch.api.cluster.spec import DatabaseCluster
from matriarch.controller.database.spec import desired_database, list_databases
from matriarch.controller.env import Env
from matriarch.decide.database.plan import Pending
from matriarch.decide.security.pooler import ROW_SECURITY, pods_without_reset
from matriarch.decide.verdict import Verdict
from matriarch.kube.client import Object


async def resets_sessions(cluster: DatabaseCluster, env: Env) -> bool:
    if (pooler := cluster.spec.pooler) is None:
        return False
    if pooler.reset_sessions is not None:
        return pooler.reset_sessions
    return ROW_SECURITY in cluster.metadata.annotations or any(
        desired_database(database, cluster).has_policies for database in await list_databases(env, cluster)
    )


async def record_row_security(env: Env, cluster: Object) -> Object:
    """Return the cluster with its annotation."""
    metadata = cluster["metadata"]
    if ROW_SECURITY in (metadata.get("annotations") or {}):
        return cluster
    patch = {"metadata": {"annotations": {ROW_SECURITY: "true"}}}
    return await env.kube.patch("DatabaseCluster", metadata["namespace"], metadata["name"], patch)


async def awaited_poolers(env: Env, cluster: Object) -> list[Pending]:
    """Keep `TablesProtected` false while a pooler Pod from before the declaration may still serve clients."""
    pooler = cluster["spec"].get("pooler")
    metadata = cluster["metadata"]
    if pooler is None or pooler.get("resetSessions") is False:
        return []
    pods = await env.kube.list("Pod", metadata["namespace"], {"matriarch.dev/pooler-of": metadata["name"]})
    if not (old := pods_without_reset(cluster, pods)):
        return []
    message = f"Waiting for the replacement of pooler Pods that do not reset sessions: {', '.join(old)}."
    return [Pending("row security in the pooler", Verdict.ready("WaitingForPooler", message))]
