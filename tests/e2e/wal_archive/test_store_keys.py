"""Two stores with separate encryption keys, and a key change for the store that holds the WAL archive."""

from __future__ import annotations

import uuid

import pytest

from dev.clients.kubectl import Kubectl, Object, condition, has_condition, wait
from dev.clients.product import Cluster, one_shot, resource, s3_store
from dev.clusters import cluster as dev_cluster
from tests.e2e.fixtures import Operator
from tests.e2e.inside import wait_archived, wait_condition

pytestmark = [pytest.mark.timeout(1200), pytest.mark.beside]

BUCKET = "e2e-store-keys"
TIMEOUT = 300.0  # seconds for each Backup and Restore, on a busy machine
FAR_KEY = "ICEiIyQlJicoKSorLC0uLzAxMjM0NTY3ODk6Ozw9Pj8="
THIRD_KEY = "AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8="


def apply_secret(kubectl: Kubectl, namespace: str, name: str, **values: str) -> None:
    manifest = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}, "stringData": values}
    kubectl.apply(manifest, namespace=namespace)


def wait_for_failure(kubectl: Kubectl, namespace: str, restore: str) -> Object:
    """Wait until a Restore fails, and return its Failed condition."""

    def failed_condition() -> Object | None:
        found = kubectl.require("Restore", restore, namespace)
        assert not has_condition(found, "Complete"), "it was restored with the other store's key"
        return condition(found, "Failed") if has_condition(found, "Failed") else None

    return wait(f"Restore {restore} to fail", failed_condition, timeout=TIMEOUT)


def rows(cluster: Cluster) -> list[int]:
    return [row[0] for row in cluster.database().rows("SELECT n FROM t ORDER BY n")]


def test_each_store_needs_its_own_key_and_recovery_spans_a_key_change(
    kube_cluster: dev_cluster.KubeCluster, kubectl: Kubectl, namespace: str, operator: Operator
) -> None:
    server = kube_cluster.s3()
    prefix = uuid.uuid4().hex[:8]
    server.make_bucket(BUCKET)
    apply_secret(kubectl, namespace, "s3", ACCESS_KEY_ID=server.access_key, SECRET_ACCESS_KEY=server.secret_key)
    apply_secret(kubectl, namespace, "far-key", key=FAR_KEY)
    apply_secret(kubectl, namespace, "third-key", key=THIRD_KEY)
    near = s3_store("near", BUCKET, server.endpoint, "s3", f"{prefix}/near")
    far = s3_store("far", BUCKET, server.endpoint, "s3", f"{prefix}/far")
    far["encryption"] = {"keySecret": {"name": "far-key"}}
    cluster = Cluster(kubectl, namespace, "ledger")
    cluster.apply(instances=2, backup={"stores": [near, far], "walArchive": {"store": "near"}})
    cluster.wait_ready(timeout=TIMEOUT)
    cluster.database().execute("CREATE TABLE t (n int PRIMARY KEY); INSERT INTO t VALUES (1)")

    def backup(name: str, **spec: str) -> Object:
        return one_shot(kubectl, resource("Backup", name, {"cluster": "ledger", **spec}), namespace, timeout=TIMEOUT)

    backups = {store: backup(f"to-{store}", store=store) for store in ("near", "far")}
    ids = {store: found["status"]["keyId"] for store, found in backups.items()}
    assert ids["near"] != ids["far"]
    secrets = {"near": "ledger-backup-key", "far": "far-key"}
    for store, settings in (("near", near), ("far", far)):
        for key_store, key in secrets.items():
            name = f"{store}-by-{key_store}"
            source = {"s3": settings["s3"], "cluster": backups[store]["status"]["folder"], "keySecret": {"name": key}}
            spec = {"source": {"store": source}, "target": {"cluster": name, "overrides": {"instances": 1}}}
            restore = resource("Restore", name, spec)
            if store == key_store:
                assert one_shot(kubectl, restore, namespace, timeout=TIMEOUT)["status"]["phase"] == "Complete"
                assert rows(Cluster(kubectl, namespace, name)) == [1]
                kubectl.run("delete", "databasecluster", name, "-n", namespace, timeout=120)
                continue
            kubectl.apply(restore, namespace=namespace)
            failed = wait_for_failure(kubectl, namespace, name)
            assert (failed["reason"], ids[store] in failed["message"]) == ("WrongKey", True)

    # Change the archive store's key. Every Pod is replaced, and the existing objects still use the old key.
    backup("files", store="near", method="physical")
    cluster.database().execute("INSERT INTO t VALUES (2)")
    timeline = int(cluster.status()["timeline"])
    keyed = {**near, "encryption": {"keySecret": {"name": "third-key"}}}
    cluster.patch({"backup": {"stores": [keyed, far], "walArchive": {"store": "near"}}})
    wait(
        "instances with the new key",
        lambda: int(cluster.status().get("timeline") or 0) > timeline or None,
        timeout=TIMEOUT,
        show=cluster.describe,
    )
    cluster.wait_ready(timeout=TIMEOUT)
    assert [key["name"] for key in cluster.status()["archiveKeys"]] == ["third-key", "ledger-backup-key"]
    cluster.database().execute("INSERT INTO t VALUES (3)")
    wait_archived(cluster, timeout=TIMEOUT)
    wait_condition(cluster, "ArchivingWal", "Archiving", timeout=60)
    spec = {
        "source": {"backup": {"name": "files"}},
        "target": {"cluster": "copy", "overrides": {"instances": 1}},
        "recoveryTarget": {"to": "latest"},
    }
    assert (
        one_shot(kubectl, resource("Restore", "over", spec), namespace, timeout=TIMEOUT)["status"]["phase"]
        == "Complete"
    )
    assert rows(Cluster(kubectl, namespace, "copy")) == [1, 2, 3]
