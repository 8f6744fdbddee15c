"""`matriarch writers compare` and `repair` on a real multi-primary cluster."""

import json
import os
import subprocess
import sys
import uuid

import pytest

from dev.clients.kubectl import condition, has_condition, wait
from dev.clients.product import Cluster, resource, s3_store

pytestmark = pytest.mark.timeout(850)

BUCKET = "e2e-repair"
TIMEOUT = 300
TABLE = "CREATE TABLE item (id integer PRIMARY KEY, name text); INSERT INTO item VALUES (1, 'one'), (2, 'two');"
UNREPLICATED = (
    "SELECT pg_replication_origin_session_setup('matriarch_local'); UPDATE item SET name = 'odd' WHERE id = 2"
)


def run_writers_command(cluster, *arguments):
    command = [sys.executable, "-m", "matriarch.cli.main", "writers", *arguments, "shop", "-n", cluster.namespace]
    environment = os.environ | {"KUBECONFIG": str(cluster.kubectl.kubeconfig)}
    result = subprocess.run(
        command, env=environment, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=TIMEOUT, check=False
    )
    print(result.stderr, result.stdout)
    return result


def test_divergence_is_found_and_repaired(kube_cluster, kubectl, namespace):
    server = kube_cluster.s3()
    server.make_bucket(BUCKET)
    keys = {"ACCESS_KEY_ID": server.access_key, "SECRET_ACCESS_KEY": server.secret_key}
    secret = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "s3"}, "stringData": keys}
    files = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "files"}, "data": {"1_init.sql": TABLE}}
    kubectl.apply(secret, files, namespace=namespace)
    shop = Cluster(kubectl, namespace, "shop")
    stores = [s3_store("offsite", BUCKET, server.endpoint, "s3", uuid.uuid4().hex[:8])]
    shop.apply(instances=1, replication={"mode": "multi-primary"}, backup={"stores": stores}, deletionPolicy="Delete")
    wait("the writers", lambda: has_condition(shop.get(), "Ready") or None, timeout=TIMEOUT, show=shop.describe)
    source = {"configMap": {"name": "files"}}
    spec = {"cluster": "shop", "tool": "sql", "source": source, "backup": {"enabled": False}}
    kubectl.apply(resource("Migration", "shop", spec), namespace=namespace)
    wait(
        "the migration",
        lambda: has_condition(kubectl.require("migration", "shop", namespace), "Ready") or None,
        timeout=TIMEOUT,
    )
    psql = ("psql", "-h", "/run/matriarch/pg", "-U", "postgres", "-d", "app", "-c", UNREPLICATED)
    kubectl.run("exec", "-n", namespace, "shop-w2-1", "--", *psql)

    compared = run_writers_command(shop, "compare", "-o", "json")
    assert compared.returncode == 1
    assert json.loads(compared.stdout)["result"]["findings"] == [{"table": "item", "type": "Different", "rows": 1}]
    assert condition(shop.get(), "WritersConsistent")["reason"] == "Diverged"
    assert run_writers_command(shop, "repair", "--from", "w1").returncode == 2  # It cannot ask without a terminal.
    assert run_writers_command(shop, "repair", "--from", "w3", "--yes").returncode == 3
    assert run_writers_command(shop, "repair", "--from", "w1", "--yes").returncode == 0

    assert has_condition(shop.get(), "WritersConsistent")
    backups = {b["spec"]["cluster"]: b["status"]["phase"] for b in kubectl.list("backup", namespace)}
    assert backups == {"shop-w1": "Complete", "shop-w2": "Complete"}
    second = Cluster(kubectl, namespace, "shop-w2").database()
    assert second.rows("SELECT name FROM item ORDER BY id") == [("one",), ("two",)]
    second.execute("INSERT INTO item VALUES (3, 'three')")
    wait("the end of the operation", lambda: has_condition(shop.get(), "Ready") or None, timeout=60, show=shop.describe)
