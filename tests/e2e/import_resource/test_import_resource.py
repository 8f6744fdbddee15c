"""Imports on real clusters, while clients write through every pooler Pod and tolerate no error."""

import asyncio
import contextlib
import json

import asyncpg
import pytest

from dev.applications.prisma_shop import PrismaShop
from dev.clients.imports import Import, as_superuser, hosted_database, pooled_database
from dev.clients.kubectl import condition, has_condition, wait
from dev.clients.product import Cluster, Database, resource
from tests.postgres.import_resource.pooler_pod import LEFTOVERS, TABLE, background_writes

pytestmark = pytest.mark.timeout(600, func_only=True)

NUMBERS = "SELECT array_agg(number ORDER BY number) FROM writes"
AUDITED = "SELECT count(*) FROM audit.audit_log WHERE table_name = 'writes'"
PROTECTION = {
    "audit": {"tables": ["writes"]},
    "rowSecurity": [{"table": "writes", "policies": [{"name": "counted", "using": "number >= 0"}]}],
}


def under_load(scenario, *clusters):
    """Run the scenario, and return the acknowledged numbers."""

    async def run():
        async with contextlib.AsyncExitStack() as stack:
            clients = []
            for cluster in clusters:
                for address in ready_poolers(cluster):
                    uri = cluster.credentials()["pooler-uri"]
                    clients.append(await asyncpg.connect(uri, host=address, command_timeout=40))
                    stack.push_async_callback(clients[-1].close, timeout=5)
            async with background_writes(*clients) as load:
                await load.continues()
                await asyncio.to_thread(scenario)
            return sorted(load.acknowledged)

    return asyncio.run(run())


def kill_pods(cluster, *selection):
    cluster.kubectl.run("delete", "pod", *selection, "-n", cluster.namespace, "--grace-period=0", "--force")


def test_a_hosted_database_comes_in_through_a_failover(kubectl, namespace):
    provider = Cluster(kubectl, namespace, "provider")
    target = Cluster(kubectl, namespace, "shop")
    provider.apply(instances=1)
    target.apply(instances=2, pooler={})
    provider.wait_ready()
    source = hosted_database(provider, "old-database")
    imported = Import(target)
    source.execute(TABLE)
    imported.create(source={"secretName": "old-database"})
    target.wait_ready()
    imported.reach("Following")
    kill_pods(target, "-l", "matriarch.dev/pooler-of=shop")  # a new pooler finds the source by itself
    wait("the new poolers", lambda: len(ready_poolers(target)) == 2, timeout=90)
    assert condition(target.get(), "ImportHealthy")["status"] == "True"

    def scenario():
        former = target.primary
        kill_pods(target, former)
        wait("a new primary", lambda: target.status().get("primary") not in (None, former), timeout=120)
        target.wait_ready()
        wait("a comparison after the failover", lambda: imported.get()["status"].get("verifiedAt"), timeout=90)
        print(status := imported.reach("CutOver"))
        assert (status["writable"], status["rollbackAvailable"]) == ("target", True)
        with pytest.raises(asyncpg.ReadOnlySQLTransactionError):
            source.execute("DELETE FROM writes")
        newest = target.database().value("SELECT max(id) FROM writes")
        wait("the way back", lambda: source.value("SELECT max(id) FROM writes") > newest, timeout=60)
        shown = kubectl.run("logs", "deployment/shop-import", "-n", namespace)
        shown += kubectl.run("get", "imports,events,pods,configmaps", "-n", namespace, "-o", "json")
        assert source.uri.split(":")[2].partition("@")[0] not in shown
        imported.reach("Finished")

    assert under_load(scenario, target) == target.database().value(NUMBERS)
    assert as_superuser(provider, LEFTOVERS, database="store") + as_superuser(target, LEFTOVERS, database="app") == ""


def ready_poolers(cluster):
    labels = f"matriarch.dev/pooler-of={cluster.name},matriarch.dev/pooler=rw"
    pods = cluster.kubectl.list("pod", cluster.namespace, labels)
    return [
        pod["status"]["podIP"]
        for pod in pods
        if has_condition(pod, "Ready") and "deletionTimestamp" not in pod["metadata"]
    ]


def shop_at(database):
    ((name, address),) = database.names.items()
    return PrismaShop(database.uri.replace(name, address).partition("?")[0] + "?sslmode=no-verify")


