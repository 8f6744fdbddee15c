"""Write and delete the objects of an Import, and read its worker's report."""

from __future__ import annotations

import json
from contextlib import suppress

import msgspec

from matriarch.api.cluster.defaults import fill
from matriarch.api.cluster.spec import DatabaseCluster
from matriarch.api.online_import import Import
from matriarch.common import pki
from matriarch.common.errors import Refused, Unavailable
from matriarch.controller.cluster.objects.drift import comparable, is_subset
from matriarch.controller.env import Env
from matriarch.controller.online_import.credentials import ImportCredentials
from matriarch.controller.settings import MANAGER
from matriarch.decide.objects import is_owned_by, labels_of, secret_data
from matriarch.decide.operations.states import OperationState
from matriarch.jobs.import_spec import CONFIG_KEY, REPORT_KEY, REQUEST_KEY, Config, Report, Request
from matriarch.kube.client import Object
from matriarch.postgres.import_route import ROUTE_KEY, Route, route_secret
from matriarch.resources import online_import


class ImportObjects:
    def __init__(self, env: Env, resource: Import) -> None:
        self._env = env
        self._resource = resource
        self._namespace = resource.metadata.namespace
        self._name = online_import.worker_name(resource.metadata.name)

    async def read_report(self) -> Report | None:
        with suppress(KeyError, ValueError):
            return msgspec.json.decode((await self._get_owned("ConfigMap") or {})["data"][REPORT_KEY], type=Report)
        return None

    async def apply_worker(self, clusters: dict[str, DatabaseCluster], request: Request) -> None:
        """Raises Refused or Unavailable."""
        credentials = ImportCredentials(self._env, self._resource, clusters)
        stored = None
        target = clusters["target"]
        with suppress(ValueError):
            stored = msgspec.json.decode(pki.text(await self._get_owned("Secret"), CONFIG_KEY), type=Config)
        files = {CONFIG_KEY: _json(await credentials.config(stored)), REQUEST_KEY: _json(request)}
        for side, cluster in clusters.items():
            if cluster.spec.pooler is not None:
                await self.apply_route(cluster, await credentials.route(side))
        await self._apply(online_import.secret(self._resource, target, self._name, files))
        for desired in online_import.worker(self._resource, target, self._image(clusters)):
            await self._apply(desired)

    async def has_worker(self) -> bool:
        return await self._get_owned("Secret") is not None

    async def update_request(self, request: Request) -> None:
        """Pass a request to an existing worker, which keeps its configuration."""
        secret = await self._get_owned("Secret")
        if secret is not None and pki.text(secret, REQUEST_KEY) != _json(request):
            data = secret_data({REQUEST_KEY: _json(request)})
            await self._env.kube.patch("Secret", self._namespace, self._name, {"data": data})

    async def remove_worker(self) -> None:
        """The ConfigMap goes first, because a worker that cannot report starts nothing."""
        for kind in ("ConfigMap", "Deployment", "Secret", "RoleBinding", "Role", "ServiceAccount"):
            await self._delete(kind, self._name)

    async def apply_route(self, cluster: DatabaseCluster, route: Route) -> None:
        files = {ROUTE_KEY: _json(route)}
        await self._apply(online_import.secret(self._resource, cluster, route_secret(cluster.name), files))

    async def remove_route(self, cluster: str) -> None:
        await self._delete("Secret", route_secret(cluster))

    def _image(self, clusters: dict[str, DatabaseCluster]) -> str:
        """pg_dump must be as new as both servers."""
        newest = max(clusters.values(), key=lambda cluster: int(fill(cluster.name, cluster.spec).version))
        images = self._env.settings.postgres_images
        return images.get(fill(newest.name, newest.spec).version) or newest.spec.image or images[max(images)]

    async def _apply(self, desired: Object) -> None:
        kind = desired["kind"]
        name = desired["metadata"]["name"]
        existing = await self._env.kube.get(kind, self._namespace, name)
        if existing is not None and not is_owned_by(existing, self._resource.metadata.uid):
            other = labels_of(existing).get(online_import.IMPORT_OF)
            if other != self._resource.metadata.name:
                advice = f"Delete Import {other} once no client needs its route." if other else "Rename it."
                raise Refused(f"{kind} {name} already exists. {advice}", reason="NameTaken")
            await self._env.kube.delete(kind, self._namespace, name, uid=existing["metadata"]["uid"])
            raise Unavailable(
                "Replacing the objects of an earlier Import with this name.", reason=OperationState.STARTING
            )
        if not is_subset(comparable(desired), existing):
            await self._env.kube.apply(desired, manager=MANAGER)

    async def _delete(self, kind: str, name: str) -> None:
        if existing := await self._get_owned(kind, name):
            await self._env.kube.delete(kind, self._namespace, name, uid=existing["metadata"]["uid"])

    async def _get_owned(self, kind: str, name: str = "") -> Object | None:
        existing = await self._env.kube.get(kind, self._namespace, name or self._name)
        return existing if existing is not None and is_owned_by(existing, self._resource.metadata.uid) else None


def _json(value: object) -> str:
    return json.dumps(msgspec.to_builtins(value), sort_keys=True)
