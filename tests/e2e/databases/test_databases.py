"""The Database samples on one cluster, through drift, deletion, a failover, and a physical backup with its restore."""

from __future__ import annotations

import uuid
from contextlib import suppress
from urllib.parse import urlsplit

import asyncpg
import pytest

from dev.clients.kubectl import condition, has_condition, wait
from dev.clients.product import Cluster, Database, one_shot, resource, s3_store
from dev.codepal import schema
from dev.host import PROJECT
from matriarch.decide.database.libraries import PRELOADED_FOR, PRELOADED_FOR_UNKNOWN
from tests.e2e.codepal.sample import render

pytestmark = pytest.mark.timeout(880)

BUCKET = "e2e-databases"
SAMPLES = [PROJECT / f"manifests/samples/{name}.yaml" for name in ("database-timescaledb", "database-age")]
WAIT = 180
TENANTS = """
    INSERT INTO "User" (id, email, "hashedPassword", "updatedAt")
    SELECT u, u, 'hunter2', now() FROM unnest('{ann,bob}'::text[]) u;
    SET app.user_id = 'ann'; INSERT INTO "Project" (id, name, "ownerId", "updatedAt") VALUES ('a', 'A', 'ann', now());
    SET app.user_id = 'bob'; INSERT INTO "Project" (id, name, "ownerId", "updatedAt") VALUES ('b', 'B', 'bob', now());
"""


def client(cluster, database="app", secret="") -> Database:
    uri = (cluster.kubectl.secret(secret, cluster.namespace) if secret else cluster.credentials())["uri"]
    return Database(urlsplit(uri)._replace(path=f"/{database}").geturl(), cluster.kubectl.resolve(uri))


def wait_for(cluster, name, check, kind="databases"):
    """Wait until `check` accepts the resource, and return the resource."""

    def read():
        return cluster.kubectl.require(kind, name, cluster.namespace)

    def accepted():
        return found if check(found := read()) else None

    return wait(f"{kind} {name}", accepted, timeout=WAIT, poll=1, show=lambda: str(read().get("status")))


def has_reason(reason):
    return lambda found: condition(found, "Ready").get("reason") == reason


def check_all(cluster, writes):
    """Write to each database once more, and check that the earlier `writes` are still there."""

    async def rename_projects(connection):
        await connection.execute("SET app.user_id = 'ann'")
        return await connection.fetch("""UPDATE "Project" SET name = name || '!' RETURNING id""")

    app, metrics, graph = (client(cluster, name) for name in ("app", "metrics", "graph"))
    assert [row["id"] for row in app.run(rename_projects)] == ["a"]
    assert app.rows("SELECT user_id FROM audit.audit_log WHERE action = 'UPDATE'") == [("ann",)] * (writes + 1)
    assert app.value("SELECT count(*) FROM audit.audit_log WHERE new_values::text LIKE '%hunter2%'") == 0
    with pytest.raises(asyncpg.InsufficientPrivilegeError):
        app.execute("DELETE FROM audit.audit_log")
    metrics.execute(f"INSERT INTO readings VALUES (now() - interval '{2 * writes} days', 'a', 1)")
    assert metrics.value("SELECT count(*) FROM show_chunks('readings')") == writes + 1
    graph.execute("SELECT * FROM cypher('social', $$ CREATE (:Person) $$) AS (v agtype)")
    people = graph.rows("SELECT 1 FROM cypher('social', $$ MATCH (p:Person) RETURN p $$) AS (p agtype)")
    assert len(people) == writes + 1


