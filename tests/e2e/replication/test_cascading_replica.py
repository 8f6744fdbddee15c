"""A cascading replica serves reads, is outside the quorum, and is never promoted."""

from __future__ import annotations

import pytest

from dev.clients.kubectl import Kubectl, wait
from dev.clients.product import Cluster
from tests.e2e.inside import PodShell
from tests.e2e.operations import endpoint_addresses

pytestmark = [pytest.mark.timeout(600), pytest.mark.beside]


def upstream(cluster: Cluster) -> str | None:
    """Return the upstream of chain-4 according to the status."""
    found: str | None = next(
        (i.get("upstream") for i in cluster.status().get("instanceStatuses", ()) if i["name"] == "chain-4"), None
    )
    return found


def test_cascading_replica_streams_from_a_replica_and_survives_its_loss(kubectl: Kubectl, namespace: str) -> None:
    cluster = Cluster(kubectl, namespace, "chain")
    cascading = PodShell(cluster, "chain-4")
    cluster.apply(instances=4, replication={"cascading": [{"instance": "chain-4", "upstream": "chain-2"}]})
    cluster.wait_ready(timeout=240)
    wait("streaming from chain-2", lambda: upstream(cluster) == "chain-2" or None, timeout=120)
    cluster.database().execute("CREATE TABLE t AS SELECT 1 AS i")
    wait("the row", lambda: cascading.sql("SELECT count(*) FROM t") == "1" or None, timeout=30)
    assert "chain-4" not in cluster.status()["leadership"]["voters"]

    def is_in_read_service() -> bool | None:
        readers = endpoint_addresses(cluster, "ro")
        return cluster.pod("chain-4")["status"]["podIP"] in readers or None

    wait("chain-4 in the read Service", is_in_read_service, timeout=30)

    def check_replication(rows: int) -> None:
        assert cluster.primary in {"chain-1", "chain-2", "chain-3"}
        cluster.database().execute("INSERT INTO t VALUES (2)")
        wait("the new row", lambda: cascading.sql("SELECT count(*) FROM t") == str(rows) or None, timeout=60)
        cluster.wait_ready(timeout=180)

    kubectl.run("delete", "pod", "chain-2", "-n", namespace, "--grace-period=0", "--force", "--wait=false")
    check_replication(2)
    lost = cluster.primary
    kubectl.run("delete", "pod", lost, "-n", namespace, "--grace-period=0", "--force", "--wait=false")
    wait("another primary", lambda: cluster.status().get("primary") not in (None, lost) or None, timeout=60)
    check_replication(3)
    wait("chain-2 as the upstream again", lambda: upstream(cluster) == "chain-2" or None, timeout=300)
