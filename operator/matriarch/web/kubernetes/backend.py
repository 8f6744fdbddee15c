"""The Kubernetes backend. It has no permissions of its own: every call to the API server is made as the caller."""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager, asynccontextmanager, suppress
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import TypeVar

from aiohttp import web

from matriarch import __version__
from matriarch.common.errors import Refused, Unavailable
from matriarch.kube.client import Kube, Object
from matriarch.kube.config import Connection
from matriarch.kube.errors import Conflict, Forbidden, WebhookUnavailable
from matriarch.kube.listing import backups_of
from matriarch.reports.activity import QUERIES_PATH, Activity, Cancellation, QueryList
from matriarch.reports.forecast import FORECAST_PATH, Forecasts
from matriarch.reports.insights import History, Inspection, Report, Topic
from matriarch.resources import names
from matriarch.resources.members import members, owner_of
from matriarch.web import models, responses
from matriarch.web.backend import NodeAction, Selection
from matriarch.web.callers import bearer, token_namespace
from matriarch.web.errors import Unauthorized
from matriarch.web.kubernetes import activity, backups, clusters, events, lookup, operations, recovery, reviews
from matriarch.web.kubernetes.monitors import MonitorReader, Monitors, from_any_instance, query_text_access
from matriarch.web.requests import ResourceRequest
from matriarch.web.reviews import MaintenanceReview, SecurityReview

T = TypeVar("T")
WithText = TypeVar("WithText", Report, QueryList)

MANAGER = "matriarch-web"
SLOTS = 4
"""The number of requests that may list resources at once. Others wait, within their own timeout.

This bounds memory: a request that lists a thousand Backups takes 15 MiB.
"""
PATCH_ATTEMPTS = 5


@dataclass(frozen=True, slots=True)
class Kubernetes:
    """What all requests share. `connection` locates the API server; its own credentials are never used."""

    connection: Connection
    monitors: Monitors = field(default_factory=Monitors)
    slots: asyncio.Semaphore = field(default_factory=lambda: asyncio.Semaphore(SLOTS))

    def backend_for(self, request: web.Request) -> KubernetesBackend:
        token = bearer(request.headers.get("Authorization"))
        if token is None:
            raise Unauthorized(
                "Send a Kubernetes token in the header Authorization: Bearer. Get one with `kubectl create token`."
            )

        @asynccontextmanager
        async def client() -> AsyncIterator[Kube]:
            """Its connections serve only this request."""
            kube = Kube(self.connection.with_token(token), manager=MANAGER)
            try:
                yield kube
            finally:
                await kube.close()

        return KubernetesBackend(client, token_namespace(token) or self.connection.namespace, self.monitors, self.slots)


