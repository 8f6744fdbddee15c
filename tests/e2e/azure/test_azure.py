"""A cluster that sends backups and WAL to Azurite, the emulator of Azure Blob Storage, and is restored from there."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from dev.clients.kubectl import Kubectl
from dev.clients.product import Cluster, one_shot, resource
from dev.clusters import cluster as dev_cluster
from dev.servers import azurite
from tests.e2e.fixtures import Operator
from tests.e2e.inside import wait_archived
from tests.postgres.backup import faultproxy

pytestmark = [pytest.mark.timeout(900), pytest.mark.beside]

TIMEOUT = 300.0  # seconds for each Backup and Restore


@pytest.fixture
def server(kube_cluster: dev_cluster.KubeCluster, tmp_path: Path) -> Iterator[azurite.AzuriteServer]:
    """Azurite listens on loopback. Pods reach it through a proxy on the S3 server's address."""
    address = kube_cluster.s3().address
    with azurite.temporary(tmp_path / "azurite") as real, faultproxy.in_front_of(real, address=address) as proxy:
        real.make_container("backups")
        yield replace(proxy.server, address=address)


def test_a_physical_backup_the_archive_and_a_restore_from_the_store(
    server: azurite.AzuriteServer, kubectl: Kubectl, namespace: str, operator: Operator
) -> None:
    secret = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "azure"}}
    kubectl.apply(secret | {"stringData": {"credential": server.key}}, namespace=namespace)
    azure = {
        "account": azurite.ACCOUNT,
        "container": "backups",
        "endpoint": server.account_url,
        "credentials": {"secretName": "azure"},
    }
    cluster = Cluster(kubectl, namespace, "ledger")
    cluster.apply(instances=1, backup={"stores": [{"name": "azure", "azure": azure}], "walArchive": {"store": "azure"}})
    cluster.wait_ready(timeout=TIMEOUT)
    cluster.database().execute("CREATE TABLE t (n int PRIMARY KEY); INSERT INTO t VALUES (1)")
    backup = resource("Backup", "base", {"cluster": "ledger", "method": "physical"})
    status = one_shot(kubectl, backup, namespace, timeout=TIMEOUT)["status"]
    assert status["phase"] == "Complete", status
    cluster.database().execute("INSERT INTO t VALUES (2)")
    wait_archived(cluster)
    spec = {
        "source": {"store": {"azure": azure, "keySecret": {"name": "ledger-backup-key"}}},
        "target": {"cluster": "copy", "overrides": {"instances": 1}},
        "recoveryTarget": {"to": "latest"},
    }
    status = one_shot(kubectl, resource("Restore", "back", spec), namespace, timeout=TIMEOUT)["status"]
    assert status["phase"] == "Complete", status
    assert [r[0] for r in Cluster(kubectl, namespace, "copy").database().rows("SELECT n FROM t ORDER BY n")] == [1, 2]
