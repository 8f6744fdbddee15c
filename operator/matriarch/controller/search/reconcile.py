"""Reconcile a SearchIndex: publish its table, cap its slot, run its worker, and clean up when it is deleted."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import replace
from datetime import datetime

import asyncpg

from matriarch.api.cluster.defaults import fill
from matriarch.api.cluster.spec import DatabaseCluster
from matriarch.api.cluster.topology import has_members
from matriarch.api.model import refusals
from matriarch.api.search import DEFAULT_WAL_CAP, RECOPY, SearchIndex
from matriarch.common.digests import short_digest
from matriarch.common.errors import Refused, Unavailable
from matriarch.common.units import quantity
from matriarch.controller import sql
from matriarch.controller.bootstrap.state import awaited_restore
from matriarch.controller.env import Env
from matriarch.controller.metrics.registry import METRICS, forget
from matriarch.controller.operations import import_hold, list_for_cluster
from matriarch.controller.queue import Key
from matriarch.controller.reconcile import reconciles
from matriarch.controller.search import worker
from matriarch.controller.search.status import Observed, report
from matriarch.controller.writes import set_finalizer
from matriarch.decide.ha import lease_codec
from matriarch.decide.jobs import Phase
from matriarch.decide.objects import has_finalizer, labels_of, status_of
from matriarch.decide.operations.holder import SEARCH
from matriarch.decide.verdict import Readiness, Verdict
from matriarch.kube.client import Object
from matriarch.kube.errors import Forbidden, Invalid
from matriarch.resources.members import PARENT_LABEL
from matriarch.search import publication
from matriarch.search.config import DELETED, Source
from matriarch.sql.replication import drop_slot, read_slot

FINALIZER = "matriarch.dev/drop-slot"
IDLE_POLL = 10.0
"""Seconds between passes, and so between checks of the WAL cap."""
WAITING_POLL = 3.0
INDEX_DELETION_TIMEOUT = 120.0  # seconds


@reconciles("SearchIndex")
async def reconcile_search_index(key: Key, env: Env) -> float | None:
    resource = await env.kube.get("SearchIndex", key.namespace, key.name)
    if resource is None or ("deletionTimestamp" in resource["metadata"] and not has_finalizer(resource, FINALIZER)):
        forget(METRICS.search_indexes, key.namespace, key.name)
        return None
    index = SearchIndex.model_validate(resource)
    observed = Observed()
    cluster = await env.kube.get("DatabaseCluster", key.namespace, index.spec.cluster)
    if cluster is not None and "deletionTimestamp" in cluster["metadata"]:
        cluster = None

    try:
        if index.metadata.deletion_timestamp:
            await _delete(env, resource, index, cluster)
            forget(METRICS.search_indexes, key.namespace, key.name)
            return None
        await set_finalizer(env, resource, FINALIZER, present=True)
        await _apply(env, index, cluster, observed)
    except (Refused, Unavailable) as error:
        if error.reason == "Unavailable":  # the API server
            raise
        observed.obstacle = Verdict.from_error(error)
    except (Forbidden, Invalid) as error:
        observed.obstacle = Verdict.stalled("ObjectRefused", str(error))
    except (asyncpg.LockNotAvailableError, asyncpg.ObjectInUseError, asyncpg.QueryCanceledError) as error:
        observed.obstacle = Verdict.working("DatabaseBusy", f"A statement will be retried: {error.message}.")
    except asyncpg.PostgresError as error:
        observed.obstacle = Verdict.working("QueryFailed", f"A statement failed: {error.message}.")

    if observed.is_blocked and not index.metadata.deletion_timestamp:
        await worker.stop(env, index)
    verdict = await report(env, resource, observed)
    return WAITING_POLL if verdict.readiness is Readiness.WORKING and not observed.is_blocked else IDLE_POLL


async def _apply(env: Env, index: SearchIndex, stored: Object | None, observed: Observed) -> None:
    """Fill in `observed`. Raises Refused or Unavailable with the reason for the status."""
    name = index.spec.cluster
    if stored is None:
        raise Unavailable(f"There is no DatabaseCluster {name} in this namespace.", reason="MissingCluster")
    cluster = DatabaseCluster.model_validate(stored)
    if cause := _unsupported(stored):
        raise Refused(f"{name} cannot have a SearchIndex: {cause}.", reason="UnsupportedCluster")
    if cluster.spec.hibernate:
        raise Unavailable(f"Waiting for DatabaseCluster {name} to wake up.", reason="ClusterHibernated")
    if (restore := awaited_restore(cluster)) is not None:
        raise Unavailable(f"Waiting for Restore {restore.name}.", reason="ClusterUnavailable")

    # The states in which the index is not maintained, and must have no slot.
    source = _source(index, cluster)
    if cluster.is_replica:
        with suppress(Unavailable):  # a demotion waits until the slot is gone
            await _remove(env, stored, source)
        message = f"{name} is a replica cluster. The table is copied when the cluster is promoted."
        raise Unavailable(message, reason="ClusterIsReplica")
    if held := await import_hold(env, index.metadata.namespace, name, SEARCH):
        with suppress(Unavailable, asyncpg.ReadOnlySQLTransactionError):  # without a worker, the slot would retain WAL
            await _remove(env, stored, source)
        raise Unavailable(held.message, reason=held.reason)
    if index.spec.suspend:
        await worker.stop(env, index)
        await _remove(env, stored, source)
        return
    if problems := refusals(index.spec, "spec"):
        raise Refused(" ".join(problems), reason="InvalidSpec")
    try:
        await worker.refuse_protected_secrets(env, index)
    except Refused:
        with suppress(Unavailable):  # without a worker, the slot would retain WAL
            await _remove(env, stored, source)
        raise

    # Drop a slot that is lost or over its cap, and publish the table.
    async with sql.connect(env, stored, source.database) as connection:
        if await connection.fetchval("SHOW wal_level") != "logical":
            raise Refused(f"{name} cannot have a SearchIndex: wal_level is not logical.", reason="UnsupportedCluster")
        slot = await read_slot(connection, source.slot)
        if slot and (slot.is_lost or slot.retained_bytes > quantity(index.spec.max_retained_wal or DEFAULT_WAL_CAP)):
            await drop_slot(connection, source.slot)
            observed.dropped = slot
            slot = None
        observed.slot_name = source.slot
        observed.slot = slot
        revision = await _revision(env, index, source)
        try:
            await publication.install(connection, source, revision)
        except (Refused, Unavailable):
            await publication.remove(connection, source, keep_roles=await _is_restoring(env, stored))
            observed.slot = None
            raise

    await worker.apply(env, index, cluster, source)
    observed.report = await worker.read_report(env, index)


def _unsupported(cluster: Object) -> str:
    """Return why the cluster cannot have a SearchIndex, or an empty string."""
    if cluster["spec"].get("engine") == "sqlite":
        return "it is a SQLite cluster, which has no logical replication"
    if has_members(cluster) or PARENT_LABEL in labels_of(cluster):
        return "it is a multi-primary or sharded cluster, or a member of one"
    return ""


def _source(index: SearchIndex, cluster: DatabaseCluster) -> Source:
    spec = index.spec
    return Source(
        resource=f"{index.metadata.namespace}/{index.metadata.name}",
        database=spec.database or fill(cluster.name, cluster.spec).database,
        schema=spec.schema_name or "public",
        table=spec.table,
        columns=tuple(sorted(spec.columns or ())),
        bypass_row_security=bool(spec.bypass_row_security),
    )


async def _revision(env: Env, index: SearchIndex, source: Source) -> str:
    """Return a digest of everything that needs a new copy when it changes, and that the worker cannot see."""
    lease = await env.kube.get("Lease", index.metadata.namespace, index.spec.cluster)
    try:
        loss = lease_codec.from_manifest(lease).state.loss if lease else None
    except ValueError as error:
        raise Unavailable("The cluster's Lease is not readable.", reason="ClusterUnavailable") from error
    target = index.spec.target
    # After a failover that may have lost writes, the index can have rows that the table no longer has.
    parts = source.resource, target.url, target.index, index.metadata.annotations.get(RECOPY), loss and loss.epoch
    return f"SearchIndex {source.resource}, revision {short_digest(repr(parts), length=12)}"


async def _delete(env: Env, resource: Object, index: SearchIndex, stored: Object | None) -> None:
    """Clean up and release the resource. Raises Unavailable while it must wait."""
    if stored is not None and not _unsupported(stored):
        cluster = DatabaseCluster.model_validate(stored)
        try:
            await _remove(env, stored, _source(index, cluster))
        except Unavailable as error:
            if not cluster.is_replica and cluster.status.system_identifier:  # it has run, so it may have a slot
                message = f"The slot can be dropped only while the cluster runs: {error}."
                raise Unavailable(message, reason="ClusterUnavailable") from error
    if index.spec.deletion_policy == "Delete":
        await _delete_index(env, resource, index)
    await set_finalizer(env, resource, FINALIZER, present=False)


async def _remove(env: Env, cluster: Object, source: Source) -> None:
    """Remove the index's objects from PostgreSQL. Raises Unavailable unless the primary can be reached."""
    try:
        async with sql.connect(env, cluster, source.database) as connection:
            if not await connection.fetchval("SELECT pg_is_in_recovery()"):
                return await publication.remove(connection, source, keep_roles=await _is_restoring(env, cluster))
        raise Unavailable("the instance is not a primary", reason="ClusterUnavailable")
    except Unavailable as error:
        if error.reason != "DatabaseMissing" or source.database == "postgres":
            raise
        await _remove(env, cluster, replace(source, database="postgres"))  # the logins outlive a dropped database


async def _is_restoring(env: Env, cluster: Object) -> bool:
    """A logical restore creates the backup's roles first, and fails if one is gone when it loads the grants."""
    metadata = cluster["metadata"]
    restores = await list_for_cluster(env, "Restore", metadata["namespace"], metadata["name"])
    return any(status_of(restore).get("phase") == Phase.RUNNING for restore in restores)


async def _delete_index(env: Env, resource: Object, index: SearchIndex) -> None:
    """Let the worker delete the index, because the operator never connects to a target."""
    with suppress(Refused):  # no worker is left then
        await worker.refuse_protected_secrets(env, index)
    if await worker.request_deletion(env, index):
        if (await worker.read_report(env, index)).reason == DELETED:
            return
        waited = env.now() - datetime.fromisoformat(resource["metadata"]["deletionTimestamp"])
        if waited.total_seconds() < INDEX_DELETION_TIMEOUT:
            raise Unavailable("Waiting up to two minutes for the worker to delete the index.", reason="DeletingIndex")
    message = f"No worker could delete the index {index.spec.target.index}. If it exists, delete it manually."
    await env.recorder.record(resource, "IndexNotDeleted", message, kind="Warning")
