"""The SearchIndex reconciler against a real API server and a real PostgreSQL. No worker runs."""

import contextlib

import pytest

from bench.security.overhead import CATALOG_VERSIONS
from matriarch.api.search import RECOPY
from matriarch.common import pki
from matriarch.common.errors import Unavailable
from matriarch.controller import sql
from matriarch.controller.metrics.registry import METRICS
from matriarch.controller.queue import Key
from matriarch.controller.search.reconcile import reconcile_search_index
from matriarch.decide.ha import lease_codec
from matriarch.decide.ha.lease import UNKNOWN, LeaseState, Loss
from matriarch.decide.ha.member import Member
from matriarch.sql.sessions import SETTINGS
from tests.apiserver.backup_world import event_reasons, status_and_reason
from tests.postgres.conftest import box, pg_rootfs, pg_template
from tests.specs.api_manifests import REPLICA

__all__ = ["box", "pg_rootfs", "pg_template"]

pytestmark = pytest.mark.timeout(240, func_only=True)

TARGET = {"url": "https://search.invalid:9200", "index": "items"}
PARTITION = "CREATE TABLE p PARTITION OF items FOR VALUES WITH (MODULUS 1, REMAINDER 0)"
LEFTOVERS = """
SELECT (SELECT count(*) FROM pg_publication), (SELECT count(*) FROM pg_replication_slots),
       (SELECT count(*) FROM pg_roles WHERE rolname ~ '^matriarch_search')
"""


class Search:
    """The SearchIndex `items` of the cluster `orders`, whose primary is a local server."""

    def __init__(self, world, server):
        self.world = world
        self.server = server
        self.is_down = False

    async def create(self, **spec):
        await self.world.create(
            "SearchIndex", "items", {"cluster": "orders", "table": "items", "target": TARGET, **spec}
        )

    async def get(self, kind="SearchIndex", name="items"):
        return await self.world.kube.get(kind, self.world.namespace, name)

    async def patch(self, change, kind="SearchIndex", name="items"):
        await self.world.kube.patch(kind, self.world.namespace, name, change)

    async def delete(self, kind="SearchIndex", name="items"):
        await self.world.kube.delete(kind, self.world.namespace, name)

    async def reconcile(self):
        """Return the reason of Ready, or None if the resource is gone."""
        await reconcile_search_index(Key("SearchIndex", self.world.namespace, "items"), self.world.env)
        found = await self.get()
        return found and status_and_reason(found, "Ready")[1]

    async def replicas(self):
        return (await self.get("Deployment", "items-search"))["spec"]["replicas"]

    async def execute(self, statements):
        session = await self.server.connect()
        try:
            await session.execute(statements)
        finally:
            await session.close()

    async def objects(self):
        """Return the numbers of publications, slots and logins."""
        return tuple((await self.server.sql(LEFTOVERS))[0])

    async def create_slot(self):
        name = (await self.get())["status"]["slot"]
        await self.server.sql("SELECT pg_create_logical_replication_slot($1, 'pgoutput')", name)


@pytest.fixture
async def search(world, box, monkeypatch):
    search = Search(world, await box.primary())

    @contextlib.asynccontextmanager
    async def connect(_env, _cluster, database):
        if search.is_down:
            raise Unavailable("no primary", reason="ClusterUnavailable")
        connection = await search.server.connect(database=database, **SETTINGS)
        try:
            yield connection
        finally:
            await connection.close()

    monkeypatch.setattr(sql, "connect", connect)
    await world.create_cluster(stores=[])
    await world.create_ca_secret("orders")
    await search.execute("CREATE TABLE items (id int PRIMARY KEY, note text); INSERT INTO items VALUES (1)")
    return search


