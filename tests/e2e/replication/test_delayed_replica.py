"""A delayed replica applies changes late, is outside the quorum and the Services, and is never promoted."""

from __future__ import annotations

import time

import pytest

from dev.clients.kubectl import Kubectl, wait
from dev.clients.product import Cluster
from tests.e2e.inside import PodShell
from tests.e2e.operations import endpoint_addresses

pytestmark = [pytest.mark.timeout(600), pytest.mark.beside]
DELAY = 20


def test_delayed_replica_lags_and_never_votes_serves_reads_or_becomes_primary(kubectl: Kubectl, namespace: str) -> None:
    cluster = Cluster(kubectl, namespace, "late")
    late = PodShell(cluster, "late-4")
    cluster.apply(instances=4, replication={"delayed": [{"instance": "late-4", "delaySeconds": DELAY}]})
    cluster.wait_ready(timeout=240)
    cluster.database().execute("CREATE TABLE t (i int)")
    wait("the table", lambda: late.sql("SELECT to_regclass('t')") or None, timeout=3 * DELAY)
    started = time.monotonic()
    cluster.database().execute("INSERT INTO t VALUES (1)")
    wait("the row", lambda: late.sql("SELECT count(*) FROM t") == "1" or None, timeout=3 * DELAY)
    assert time.monotonic() - started >= DELAY - 1
    assert "late-4" not in cluster.status()["leadership"]["voters"]
    readers = endpoint_addresses(cluster, "ro")
    assert cluster.pod("late-4")["status"]["podIP"] not in readers

    before = cluster.primary
    kubectl.run("delete", "pod", before, "-n", namespace, "--grace-period=0", "--force", "--wait=false")
    wait("another primary", lambda: cluster.status().get("primary") not in (None, before) or None, timeout=60)
    assert cluster.primary in {"late-1", "late-2", "late-3"}
    cluster.database().execute("INSERT INTO t VALUES (2)")
    cluster.wait_ready(timeout=180)
    wait("the row after the failover", lambda: late.sql("SELECT count(*) FROM t") == "2" or None, timeout=4 * DELAY)
