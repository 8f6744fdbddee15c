"""The sample of a sharded cluster: CodePal on the fdw engine, through a shard's failover and a rebalance."""

import contextlib
import itertools
import threading
from concurrent.futures import ThreadPoolExecutor

import asyncpg
import pytest
import yaml

from dev.clients.kubectl import has_condition, wait
from dev.clients.product import Cluster, Database
from dev.codepal import schema as codepal
from dev.host import PROJECT

TIMEOUT = 180
PROJECTS = 24
ADD_FILE = """INSERT INTO "ProjectFile" (id, "projectId", path, name, "updatedAt") VALUES ($1, $2, '', '', now())"""
PROJECTS_ON = """
SELECT id FROM "Project" p JOIN pg_foreign_table ON ftrelid = p.tableoid JOIN pg_foreign_server s ON s.oid = ftserver
WHERE srvname = $1
"""


def apply_sample(kubectl, namespace):
    cluster, migration = yaml.safe_load_all((PROJECT / "manifests/samples/sharded-fdw.yaml").read_text())
    cluster["spec"]["instances"] = 2
    files = {f"{path.parent.name}.sql": path.read_text() for path in codepal.MIGRATIONS.glob("*/migration.sql")}
    config_map = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "codepal-migrations"}, "data": files}
    kubectl.apply(config_map, cluster, migration, namespace=namespace)
    return Cluster(kubectl, namespace, "codepal")


def wait_for_buckets(cluster, **expected):
    def is_done():
        found = cluster.get()
        members = found.get("status", {}).get("topology", {}).get("members", [])
        buckets = {member["name"]: member.get("buckets") for member in members if member["role"] == "shard"}
        return (has_condition(found, "Ready") and buckets == expected) or None

    wait(f"the buckets {expected}", is_done, timeout=TIMEOUT, poll=1, show=cluster.describe)


@contextlib.contextmanager
def adding_files(database, projects, prefix):
    """Add files to the projects in turn, on one connection. Any error fails the block."""
    added = []
    stop = threading.Event()

    async def add(connection):
        for number, project in enumerate(itertools.cycle(projects)):
            await connection.execute(ADD_FILE, f"{prefix}{number}", project)
            added.append(f"{prefix}{number}")
            if stop.wait(0.05):
                return

    with ThreadPoolExecutor(1) as pool:
        writer = pool.submit(database.run, add, timeout=4 * TIMEOUT)
        try:
            wait("the first write", lambda: added or writer.done() or None, timeout=30)
            yield added
        finally:
            stop.set()
        writer.result()


def test_codepal_on_two_shards_then_three(kubectl, operator, namespace):
    cluster = apply_sample(kubectl, namespace)
    wait_for_buckets(cluster, s1=6, s2=6)

    def migration():
        return kubectl.require("migration", "codepal", namespace)

    wait(
        "the migrations",
        lambda: has_condition(migration(), "Ready") or None,
        timeout=TIMEOUT,
        show=lambda: str(migration()),
    )
    database = cluster.database()

    async def fill(connection):
        await connection.execute("""INSERT INTO "User" (id, email, "updatedAt") VALUES ('u', 'u@example.com', now())""")
        insert = """INSERT INTO "Project" (id, name, "ownerId", "updatedAt") VALUES ($1, 'demo', 'u', now())"""
        for number in range(PROJECTS):
            await connection.execute(insert, f"p{number}")

    database.run(fill)
    assert database.value('SELECT count(*) FROM "Project" JOIN "User" u ON u.id = "ownerId"') == PROJECTS
    assert database.value("SHOW transaction_isolation") == "serializable"
    assert not has_condition(cluster.get(), "Advice")
    read_uri = cluster.credentials()["uri"].replace("codepal-rw", "codepal-ro")
    on_replica = 'SELECT count(*) FROM "Project" WHERE pg_is_in_recovery()'
    assert Database(read_uri, kubectl.resolve(read_uri)).value(on_replica) == PROJECTS
    for refused in ('DELETE FROM "Project"', 'ALTER TABLE "Project" ADD note text'):
        with pytest.raises(asyncpg.FeatureNotSupportedError):
            database.execute(refused)
    on_first, on_second = ([row[0] for row in database.rows(PROJECTS_ON, shard)] for shard in ("s1", "s2"))

    shard = Cluster(kubectl, namespace, "codepal-s2")
    with adding_files(database, on_first, "failover") as during_failover:
        primary = shard.primary
        kubectl.run("delete", "pod", primary, "-n", namespace, "--grace-period=1", "--wait=false")
        wait("another primary", lambda: shard.status().get("primary") not in (None, primary) or None, timeout=TIMEOUT)
        shard.wait_ready(timeout=TIMEOUT)

    with adding_files(database, on_first + on_second, "rebalance") as during_rebalance:
        cluster.patch({"replication": {"sharded": {"shards": 3}}})

        def is_moving():
            return "Moving" in cluster.status()["topology"].get("operation", {}).get("message", "") or None

        wait("a move", is_moving, timeout=TIMEOUT, show=cluster.describe)
        kubectl.run("delete", "pod", operator.active(), "-n", operator.namespace, "--grace-period=1")
        wait_for_buckets(cluster, s1=4, s2=4, s3=4)
        cluster.patch({"replication": {"sharded": {"shards": 2}}})
        wait_for_buckets(cluster, s1=6, s2=6)

    assert sorted(row[0] for row in database.rows('SELECT id FROM "ProjectFile"')) == sorted(
        during_failover + during_rebalance
    )
    assert Cluster(kubectl, namespace, "codepal-s3").get() is None
