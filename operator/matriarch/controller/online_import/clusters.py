"""Read the clusters of an Import, and check that it may start."""

from __future__ import annotations

from matriarch.api.cluster.defaults import fill
from matriarch.api.cluster.spec import DatabaseCluster
from matriarch.api.online_import import Import
from matriarch.common.errors import Refused, Unavailable
from matriarch.controller.database.availability import not_writable, unsupported
from matriarch.controller.database.spec import list_databases, managers
from matriarch.controller.env import Env
from matriarch.decide.online_import.holds import competing_import
from matriarch.jobs.import_spec import PoolerPod
from matriarch.kube.client import Object
from matriarch.kube.listing import list_if_installed


def cluster_names(resource: Import) -> dict[str, str]:
    """Return the names by side. An outside source has no entry."""
    source = resource.spec.source.cluster
    return {"target": resource.spec.cluster} | ({"source": source} if source else {})


def further_database(resource: Import, target: DatabaseCluster) -> str | None:
    """Return the database to fill, or None if that is the application database."""
    name = resource.spec.database
    return None if name == fill(target.name, target.spec).database else name


async def read_clusters(env: Env, resource: Import) -> dict[str, DatabaseCluster]:
    clusters = {}
    for side, name in cluster_names(resource).items():
        found = await env.kube.get("DatabaseCluster", resource.metadata.namespace, name)
        if found is None:
            raise Unavailable(f"There is no DatabaseCluster {name} in this namespace.", reason="MissingCluster")
        clusters[side] = cluster = DatabaseCluster.model_validate(found)
        if cluster.is_sqlite:
            raise Refused(f"{name} is a SQLite cluster. Use `matriarch move`.", reason="UnsupportedCluster")
        if unsupported(cluster) or cluster.is_replica:
            message = f"{name} is a replica, multi-primary or sharded cluster, or a member of one."
            raise Refused(f"{message} An Import needs ordinary clusters.", reason="UnsupportedCluster")
    return clusters


async def deleted_sides(env: Env, resource: Import) -> tuple[str, ...]:
    namespace = resource.metadata.namespace
    named = cluster_names(resource).items()
    return tuple([side for side, name in named if await env.kube.get("DatabaseCluster", namespace, name) is None])


async def admit(env: Env, resource: Object, clusters: dict[str, DatabaseCluster]) -> None:
    """Raise Refused or Unavailable unless the first worker may start."""
    namespace = resource["metadata"]["namespace"]
    if other := competing_import(resource, await list_if_installed(env.kube, "Import", namespace)):
        raise Refused(f"Import {other} uses one of these clusters. Finish or delete it.", reason="Conflict")
    owners = {side: fill(cluster.name, cluster.spec).owner for side, cluster in clusters.items()}
    if len(set(owners.values())) > 1:
        message = f"Create the target with the source's bootstrap.owner, {owners['source']}."
        raise Refused(message, reason="OwnerDiffers")
    for cluster in clusters.values():
        if verdict := await not_writable(cluster, env):
            raise Unavailable(verdict.message, reason=verdict.reason)
    if database := further_database(Import.model_validate(resource), clusters["target"]):
        await _require_database(env, clusters["target"], database)


async def _require_database(env: Env, cluster: DatabaseCluster, name: str) -> None:
    declared = managers(await list_databases(env, cluster)).get(name)
    conditions = declared.status.conditions if declared else []
    if not any(condition.type == "Ready" and condition.status == "True" for condition in conditions):
        message = f"Waiting for a ready Database resource that creates {name} in {cluster.name}. See `kubectl get mdb`."
        raise Unavailable(message, reason="DatabaseMissing")


async def pooler_pods(env: Env, resource: Import) -> tuple[PoolerPod, ...]:
    poolers = []
    for side, name in cluster_names(resource).items():
        for pod in await env.kube.list("Pod", resource.metadata.namespace, {"matriarch.dev/pooler-of": name}):
            metadata = pod["metadata"]
            status = pod.get("status") or {}
            if status.get("podIP") and status.get("phase") not in ("Succeeded", "Failed"):
                poolers.append(PoolerPod(side, metadata["name"], status["podIP"], "deletionTimestamp" in metadata))
    return tuple(poolers)
