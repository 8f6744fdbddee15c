"""An Import against a real API server. Its clusters exist only as resources and Secrets."""

import json

import pytest

from matriarch.common import pki
from matriarch.controller.online_import.reconcile import reconcile_import
from matriarch.controller.queue import Key
from matriarch.online_import.worker.exchange import Exchange
from tests.apiserver.backup_world import status_and_reason


class Imports:
    """The Import `shop` into the cluster `orders`."""

    def __init__(self, world):
        self.world = world
        self.kube = world.kube
        self.namespace = world.namespace
        self.exchange = Exchange(world.kube, world.namespace, "shop-import")

    async def create_cluster(self, name, authority=None, password="secret", **spec):
        authority = authority or pki.create_ca(name, self.namespace, self.world.env.now())
        await self.world.create_cluster(name, stores=[], **spec)
        for suffix, data in {
            "ca": {"tls.crt": authority.certificate, "tls.key": authority.key, "heartbeat.key": name},
            "backup-tls": {"ca.crt": authority.certificate},
            "app": {"username": "app", "password": password},
        }.items():
            await self.world.create("Secret", f"{name}-{suffix}", stringData=data)

    async def create(self, name="shop", **spec):
        await self.world.create("Import", name, {"cluster": "orders", "source": {"cluster": "old"}, **spec})

    async def mark_database_ready(self, name):
        now = f"{self.world.env.now():%Y-%m-%dT%H:%M:%SZ}"
        ready = {"type": "Ready", "status": "True", "reason": "Applied", "message": "", "lastTransitionTime": now}
        status = {"conditions": [ready | {"observedGeneration": 1}]}
        await self.kube.patch("Database", self.namespace, name, {"status": status}, subresource="status")

    async def get(self, kind="Import", name="shop"):
        return await self.kube.get(kind, self.namespace, name)

    async def change(self, **spec):
        await self.kube.patch("Import", self.namespace, "shop", {"spec": spec})

    async def delete(self, kind="Import", name="shop"):
        await self.kube.delete(kind, self.namespace, name)

    async def route(self, cluster):
        secret = await self.get("Secret", f"{cluster}-pooler-route")
        return secret and json.loads(pki.text(secret, "route.json"))

    async def reconcile(self, name="shop"):
        """Return the reason of Ready, or None if the resource is gone."""
        await reconcile_import(Key("Import", self.namespace, name), self.world.env)
        found = await self.get(name=name)
        return found and status_and_reason(found, "Ready")[1]


@pytest.fixture
def imports(world):
    return Imports(world)