def test_a_prisma_shop_goes_to_18_and_back_although_the_worker_is_killed(kubectl, namespace, postgres_18):
    old = Cluster(kubectl, namespace, "old")
    new = Cluster(kubectl, namespace, "new")
    pooler = {"instances": 1}
    old.apply(instances=2, size="2Gi", pooler={**pooler, "mode": "both"})
    new.apply(instances=1, version="18", pooler=pooler, bootstrap={"database": "shop"})
    old.wait_ready()
    shop = shop_at(pooled_database(old))
    imported = Import(new)
    old.database().execute(f"{next(shop.migrations.glob('*/migration.sql')).read_text()}; {TABLE}")
    shop.populate(users=4)
    kubectl.apply(resource("Database", "app", {"cluster": "old", **PROTECTION}), namespace=namespace)
    wait("the audit trail", lambda: has_condition(kubectl.get("database", "app", namespace), "Ready"), timeout=60)
    imported.create(source={"cluster": "old"}, consent=True)
    imported.reach("Following")
    pooled_database(new)
    version = "SELECT current_setting('server_version_num')::int / 10000"

    def scenario():
        before = shop.use()
        imported.request("CutOver")
        phase = "SELECT state FROM matriarch_import.state"
        wait("the cut-over", lambda: json.loads(old.database().value(phase))["phase"] != "Following", timeout=60)
        kill_pods(new, "-l", "matriarch.dev/import-of=new")
        print(imported.reach("CutOver"))
        uri = old.credentials()["pooler-ro-uri"]
        reader = Database(uri, kubectl.resolve(uri))
        assert (pooled_database(old).value(version), reader.value(version)) == (18, 18)
        for _ in range(2):  # also after the session was reset
            assert reader.value("SHOW transaction_read_only") == "on"
        assert shop.use().order_id > before.order_id
        on_18 = shop.dumpdata()
        print(imported.reach("RolledBack"))
        assert (pooled_database(new).value(version), shop.dumpdata()) == (17, on_18)
        imported.reach("Finished")

    acknowledged = under_load(scenario, old, new)
    assert old.database().value(NUMBERS) == acknowledged
    assert as_superuser(old, AUDITED, database="app") == str(len(acknowledged))
    assert as_superuser(old, LEFTOVERS, database="app") + as_superuser(new, LEFTOVERS, database="shop") == ""


def hosted_pair(kubectl, namespace, script, instances):
    provider = Cluster(kubectl, namespace, "provider")
    target = Cluster(kubectl, namespace, "shop")
    provider.apply(instances=1)
    target.apply(instances=instances, pooler={"instances": 1})
    provider.wait_ready()
    source = hosted_database(provider, "old-database")
    source.execute(f"{TABLE}; {script}")
    target.wait_ready()
    return provider, source, target


def test_a_rollback_returns_every_write_to_a_hosted_database(kubectl, namespace):
    script = "CREATE UNLOGGED TABLE leader AS SELECT 1 AS term; CREATE TABLE log ()"
    provider, source, target = hosted_pair(kubectl, namespace, script, instances=1)
    imported = Import(target)
    imported.create(source={"secretName": "old-database"}, consent=True, exclude={"tables": ["log"]})
    imported.reach("Following")
    pooled_database(target)

    def scenario():
        source.execute("UPDATE leader SET term = term + 1")
        assert imported.reach("CutOver")["writable"] == "target"
        assert target.database().value("SELECT to_regclass('log') IS NULL")
        target.database().execute("UPDATE leader SET term = term + 1")
        assert imported.reach("RolledBack")["writable"] == "source"
        with pytest.raises(asyncpg.ReadOnlySQLTransactionError):
            target.database().execute("DELETE FROM writes")
        imported.reach("Finished")

    assert under_load(scenario, target) == source.value(NUMBERS)
    assert source.value("TABLE leader") == 3
    assert as_superuser(provider, LEFTOVERS, database="store") + as_superuser(target, LEFTOVERS, database="app") == ""


def test_the_first_copy_survives_the_loss_of_the_targets_primary(kubectl, namespace):
    script = """CREATE TABLE slow (id int PRIMARY KEY CHECK (current_database() = 'store' OR pg_sleep(0.1)::text = ''));
                INSERT INTO slow SELECT generate_series(1, 200); INSERT INTO writes (number) VALUES (1)"""
    provider, source, target = hosted_pair(kubectl, namespace, script, instances=2)
    imported = Import(target)
    former = target.primary
    imported.create(source={"secretName": "old-database"})
    copying = "SELECT pid FROM pg_stat_progress_copy WHERE relid = to_regclass('slow')"
    wait("the copy", lambda: as_superuser(target, copying, database="app"), timeout=180)
    kill_pods(target, former)
    source.execute("INSERT INTO writes (number) VALUES (2)")
    wait("a new primary", lambda: target.status().get("primary") not in (None, former), timeout=120)
    target.wait_ready()
    for stage in ("Following", "CutOver", "Finished"):
        imported.reach(stage)
    assert (target.database().value(NUMBERS), target.database().value("SELECT count(*) FROM slow")) == ([1, 2], 200)
    assert as_superuser(provider, LEFTOVERS, database="store") + as_superuser(target, LEFTOVERS, database="app") == ""