def test_the_samples_survive_a_failover_and_a_physical_restore(kube_cluster, kubectl, namespace):
    server = kube_cluster.s3()
    server.make_bucket(BUCKET)
    keys = {"ACCESS_KEY_ID": server.access_key, "SECRET_ACCESS_KEY": server.secret_key}
    secret = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "s3"}, "stringData": keys}
    kubectl.apply(secret, namespace=namespace)
    cluster = Cluster(kubectl, namespace, "orders")
    stores = [s3_store("offsite", BUCKET, server.endpoint, "s3", uuid.uuid4().hex[:8])]
    cluster.apply(instances=2, backup={"stores": stores}, deletionPolicy="Delete")
    cluster.wait_ready(timeout=WAIT)

    # TimescaleDB's library needs a rolling restart, and CodePal's tables come after their policies.
    kubectl.apply(*SAMPLES, namespace=namespace)
    for manifest in render(kubectl, "production", components=["row-security"]):
        if manifest["kind"] in ("Database", "DatabaseRole"):
            manifest["spec"]["cluster"] = "orders"
            kubectl.apply(manifest, namespace=namespace)
    for name, reason in (("metrics", "Applied"), ("graph", "Applied"), ("codepal", "WaitingForTables")):
        wait_for(cluster, name, has_reason(reason))
    cluster.wait_ready(timeout=WAIT)
    client(cluster).run(schema.deploy)
    assert "drift" not in wait_for(cluster, "codepal", lambda found: has_condition(found, "TablesProtected"))["status"]
    client(cluster).execute(TENANTS)
    check_all(cluster, 0)

    client(cluster).execute('ALTER TABLE "Project" DISABLE TRIGGER matriarch_audit')
    check_conflict_and_deletion(cluster)
    drift = wait_for(cluster, "codepal", lambda found: "drift" in found["status"])["status"]["drift"]
    assert (drift["objects"], drift["count"]) == (["audit triggers of Project"], 1)

    # Deleting the resource keeps the database, and its library through the restart of the former primary.
    kubectl.delete("databases", "metrics", namespace)
    former = cluster.primary
    kubectl.delete("pod", former, namespace, "--wait=false", "--grace-period=1")
    wait("another primary", lambda: cluster.status().get("primary") not in (None, former) or None, timeout=WAIT)
    cluster.wait_ready(timeout=WAIT)
    check_all(cluster, 1)
    assert wait_for(cluster, "graph", has_reason("Applied"))["status"].get("drift") is None

    backup = resource("Backup", "base", {"cluster": "orders", "method": "physical"})
    one_shot(kubectl, backup, namespace, timeout=WAIT)
    target = {"cluster": "copy", "overrides": {"instances": 1}}
    restore = resource("Restore", "copy", {"source": {"backup": {"name": "base"}}, "target": target})
    copy_spec = {"cluster": "copy", "name": "graph", "initSql": "SELECT 1 / 0"}  # The backup records that it has run.
    kubectl.apply(resource("Database", "graph-copy", copy_spec), namespace=namespace)
    one_shot(kubectl, restore, namespace, timeout=WAIT)
    copy = Cluster(kubectl, namespace, "copy")
    recorded = copy.wait_ready(timeout=WAIT)["metadata"]["annotations"][PRELOADED_FOR]
    check_all(copy, 2)
    wait_for(cluster, "graph-copy", has_reason("Applied"))

    # A Restore whose source cluster is gone leaves this value, and the operator finds the extensions in the data.
    unknown = {"metadata": {"annotations": {PRELOADED_FOR: PRELOADED_FOR_UNKNOWN}}}
    kubectl.patch("databasecluster", "copy", namespace, unknown)
    wait_for(copy, "copy", lambda found: found["metadata"]["annotations"][PRELOADED_FOR] == recorded, "databasecluster")

    role = wait_for(cluster, "analytics-user", lambda found: has_condition(found, "Ready"), "databaserole")
    assert client(cluster, secret=role["status"]["secret"]).value('SELECT count(*) FROM "Project"') == 2


def check_conflict_and_deletion(cluster):
    kubectl = cluster.kubectl
    namespace = cluster.namespace
    spec = {"cluster": "orders", "name": "scratch", "deletionPolicy": "Delete"}

    def exists():
        with suppress(asyncpg.InvalidCatalogNameError):
            return client(cluster, "scratch").value("SELECT true")
        return False

    kubectl.apply(resource("Database", "first", spec), namespace=namespace)
    wait_for(cluster, "first", has_reason("Applied"))
    kubectl.apply(resource("Database", "second", spec), namespace=namespace)
    wait_for(cluster, "second", lambda found: has_condition(found, "Conflict"))
    kubectl.delete("databases", "second", namespace)
    assert exists()
    kubectl.delete("databases", "first", namespace)
    assert not exists()
