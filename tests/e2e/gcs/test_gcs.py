"""Back up a cluster and its WAL to Google Cloud Storage, and restore it from there.

The server is an emulator. The real service is never contacted (see docs/backup/backups.md).
"""

from __future__ import annotations

import uuid

import pytest

from dev.clients.kubectl import Kubectl
from dev.clients.product import Cluster, one_shot, resource
from dev.clusters import cluster as dev_cluster
from tests.e2e.fixtures import Operator
from tests.e2e.inside import wait_archived

pytestmark = [pytest.mark.timeout(900), pytest.mark.beside]

BUCKET = "e2e-gcs"
TIMEOUT = 300.0  # seconds for each Backup and Restore, on a busy machine


def test_backups_of_both_kinds_the_archive_and_a_restore_to_the_latest(
    kube_cluster: dev_cluster.KubeCluster, kubectl: Kubectl, namespace: str, operator: Operator
) -> None:
    server = kube_cluster.gcs()
    server.make_bucket(BUCKET)
    store = {"name": "google", "gcs": {"bucket": BUCKET, "endpoint": server.endpoint, "prefix": uuid.uuid4().hex[:8]}}
    settings = {"stores": [store], "walArchive": {"store": "google"}}
    cluster = Cluster(kubectl, namespace, "ledger")
    cluster.apply(instances=1, backup=settings)
    cluster.wait_ready(timeout=TIMEOUT)
    cluster.database().execute("CREATE TABLE t (n int PRIMARY KEY); INSERT INTO t VALUES (1)")
    for method in ("logical", "physical"):
        backup = one_shot(
            kubectl, resource("Backup", method, {"cluster": "ledger", "method": method}), namespace, timeout=TIMEOUT
        )
        assert backup["status"]["phase"] == "Complete", backup["status"]
    cluster.database().execute("INSERT INTO t VALUES (2)")
    wait_archived(cluster)
    spec = {
        "source": {"backup": {"name": "physical"}},
        "target": {"cluster": "copy", "overrides": {"instances": 1}},
        "recoveryTarget": {"to": "latest"},
    }
    restored = one_shot(kubectl, resource("Restore", "back", spec), namespace, timeout=TIMEOUT)
    assert restored["status"]["phase"] == "Complete", restored["status"]
    assert [r[0] for r in Cluster(kubectl, namespace, "copy").database().rows("SELECT n FROM t ORDER BY n")] == [1, 2]
