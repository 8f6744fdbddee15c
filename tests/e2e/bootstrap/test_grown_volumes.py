"""A cluster whose data has outgrown `storage.size` is copied, and then rebuilt from its unchanged manifests."""

from __future__ import annotations

import uuid

import pytest

from dev.clients.kubectl import Kubectl, wait
from dev.clients.product import Cluster, cluster_manifest, one_shot, resource, s3_store
from dev.clusters.cluster import KubeCluster
from tests.e2e.bootstrap.lost_namespace import TIMEOUT, core_object, lose_namespace, new_key
from tests.e2e.inside import event_messages, wait_archived

pytestmark = [pytest.mark.timeout(1200), pytest.mark.beside]

BUCKET = "e2e-bootstrap"
ROWS_PER_FILL = 5000  # 39 MiB
FILLS = 10


def fill(cluster: Cluster) -> None:
    rows = f"SELECT repeat('x', 7000) FROM generate_series(1, {ROWS_PER_FILL})"
    cluster.database().execute(f"INSERT INTO blob {rows}")


def capacity(cluster: Cluster) -> str:
    claim = cluster.kubectl.require("pvc", f"{cluster.name}-1", cluster.namespace)
    return claim["status"]["capacity"]["storage"]


def manifests_of(kube_cluster: KubeCluster, spec: dict) -> list[dict]:
    server = kube_cluster.s3()
    server.make_bucket(BUCKET)
    store = s3_store("offsite", BUCKET, server.endpoint, "s3", uuid.uuid4().hex[:8])
    access = {"ACCESS_KEY_ID": server.access_key, "SECRET_ACCESS_KEY": server.secret_key}
    backup = {"stores": [store], "encryption": {"keySecret": {"name": "key"}}}
    credentials = core_object("Secret", "s3", stringData=access)
    return [new_key(), credentials, cluster_manifest("shop", backup=backup, **spec)]


def test_a_grown_cluster_is_copied_and_rebuilt(kube_cluster: KubeCluster, kubectl: Kubectl, namespace: str) -> None:
    spec = {
        "instances": 2,
        "storage": {"size": "400Mi"},
        "autoscaling": {"storage": {"maxSize": "3Gi", "thresholdPercent": 15}, "replicas": {"maxInstances": 3}},
    }
    manifests = manifests_of(kube_cluster, spec)
    kubectl.apply(*manifests, namespace=namespace)
    shop = Cluster(kubectl, namespace, "shop")
    shop.wait_ready(timeout=TIMEOUT)
    shop.database().execute("CREATE TABLE blob (b text STORAGE PLAIN)")
    fill(shop)
    wait(
        "larger volumes",
        lambda: all(claim["status"]["capacity"]["storage"] != "400Mi" for claim in kubectl.list("pvc", namespace)),
        timeout=TIMEOUT,
        show=shop.describe,
    )
    for _ in range(FILLS - 1):
        fill(shop)
    backup = resource("Backup", "files", {"cluster": "shop", "method": "physical", "target": "primary"})
    assert one_shot(kubectl, backup, namespace, timeout=TIMEOUT)["status"]["sizeBytes"] > 400 << 20

    target = {"cluster": "copy", "overrides": {"instances": 1}}
    restore = resource("Restore", "copy", {"source": {"backup": {"name": "files"}}, "target": target})
    one_shot(kubectl, restore, namespace, timeout=TIMEOUT)
    copy = Cluster(kubectl, namespace, "copy")
    assert capacity(copy) == capacity(shop)
    assert copy.database().value("SELECT count(*) FROM blob") == FILLS * ROWS_PER_FILL

    lose_namespace(shop)
    kubectl.apply(*manifests, namespace=namespace)
    shop.wait_ready(timeout=TIMEOUT)
    fill(shop)
    assert shop.database().value("SELECT count(*) FROM blob") == (FILLS + 1) * ROWS_PER_FILL
    assert shop.get()["spec"]["storage"]["size"] == "400Mi"


def test_a_rebuild_outgrows_its_base_backup(kube_cluster: KubeCluster, kubectl: Kubectl, namespace: str) -> None:
    spec = {
        "instances": 1,
        "storage": {"size": "500Mi"},
        "autoscaling": {"storage": {"maxSize": "3Gi", "thresholdPercent": 15}},
    }
    manifests = manifests_of(kube_cluster, spec)
    kubectl.apply(*manifests, namespace=namespace)
    shop = Cluster(kubectl, namespace, "shop")
    shop.wait_ready(timeout=TIMEOUT)
    shop.database().execute("CREATE TABLE blob (b text STORAGE PLAIN)")
    one_shot(
        kubectl, resource("Backup", "small", {"cluster": "shop", "method": "physical"}), namespace, timeout=TIMEOUT
    )
    fill(shop)
    wait("a larger volume", lambda: capacity(shop) != "500Mi", timeout=TIMEOUT, show=shop.describe)
    for _ in range(FILLS):
        fill(shop)
    wait_archived(shop)

    lose_namespace(shop)
    kubectl.apply(*manifests, namespace=namespace)
    shop.wait_ready(timeout=2 * TIMEOUT)

    assert any("restored again" in message for message in event_messages(shop, "Restoring"))
    assert shop.database().value("SELECT count(*) FROM blob") == (FILLS + 1) * ROWS_PER_FILL
    fill(shop)
    one_shot(kubectl, resource("Backup", "next", {"cluster": "shop", "method": "physical"}), namespace, timeout=TIMEOUT)
