"""One cluster of PostgreSQL 18: failover under writes, backups, and point-in-time recovery."""

from __future__ import annotations

import uuid
from collections.abc import Iterator
from pathlib import Path

import pytest

from bench.availability.faults import FAULTS, Nodes
from bench.availability.runs import Bench
from dev.clients.kubectl import Kubectl, Object
from dev.clients.product import Cluster, one_shot, resource, s3_store
from dev.clusters.cluster import KubeCluster
from dev.clusters.ownership import own_namespace
from tests.e2e.inside import wait_archived

pytestmark = pytest.mark.timeout(600)  # The first test may build the image.

BUCKET = "e2e-postgresql-18"
SERVER_MAJOR = "SELECT current_setting('server_version_num')::int / 10000"


@pytest.fixture(scope="module")
def shop(kube_cluster: KubeCluster, kubectl: Kubectl, postgres_18: str) -> Iterator[Cluster]:
    restricted = {"pod-security.kubernetes.io/enforce": "restricted"}
    namespace = own_namespace(kubectl, f"postgresql-18-{uuid.uuid4().hex[:6]}", empty=True, **restricted)
    server = kube_cluster.s3()
    server.make_bucket(BUCKET)
    keys = {"ACCESS_KEY_ID": server.access_key, "SECRET_ACCESS_KEY": server.secret_key}
    secret = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "s3"}, "stringData": keys}
    kubectl.apply(secret, namespace=namespace)
    cluster = Cluster(kubectl, namespace, "shop")
    stores = [s3_store("s3", BUCKET, server.endpoint, "s3", namespace)]
    try:
        cluster.apply(version="18", backup={"stores": stores, "walArchive": {}}, deletionPolicy="Delete")
        cluster.wait_ready()
        yield cluster
    finally:
        kubectl.run("delete", "databasecluster", "--all", "-n", namespace, "--ignore-not-found", timeout=120)
        kubectl.run("delete", "namespace", namespace, "--wait=false", timeout=60)


def run(cluster: Cluster, kind: str, name: str, spec: Object) -> Object:
    return one_shot(cluster.kubectl, resource(kind, name, spec), cluster.namespace, timeout=180)


def test_a_failover_loses_no_acknowledged_write(shop: Cluster, nodes: Nodes, artifacts: Path) -> None:
    assert shop.database().value(SERVER_MAJOR) == 18
    before = shop.primary
    bench = Bench(shop, nodes, artifacts / "load")
    result = bench.run(FAULTS["pod-delete-now"])
    assert result.lost == ()
    assert not result.gap.open_end
    assert bench.healed
    assert shop.primary != before


def test_a_logical_backup_is_restored_in_place(shop: Cluster) -> None:
    shop.database().execute(
        "CREATE TABLE prices (net int, gross int GENERATED ALWAYS AS (net * 2) VIRTUAL); INSERT INTO prices VALUES (21)"
    )
    backup = run(shop, "Backup", "dump", {"cluster": "shop"})
    assert backup["status"]["postgresVersion"].startswith("18.")
    shop.database().execute("DROP TABLE prices")
    spec = {"source": {"backup": {"name": "dump"}}, "target": {"cluster": "shop"}, "inPlace": {"confirm": "shop"}}
    run(shop, "Restore", "dump", spec)
    assert shop.database().value("SELECT gross FROM prices") == 42


def test_a_physical_backup_is_recovered_to_a_point_in_time(shop: Cluster) -> None:
    database = shop.database()
    database.execute("CREATE TABLE marks AS SELECT 1 AS n")
    run(shop, "Backup", "base", {"cluster": "shop", "method": "physical"})
    database.execute("INSERT INTO marks VALUES (2)")
    target = database.value("SELECT clock_timestamp()")
    database.execute("INSERT INTO marks VALUES (3)")
    wait_archived(shop, timeout=120)
    spec = {
        "source": {"backup": {"name": "base"}},
        "target": {"cluster": "copy", "overrides": {"instances": 1}},
        "recoveryTarget": {"time": target.isoformat()},
    }
    run(shop, "Restore", "copy", spec)
    copy = Cluster(shop.kubectl, shop.namespace, "copy").database()
    assert copy.value(SERVER_MAJOR) == 18
    assert copy.rows("SELECT n FROM marks ORDER BY n") == [(1,), (2,)]