@dataclass(frozen=True, slots=True)
class KubernetesBackend:
    open_client: Callable[[], AbstractAsyncContextManager[Kube]]
    """Yields an API client that authenticates as the caller."""
    default_namespace: str
    monitors: MonitorReader
    slots: asyncio.Semaphore

    async def session(self) -> models.Session:
        async with self._client() as kube:
            review = await kube.create({"kind": "SelfSubjectReview", "metadata": {}})
        user = review["status"]["userInfo"].get("username")
        return {"mode": "kubernetes", "user": user, "namespace": self._namespace(None), "version": __version__}

    async def fleet(self, namespace: str | None) -> models.Fleet:
        async with self.slots, self._client() as kube:
            if namespace is None:
                found, is_complete = await lookup.discover(
                    kube, self._namespace(None), "DatabaseCluster", lookup.list_summaries
                )
                return {"allNamespaces": is_complete, "clusters": found}
            return {"allNamespaces": False, "clusters": await lookup.list_summaries(kube, namespace)}

    async def deleted_clusters(self, namespace: str | None) -> models.DeletedClusters:
        async with self.slots, self._client() as kube:
            if namespace is None:
                found, _ = await lookup.discover(kube, self._namespace(None), "Backup", lookup.list_deleted)
                return {"clusters": found}
            return {"clusters": await lookup.list_deleted(kube, namespace)}

    async def permissions(self, selection: Selection) -> models.Permissions:
        async with self._client() as kube:
            namespace, name = await self._resolve(kube, selection)

            async def may(verb: str, kind: str, resource: str = "") -> bool:
                return view and await lookup.is_allowed(kube, verb, kind, namespace, resource)

            view = await lookup.is_allowed(kube, "get", "DatabaseCluster", namespace, name)
            cluster = await kube.get("DatabaseCluster", namespace, name) if view else None
            if view and cluster is None:
                await _require_backups_left(kube, namespace, name)
            serving = owner_of(cluster, clusters.leader(cluster)) if cluster else name
            is_sqlite = cluster is not None and cluster["spec"].get("engine") == "sqlite"
            patch, query_text, list_events, backup, restore, list_backups, drill = await asyncio.gather(
                may("patch", "DatabaseCluster", serving),
                may("get", "Secret", names.insights_secret(serving)),
                may("list", "Event"),
                may("create", "Backup"),
                may("create", "Restore"),
                may("list", "Backup"),
                may("patch", "BackupSchedule"),
            )
            operate = patch and cluster is not None and not is_sqlite
            return {
                "view": view,
                "queryText": query_text,
                "events": list_events,
                "backup": backup and cluster is not None,
                "restore": restore and list_backups,
                "drill": drill,
                "promote": operate,
                "sync": operate,
                "cancel": operate,
            }

    async def overview(self, selection: Selection) -> models.Overview:
        return clusters.overview(await self._get_cluster(selection))

    async def events(self, selection: Selection, limit: int) -> models.Events:
        async with self._listing(selection) as (kube, namespace, name):
            await lookup.get_resource(kube, "DatabaseCluster", namespace, name)
            return await events.list_events(kube, namespace, name, limit)

    async def migrations(self, selection: Selection) -> models.Migrations:
        async with self._listing(selection) as (kube, namespace, name):
            cluster = await lookup.get_current_cluster(kube, namespace, name)
            return responses.migrations(cluster, await lookup.list_of_cluster(kube, "Migration", namespace, name))

    async def backups(self, selection: Selection, limit: int) -> models.Backups:
        # The cluster need not exist, because its Backups outlive it.
        async with self._listing(selection) as (kube, namespace, name):
            schedules = await lookup.list_of_cluster(kube, "BackupSchedule", namespace, name)
            resources = await backups_of(kube, namespace, name)
            return responses.backups(resources, await kube.list("Restore", namespace), schedules, limit)

    async def backup_health(self, selection: Selection) -> models.Health:
        async with self._listing(selection) as (kube, namespace, name):
            schedules = await lookup.list_of_cluster(kube, "BackupSchedule", namespace, name)
            cluster = await lookup.get_current_cluster(kube, namespace, name)
        return responses.health(cluster, schedules, datetime.now(UTC))

    async def recovery(self, selection: Selection) -> models.Recovery:
        async with self._listing(selection) as (kube, namespace, name):
            cluster = await kube.get("DatabaseCluster", namespace, name)
            if cluster is None:
                await _require_backups_left(kube, namespace, name)
            schedules = await lookup.list_of_cluster(kube, "BackupSchedule", namespace, name)
            resources = await backups_of(kube, namespace, name)
            restores = await kube.list("Restore", namespace)
            found = recovery.recovery(namespace, name, cluster, resources, schedules, restores)
            found["copies"] = await backups.existing_copies(kube, name, found["restores"], restores)
            return found

    async def backup(self, namespace: str | None, name: str) -> models.Backup:
        async with self._client() as kube:
            return responses.backup(await lookup.get_resource(kube, "Backup", self._namespace(namespace), name))

    async def restore(self, namespace: str | None, name: str) -> models.Restore:
        async with self._client() as kube:
            return responses.restore(await lookup.get_resource(kube, "Restore", self._namespace(namespace), name))

    async def submit(self, selection: Selection, request: ResourceRequest) -> models.Backup | models.Restore:
        async with self.slots, self._client() as kube:
            # Check for a repeated request first. The original may have created a second cluster in the namespace, which
            # would make the default cluster ambiguous.
            resource = await backups.find_earlier_request(kube, request, self._namespace(selection.namespace))
            if resource is None:
                resource = await backups.create(kube, request, *await self._resolve(kube, selection))
        return responses.backup(resource) if resource["kind"] == "Backup" else responses.restore(resource)

    async def start_drill(self, selection: Selection, request: ResourceRequest) -> models.DrillRequest:
        async with self._listing(selection) as (kube, namespace, name):
            return await backups.request_drill(kube, request, namespace, name)

    async def start_operation(self, selection: Selection, action: NodeAction, node_id: str) -> models.Operation:
        async with self._client() as kube:
            namespace, name = await self._resolve(kube, selection)
            selected = await lookup.get_resource(kube, "DatabaseCluster", namespace, name)
            if members(selected):
                name = operations.find_member(selected, node_id)
            for _ in range(PATCH_ATTEMPTS):
                cluster = await lookup.get_current_cluster(kube, namespace, name)
                request = operations.plan(cluster, action, node_id, time.time_ns() // 1_000_000)
                metadata = {
                    "annotations": {operations.ANNOTATIONS[action]: request.annotation_value},
                    "resourceVersion": cluster["metadata"]["resourceVersion"],  # of two concurrent requests, one wins
                }
                with suppress(Conflict):
                    patched = await kube.patch("DatabaseCluster", namespace, name, {"metadata": metadata})
                    return operations.describe(patched, request)
        raise Refused(f"The state of {name} keeps changing: retry in a few seconds.", reason="OperationRunning")

    async def operation(self, selection: Selection, operation_id: str) -> models.Operation:
        request = operations.parse_id(operation_id)
        async with self._client() as kube:
            cluster = await lookup.get_resource(kube, "DatabaseCluster", *await self._resolve(kube, selection))
            return operations.describe(await lookup.get_owner(kube, cluster, request.instance), request)

    async def history(self, selection: Selection, seconds: int) -> History:
        return await self._read(History, selection, f"/v1/history?seconds={seconds}")

    async def forecasts(self, selection: Selection) -> Forecasts:
        return await self._read(Forecasts, selection, FORECAST_PATH)

    async def report(self, selection: Selection) -> Report:
        return await self._read_with_query_text(Report, selection, "/v1/report")

    async def queries(self, selection: Selection, period: str) -> QueryList:
        return await self._read_with_query_text(QueryList, selection, f"{QUERIES_PATH}?range={period}")

    async def activity(self, selection: Selection) -> Activity:
        cluster = await self._get_cluster(selection)
        async with self.open_client() as kube:
            return await activity.list_activity(kube, self.monitors, cluster)

    async def cancel(self, selection: Selection, statement_id: str) -> Cancellation:
        cluster = await self._get_cluster(selection)
        async with self.open_client() as kube:
            return await activity.cancel(kube, self.monitors, cluster, statement_id)

    async def inspect(self, selection: Selection, topic: Topic) -> Inspection:
        return await self._read(Inspection, selection, f"/v1/inspect/{topic}")

    async def maintenance(self, selection: Selection) -> MaintenanceReview:
        async with self._listing(selection) as (kube, namespace, name):
            return await reviews.maintenance(kube, await lookup.get_resource(kube, "DatabaseCluster", namespace, name))

    async def audit(self, selection: Selection) -> SecurityReview:
        async with self._listing(selection) as (kube, namespace, name):
            cluster = await lookup.get_resource(kube, "DatabaseCluster", namespace, name)
            return await reviews.security(kube, cluster, self.monitors.metrics)

    async def _read(self, kind: type[T], selection: Selection, path: str) -> T:
        cluster = await self._get_cluster(selection)
        return await from_any_instance(cluster, lambda name: self.monitors.read(kind, cluster, path, None, name))

    async def _read_with_query_text(self, kind: type[WithText], selection: Selection, path: str) -> WithText:
        """Read from a monitor, with query text only if the caller may see it."""
        async with self._client() as kube:
            cluster = await lookup.get_current_cluster(kube, *await self._resolve(kube, selection))
            owner = cluster
            access = None
            with suppress(Forbidden):
                owner = await lookup.get_owner(kube, cluster, next(iter(clusters.monitored_instances(cluster)), None))
                access = await query_text_access(kube, owner)
        document = await from_any_instance(cluster, lambda name: self.monitors.read(kind, owner, path, access, name))
        return document if access else document.without_query_text()

    @asynccontextmanager
    async def _client(self) -> AsyncIterator[Kube]:
        try:
            async with self.open_client() as kube:
                yield kube
        except WebhookUnavailable:
            raise
        except Unavailable as error:
            raise Unavailable(f"The Kubernetes API server is unavailable: {error}.") from error

    @asynccontextmanager
    async def _listing(self, selection: Selection) -> AsyncIterator[tuple[Kube, str, str]]:
        """Wait for one of the slots, and yield a client with the cluster's namespace and name."""
        async with self.slots, self._client() as kube:
            yield kube, *await self._resolve(kube, selection)

    async def _get_cluster(self, selection: Selection) -> Object:
        """Read the DatabaseCluster. This takes no slot, so that slow lists never delay the news of a failover."""
        async with self._client() as kube:
            return await lookup.get_current_cluster(kube, *await self._resolve(kube, selection))

    def _namespace(self, given: str | None) -> str:
        namespace = given or self.default_namespace
        if not names.NAME.fullmatch(namespace):  # the token's claims are unverified
            raise Refused("The token's namespace is invalid: set the namespace parameter.", reason="BadRequest")
        return namespace

    async def _resolve(self, kube: Kube, selection: Selection) -> tuple[str, str]:
        """Return the namespace and name of the selected cluster. The default is the only one in the namespace."""
        namespace = self._namespace(selection.namespace)
        if selection.cluster is not None:
            return namespace, selection.cluster
        return namespace, lookup.only_cluster(await lookup.list_names(kube, "DatabaseCluster", namespace), namespace)


async def _require_backups_left(kube: Kube, namespace: str, name: str) -> None:
    """A deleted cluster can be restored for as long as it has Backups. Raises Refused (NotFound) otherwise."""
    with suppress(Forbidden):
        if await backups_of(kube, namespace, name):
            return
    await lookup.get_resource(kube, "DatabaseCluster", namespace, name)
