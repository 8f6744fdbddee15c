"""The backup key of a cluster that has switched over is replaced, without a rotation."""

from __future__ import annotations

import secrets
import uuid

import pytest

from dev.clients.kubectl import has_condition, wait
from dev.clients.product import Cluster, one_shot, resource, s3_store
from tests.e2e.inside import wait_archived, wait_condition

pytestmark = [pytest.mark.timeout(900), pytest.mark.beside]

BUCKET = "e2e-replaced-key"
TIMEOUT = 300.0


def test_full_backup_follows_and_the_new_key_recovers_to_a_time(kube_cluster, kubectl, namespace, operator):
    server = kube_cluster.s3()
    server.make_bucket(BUCKET)
    keys = {"ACCESS_KEY_ID": server.access_key, "SECRET_ACCESS_KEY": server.secret_key}
    secret = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "s3"}, "stringData": keys}
    kubectl.apply(secret, namespace=namespace)
    store = s3_store("main", BUCKET, server.endpoint, "s3", uuid.uuid4().hex[:8])
    cluster = Cluster(kubectl, namespace, "ledger")
    cluster.apply(instances=2, backup={"stores": [store], "walArchive": {"store": "main"}})
    cluster.wait_ready(timeout=TIMEOUT)
    cluster.database().execute("CREATE TABLE t (n int PRIMARY KEY); INSERT INTO t VALUES (1)")
    cluster.hand_over("ledger-2")
    cluster.wait_ready(timeout=TIMEOUT)
    first = resource("Backup", "first", {"cluster": "ledger", "method": "physical"})
    old = one_shot(kubectl, first, namespace, timeout=TIMEOUT)["status"]
    assert old["timeline"] > 1

    kubectl.patch("secret", "ledger-backup-key", namespace, {"stringData": {"key": secrets.token_hex(32)}})
    wait_condition(cluster, "BackupKeysPresent", "KeyReplaced", timeout=TIMEOUT)

    def later_backup():
        later = [backup for backup in kubectl.list("backup", namespace) if backup["metadata"]["name"] != "first"]
        return next((backup for backup in later if has_condition(backup, "Complete")), None)

    new = wait("the backup with the new key", later_backup, timeout=TIMEOUT, show=cluster.describe)
    assert new["status"]["keyId"] != old["keyId"]
    assert new["status"]["physical"]["type"] == "full"

    cluster.database().execute("INSERT INTO t VALUES (2)")
    target = cluster.database().value("SELECT now()").isoformat()
    cluster.database().execute("INSERT INTO t VALUES (3)")
    wait_archived(cluster, timeout=TIMEOUT)
    spec = {
        "source": {"backup": {"name": new["metadata"]["name"]}},
        "target": {"cluster": "copy", "overrides": {"instances": 1}},
        "recoveryTarget": {"time": target},
    }
    one_shot(kubectl, resource("Restore", "back", spec), namespace, timeout=TIMEOUT)
    assert Cluster(kubectl, namespace, "copy").database().rows("SELECT n FROM t ORDER BY n") == [(1,), (2,)]

    wait_condition(cluster, "BackupHealthy", "BackedUpByHand", timeout=TIMEOUT)
    assert has_condition(cluster.get(), "StoreIntact"), "the unreadable backup and its WAL are still there"