async def test_the_life_of_an_index(search):
    world = search.world
    mappings = {"properties": {"note": {"type": "text", "fields": {"raw": {"type": "keyword"}}}}}
    definition = {"mappings": mappings, "settings": {"number_of_shards": 3}}
    await search.create(maxRetainedWal="64Mi", target={**TARGET, **definition, "credentials": {"secretName": "s"}})
    assert await search.reconcile() == "SecretMissing"
    await world.create("Secret", "s", stringData={"apiKey": "k"})
    assert await search.reconcile() == "WorkerUnavailable"
    config = pki.text(await search.get("Secret", "items-search"), "config.json")
    assert '"raw"' in config
    assert '"number_of_shards"' in config
    await search.create_slot()

    await search.patch({"spec": {"suspend": True}})
    assert (await search.reconcile(), await search.replicas(), await search.objects()) == ("Suspended", 0, (0, 0, 0))
    before = world.kube.changes, await search.server.value(CATALOG_VERSIONS)
    world.env.clock_offset.seconds += 60
    await search.reconcile()
    assert (world.kube.changes, await search.server.value(CATALOG_VERSIONS)) == before

    await search.patch({"spec": {"suspend": False}})
    await search.reconcile()
    await search.create_slot()
    before = await search.server.value(CATALOG_VERSIONS), (await search.get("Secret", "items-search"))["data"]
    await search.reconcile()
    assert (await search.server.value(CATALOG_VERSIONS), (await search.get("Secret", "items-search"))["data"]) == before
    await search.execute("SELECT pg_logical_emit_message(false, '', repeat('x', 70000000), true)")
    for _ in range(2):
        await search.reconcile()
        assert status_and_reason(await search.get(), "SlotDropped") == ("True", "WalCapExceeded")
    assert (await search.replicas(), await search.objects()) == (1, (1, 0, 2))
    assert METRICS.search_indexes[world.namespace, "orders", "items"]["matriarch_search_lag_seconds"] >= 60

    await search.create_slot()
    await search.delete()
    search.is_down = True
    assert await search.reconcile() == "ClusterUnavailable"
    search.is_down = False
    assert (await search.reconcile(), await search.objects()) == (None, (0, 0, 0))
    assert (world.namespace, "orders", "items") not in METRICS.search_indexes


async def test_the_annotation_and_a_failover_with_loss_replace_the_slot(search):
    await search.create()
    await search.reconcile()
    await search.create_slot()
    await search.patch({"metadata": {"annotations": {RECOPY: "1"}}})
    await search.reconcile()
    assert await search.objects() == (1, 0, 2)

    await search.create_slot()
    holder = Member("orders-1", "aaaa")
    state = LeaseState(epoch=2, holder=holder, bootstrap="done", mode="async", loss=Loss(2, holder, UNKNOWN, UNKNOWN))
    annotations = {lease_codec.ANNOTATION: lease_codec.encode(state)}
    await search.world.create(
        "Lease", "orders", apiVersion="coordination.k8s.io/v1", metadata={"annotations": annotations}
    )
    await search.reconcile()
    assert await search.objects() == (1, 0, 2)


async def test_a_table_that_cannot_be_published_stays_writable(search):
    await search.create()
    await search.reconcile()
    await search.create_slot()
    await search.execute("ALTER TABLE items DROP CONSTRAINT items_pkey")
    assert (await search.reconcile(), await search.replicas()) == ("NoPrimaryKey", 0)
    table = "DROP TABLE items CASCADE; CREATE TABLE items (id int PRIMARY KEY, note text)"
    for statements, reason in (
        ("ALTER TABLE items ADD PRIMARY KEY (id) DEFERRABLE", "UnsupportedTable"),
        (f"{table}; ALTER TABLE items REPLICA IDENTITY NOTHING", "UnsupportedTable"),
        (f"{table}; ALTER TABLE items SET UNLOGGED", "UnsupportedTable"),
        (f"{table}; CREATE TABLE child () INHERITS (items)", "UnsupportedTable"),
        (f"{table} PARTITION BY HASH (id); {PARTITION}; ALTER TABLE p REPLICA IDENTITY NOTHING", "UnsupportedTable"),
        (f"{table}; ALTER TABLE items ENABLE ROW LEVEL SECURITY", "RowSecurity"),
    ):
        await search.execute(statements)
        assert (await search.reconcile(), await search.objects()) == (reason, (0, 0, 0)), statements
        await search.execute("UPDATE items SET note = 'x'; DELETE FROM items")
    for spec, reason in (
        ({"bypassRowSecurity": True, "table": "Items"}, "TableMissing"),
        ({"table": "items", "columns": ["id", "notes"]}, "ColumnMissing"),
        ({"columns": ["note"]}, "WorkerUnavailable"),
    ):
        await search.patch({"spec": spec})
        assert await search.reconcile() == reason
    assert await search.replicas() == 1


