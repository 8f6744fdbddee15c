"""DatabaseRoles of a cluster whose primary is a local server."""

import contextlib

import asyncpg
import pytest

from bench.security.overhead import CATALOG_VERSIONS
from matriarch.common import pki
from matriarch.common.errors import Unavailable
from matriarch.controller import sql
from matriarch.controller.queue import Key
from matriarch.controller.role.reconcile import ROLES_OF_CLUSTER, reconcile_cluster_roles
from matriarch.resources import secrets
from matriarch.sql.sessions import SETTINGS
from tests.apiserver.backup_world import event_reasons, status_and_reason

READY = ("True", "Applied")
DAY = 86_400


class Roles:
    """The cluster `orders`, whose primary is a local server."""

    def __init__(self, world, server):
        self.world = world
        self.server = server

    async def create(self, resource, **spec):
        await self.world.create("DatabaseRole", resource, {"cluster": "orders", "name": resource, **spec})

    async def get(self, name, kind="DatabaseRole"):
        return await self.world.kube.get(kind, self.world.namespace, name)

    async def patch(self, name, change, kind="DatabaseRole"):
        await self.world.kube.patch(kind, self.world.namespace, name, change)

    async def delete(self, name, kind="DatabaseRole"):
        await self.world.kube.delete(kind, self.world.namespace, name)

    async def reconcile(self):
        """Run one pass, and return each role's Ready condition."""
        await reconcile_cluster_roles(Key(ROLES_OF_CLUSTER, self.world.namespace, "orders"), self.world.env)
        found = await self.world.kube.list("DatabaseRole", self.world.namespace)
        return {role["metadata"]["name"]: status_and_reason(role, "Ready") for role in found}

    async def assert_settled(self):
        """Check that another pass writes to neither Kubernetes nor PostgreSQL."""
        before = self.world.kube.changes, await self.server.value(CATALOG_VERSIONS)
        await self.reconcile()
        assert (self.world.kube.changes, await self.server.value(CATALOG_VERSIONS)) == before

    async def events(self):
        return event_reasons(await self.world.kube.list("Event", self.world.namespace))

    async def login(self, secret):
        found = await self.get(secret, "Secret")
        return pki.text(found, "username"), pki.text(found, "password")

    async def run(self, login, statements="", query="SELECT current_user"):
        """Log in over TCP, with a Secret's name or a user and password, and return the query's value."""
        user, password = await self.login(login) if isinstance(login, str) else login
        client = await asyncpg.connect(
            host=self.server.address, port=self.server.box.port, user=user, password=password, database="app"
        )
        try:
            await client.execute(statements or "SELECT")
            return await client.fetchval(query)
        finally:
            await client.close()

    async def admin(self, statements):
        session = await self.server.connect()
        try:
            await session.execute(statements)
        finally:
            await session.close()


def connect_to(server):
    """Return a replacement for `sql.connect`, which needs a Service."""

    @contextlib.asynccontextmanager
    async def connect(_env, _cluster, database):
        try:
            connection = await server.connect(database=database, **SETTINGS)
        except asyncpg.InvalidCatalogNameError as error:
            raise Unavailable(str(error), reason="DatabaseMissing") from error
        try:
            yield connection
        finally:
            await connection.close()

    return connect


@pytest.fixture
async def roles(world, box, monkeypatch):
    server = await box.primary()
    monkeypatch.setattr(sql, "connect", connect_to(server))
    await world.create_cluster(stores=[])
    data = secrets.credential_data("orders", world.namespace, secrets.Login("app", "secret", "app"), "CA", ["rw"])
    await world.create("Secret", "orders-app", data=data, metadata={"labels": {"matriarch.dev/cluster": "orders"}})
    return Roles(world, server)
