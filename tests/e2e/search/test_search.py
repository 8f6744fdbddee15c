"""A SearchIndex on a real cluster, with OpenSearch beside it: a copy, a failover under load, and deletion."""

import json
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import asyncpg
import pytest

from dev.clients.kubectl import has_condition, wait
from dev.clients.product import Cluster, Database, resource
from dev.servers import opensearch

pytestmark = pytest.mark.timeout(600, func_only=True)

SYNCED = "SELECT count(*) FROM pg_replication_slots WHERE synced AND NOT temporary"


def write(database, stop):
    while not stop.wait(0.1):
        with suppress(OSError, asyncpg.PostgresError, asyncpg.InterfaceError):
            database.execute(
                "UPDATE items SET n = n + 1 WHERE random() < 0.02; DELETE FROM items WHERE random() < 0.001;"
                "INSERT INTO items DEFAULT VALUES"
            )


def test_an_index_continues_through_a_failover(kube_cluster, kubectl, namespace):
    cluster = Cluster(kubectl, namespace, "shop")
    cluster.apply(instances=2)
    with opensearch.temporary(address=kube_cluster.s3().address) as engine, ThreadPoolExecutor(1) as pool:

        def state():
            return engine.request("GET", "/items/_mapping")["items"]["mappings"]["_meta"]["matriarch"]

        def is_streaming():
            return has_condition(kubectl.require("searchindex", "items", namespace), "Ready")

        target = {"url": engine.endpoint, "index": "items", "credentials": {"secretName": "engine"}}
        login = {"username": "sync", "password": "unchecked"}
        kubectl.apply(
            {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "engine"}, "stringData": login},
            resource(
                "SearchIndex",
                "items",
                {"cluster": "shop", "table": "items", "target": target, "deletionPolicy": "Delete"},
            ),
            namespace=namespace,
        )
        cluster.wait_ready()
        database = cluster.database()
        stop = threading.Event()
        database.execute(
            "CREATE TABLE items (id serial PRIMARY KEY, n int DEFAULT 0);"
            "INSERT INTO items (n) SELECT generate_series(1, 2000)"
        )
        wait("the copy", is_streaming, timeout=120)
        first = state()
        writing = pool.submit(write, database, stop)
        try:
            uri = cluster.credentials()["uri"].replace("shop-rw", "shop-ro")
            replica = Database(uri, kubectl.resolve(uri))
            wait("the replica's copy of the slot", lambda: replica.value(SYNCED), timeout=120)
            former = cluster.primary
            kubectl.delete("pod", former, namespace, "--wait=false", "--grace-period=0", "--force")
            wait("a new primary", lambda: cluster.status().get("primary") not in (None, former), timeout=120)
            wait("the worker's next session", lambda: state()["session"] > first["session"], timeout=120)
        finally:
            stop.set()
        writing.result()

        database.execute("UPDATE items SET n = -1 WHERE id % 7 = 0")
        rows = json.loads(database.value("SELECT json_object_agg(id, items) FROM items"))
        wait("every document", lambda: engine.documents("items") == rows, timeout=60)
        assert state()["copiedRows"] == 2000  # the slot survived, so there was no second copy
        wait("the status", is_streaming, timeout=60)
        print(kubectl.run("get", "searchindexes", "-n", namespace, "-o", "wide"))

        kubectl.delete("searchindex", "items", namespace)
        assert engine.request("GET", "/items*") == {}
        assert database.value("SELECT count(*) FROM pg_replication_slots WHERE slot_type = 'logical'") == 0
        assert database.value("SELECT count(*) FROM pg_publication") == 0
        assert database.value("SELECT count(*) FROM pg_roles WHERE rolname ~ '^matriarch_search'") == 0