async def test_deletion_ends_without_the_cluster_and_the_target(search):
    await search.create(deletionPolicy="Delete")
    await search.reconcile()
    await search.delete("DatabaseCluster", "orders")
    assert (await search.reconcile(), await search.replicas()) == ("MissingCluster", 0)
    await search.delete()
    assert (await search.reconcile(), await search.replicas()) == ("DeletingIndex", 1)
    search.world.env.clock_offset.seconds += 130
    assert await search.reconcile() is None
    assert "IndexNotDeleted" in str(event_reasons(await search.world.kube.list("Event", search.world.namespace)))


async def test_an_index_is_ready_on_a_replica_cluster(search):
    await search.patch({"spec": {"replica": REPLICA}}, "DatabaseCluster", "orders")
    await search.create()
    await search.reconcile()
    assert status_and_reason(await search.get(), "Ready") == ("True", "ClusterIsReplica")


async def test_the_time_as_a_replica_cluster_is_no_lag(search):
    await search.patch({"spec": {"replica": REPLICA}}, "DatabaseCluster", "orders")
    await search.create()
    await search.reconcile()
    search.world.env.clock_offset.seconds += 3600
    await search.patch({"spec": {"replica": {"enabled": False, "promotion": "forced"}}}, "DatabaseCluster", "orders")
    await search.reconcile()
    assert METRICS.search_indexes[search.world.namespace, "orders", "items"]["matriarch_search_lag_seconds"] == 0


async def test_other_kinds_of_clusters_are_refused(search):
    await search.world.create("DatabaseCluster", "small", {"engine": "sqlite", "storage": {"size": "1Gi"}})
    await search.world.create_cluster(
        "writers", stores=[], replication={"mode": "multi-primary", "multiPrimary": {"writers": 2}}
    )
    for cluster in ("small", "writers"):
        await search.create(cluster=cluster)
        assert await search.reconcile() == "UnsupportedCluster"
        await search.delete()
        assert await search.reconcile() is None


async def test_a_protected_secret_is_refused_and_a_public_certificate_is_not(search):
    public = {**TARGET, "ca": {"secretName": "orders-ca", "key": "tls.crt"}, "credentials": None}
    await search.world.create("Secret", "orders-superuser", stringData={"username": "postgres", "password": "p"})
    await search.create()
    for change in ({"credentials": {"secretName": "orders-superuser"}}, {"ca": {"key": "tls.key"}}):
        await search.patch({"spec": {"target": public}})
        assert await search.reconcile() == "WorkerUnavailable"
        await search.create_slot()
        await search.patch({"spec": {"target": change}})
        assert await search.reconcile() == "SecretRefused"
        assert (await search.get("Deployment", "items-search"), await search.objects()) == (None, (0, 0, 0))


@pytest.mark.parametrize("spec", [{"columns": ["renamed"]}, {"suspend": True}], ids=["stalled", "suspended"])
async def test_a_stopped_index_keeps_the_roles_that_a_restore_has_created(search, spec):
    world = search.world
    await search.create()
    await search.reconcile()
    name = (await search.get())["status"]["slot"]
    await search.patch({"spec": spec})
    await search.reconcile()

    restore = {"source": {"backup": {"name": "b"}}, "target": {"cluster": "orders"}, "inPlace": {"confirm": "orders"}}
    await world.create("Restore", "back", restore)
    await world.kube.patch("Restore", world.namespace, "back", {"status": {"phase": "Running"}}, subresource="status")
    await search.execute(f"CREATE ROLE {name}; CREATE ROLE {name}_read")  # The backup's grants are loaded later.
    await search.reconcile()
    assert await search.objects() == (0, 0, 2)

    await search.delete("Restore", "back")
    await search.reconcile()
    assert await search.objects() == (0, 0, 0)
