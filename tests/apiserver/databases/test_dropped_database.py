"""A managed database that is gone stalls its Database, against a real API server and a real PostgreSQL."""

import asyncio

import pytest

from matriarch.controller import sql
from matriarch.controller.cluster import dependants
from matriarch.controller.database.reconcile import reconcile_database
from matriarch.controller.queue import Key
from matriarch.decide.health.cluster import assess_cluster
from matriarch.postgres.config.preload import CLOSED
from tests.apiserver.backup_world import status_and_reason
from tests.postgres.backup.bed import make_backup, restore_backup
from tests.postgres.backup.conftest import store
from tests.postgres.conftest import pg_rootfs
from tests.postgres.databases.conftest import plain_server, short_folder, single_pass, tools
from tests.postgres.databases.server import Managed

__all__ = ["pg_rootfs", "plain_server", "short_folder", "single_pass", "store", "tools"]

SPEC = {"cluster": "orders", "initSql": "CREATE TABLE product (id int)"}
READY = ("True", "Applied")
MISSING = ("False", "DatabaseMissing")
PRODUCTS = "SELECT count(*) FROM product"


class Catalog:
    """The Database `catalog` of the cluster `orders`, whose primary is a local server."""

    def __init__(self, world, server):
        self.world = world
        self.server = server

    async def sql(self, *statements, database="postgres"):
        return await asyncio.to_thread(self.server.sql, *statements, database=database)

    async def reconcile(self, name="catalog"):
        await reconcile_database(Key("Database", self.world.namespace, name), self.world.env)
        return status_and_reason(await self.world.kube.get("Database", self.world.namespace, name), "Ready")

    async def problems(self):
        world = self.world
        await dependants.reconcile_dependants(Key(dependants.KIND, world.namespace, "orders"), world.env)
        found = assess_cluster(await world.kube.get("DatabaseCluster", world.namespace, "orders"), world.env.now())
        return [(p.type, p.severity) for p in found.problems if p.reason == "DatabaseMissing"]

    async def drop(self):
        await self.sql("DROP DATABASE IF EXISTS catalog WITH (FORCE)")

    async def exists(self):
        return bool(await self.sql("SELECT 1 FROM pg_database WHERE datname = 'catalog'"))

    async def remove_marks(self):
        await self.sql("ALTER ROLE matriarch_backup RESET ALL")


@pytest.fixture
async def catalog(world, plain_server, monkeypatch):
    connect = Managed(plain_server, "catalog").connect
    monkeypatch.setattr(sql, "connect", lambda _env, _cluster, database, user: connect(database, user))
    await world.create_cluster()
    await world.create("Database", "catalog", SPEC | {"audit": {"tables": ["product"]}})
    catalog = Catalog(world, plain_server)
    assert await catalog.reconcile() == READY
    await catalog.sql("INSERT INTO product SELECT generate_series(1, 70)", database="catalog")
    yield catalog
    await catalog.drop()


async def test_a_dropped_database_is_a_critical_problem_until_it_is_restored(catalog, store):
    async def restore(restore_id):
        task = {"mode": "in-place", "databases": ("catalog",), "restore_id": restore_id}
        await asyncio.to_thread(restore_backup, store, catalog.server, gate_closed=True, **task)

    await catalog.sql("CREATE DATABASE other")
    await asyncio.to_thread(make_backup, store, catalog.server)
    await catalog.drop()
    for _ in range(2):
        assert (await catalog.reconcile(), await catalog.exists()) == (MISSING, False)
    assert await catalog.problems() == [("DatabasesPresent", "critical")]

    (catalog.server.folder / "data" / CLOSED).write_text("closed")
    await restore("first")
    assert (await catalog.reconcile(), await catalog.problems()) == (READY, [])
    assert await catalog.sql(PRODUCTS, database="catalog") == [(70,)]

    await catalog.sql("INSERT INTO product VALUES (71)", database="catalog")
    await asyncio.to_thread(make_backup, store, catalog.server)
    await catalog.drop()
    assert await catalog.reconcile() == MISSING
    await restore("second")
    assert await catalog.sql(PRODUCTS, database="catalog") == [(71,)]


async def test_a_new_resource_starts_empty(catalog):
    await catalog.drop()
    assert await catalog.reconcile() == MISSING
    await catalog.world.kube.delete("Database", catalog.world.namespace, "catalog")
    await catalog.world.create("Database", "catalog", SPEC)
    assert (await catalog.reconcile(), await catalog.problems()) == (READY, [])
    assert await catalog.sql(PRODUCTS, database="catalog") == [(0,)]


async def test_a_server_that_never_had_the_database_gets_it(catalog):
    """That is a new cluster, one restored to an earlier time, or a new primary that missed the creation."""
    await catalog.drop()
    await catalog.remove_marks()
    assert (await catalog.reconcile(), await catalog.exists()) == (READY, True)


@pytest.mark.parametrize("is_reconciled_first", [False, True])
async def test_a_database_of_an_earlier_release_is_protected(catalog, is_reconciled_first):
    world = catalog.world
    await catalog.remove_marks()
    await world.kube.patch("Database", world.namespace, "catalog", {"status": {"marked": None}}, subresource="status")
    if is_reconciled_first:
        assert await catalog.reconcile() == READY
        assert "drift" not in (await world.kube.get("Database", world.namespace, "catalog"))["status"]
    await catalog.drop()
    for _ in range(2):
        assert (await catalog.reconcile(), await catalog.exists()) == (MISSING, False)


async def test_databases_are_marked_at_the_same_time(catalog):
    names = [f"many{number}" for number in range(6)]
    for name in names:
        await catalog.sql(f"CREATE DATABASE {name} OWNER app")
        await catalog.world.create("Database", name, {"cluster": "orders"})
    assert set(await asyncio.gather(*map(catalog.reconcile, names))) == {READY}
    await catalog.sql(*(f"DROP DATABASE {name}" for name in names))
    assert set(await asyncio.gather(*map(catalog.reconcile, names))) == {MISSING}
