"""Unhealthy replicas are repaired or re-cloned, and reported. See also tests/postgres/agent/test_standby_repair.py."""

from __future__ import annotations

import contextlib
import signal
import uuid
from collections.abc import Iterator

import pytest

from bench.availability.faults import Nodes
from dev.clients.kubectl import Kubectl, wait
from dev.clients.product import Cluster
from matriarch.postgres.lsn import parse_lsn, segment_start
from tests.e2e.inside import VOLUME, PodShell, event_messages, wait_condition

pytestmark = pytest.mark.timeout(600)


@pytest.fixture(scope="module")
def cluster(kubectl: Kubectl, operator: object) -> Iterator[Cluster]:
    """A dedicated cluster whose small volumes retain little WAL.

    Each re-clone test gets its own replica, because a second re-clone of the same instance would be delayed.
    """
    namespace = f"doctor-{uuid.uuid4().hex[:6]}"
    kubectl.apply({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace}})
    cluster = Cluster(kubectl, namespace, "sick")
    cluster.apply(size="600Mi", instances=4, replication={"sync": {"number": 1}})
    cluster.wait_ready(timeout=240)
    cluster.database().execute("CREATE TABLE IF NOT EXISTS t (i int)")
    yield cluster
    kubectl.run("delete", "databasecluster", "--all", "-n", namespace, timeout=120)
    kubectl.run("delete", "namespace", namespace, "--wait=false", timeout=60)


def _replicas(cluster: Cluster) -> list[PodShell]:
    """Return the replicas, starting with those that are alone on their node and so can be partitioned individually."""
    cluster.wait_ready(timeout=240)
    primary = cluster.primary
    names = [str(i["name"]) for i in cluster.status()["instanceStatuses"]]
    nodes = [cluster.node_of(n) for n in names]
    alone = sorted(names, key=lambda n: (nodes.count(cluster.node_of(n)), n))
    return [PodShell(cluster, n) for n in alone if n != primary]


def _wait_until_healthy(cluster: Cluster, replica: PodShell, timeout: float = 120) -> None:
    """Wait until the replica has replayed a new write and the whole cluster is healthy."""
    cluster.database().execute("INSERT INTO t VALUES (1)")
    expected = cluster.database().value("SELECT count(*) FROM t")

    def has_rows() -> bool | None:
        with contextlib.suppress(Exception):
            return int(replica.sql("SELECT count(*) FROM t")) >= expected or None
        return None

    wait(f"{replica.instance} follows", has_rows, timeout=timeout, show=cluster.describe)
    wait_condition(cluster, "ReplicasHealthy", "NothingFound", status="True", timeout=60)
    cluster.wait_ready(timeout=120)


def test_replica_whose_wal_is_gone_is_recloned(cluster: Cluster, nodes: Nodes) -> None:
    replica = _replicas(cluster)[0]
    before = replica.status()["incarnation"]
    node = cluster.node_of(replica.instance)
    reached = parse_lsn(replica.sql("SELECT pg_last_wal_receive_lsn()"))
    nodes.cut(node)
    try:
        primary = PodShell(cluster, cluster.primary)
        for _ in range(14):  # more WAL than the slot may retain, but less than the volume holds
            primary.sql("SELECT pg_switch_wal(), pg_logical_emit_message(false, 'x', repeat('x', 200000), true)")
        wait("its WAL is gone", lambda: _oldest_wal_lsn(primary) > reached or None, timeout=60)
    finally:
        nodes.heal(node)
    # A small database is cloned within seconds, so polling could miss the condition. The Events record the cause.
    wait("another copy", lambda: replica.status().get("incarnation") not in (None, "", before) or None, timeout=200)
    _wait_until_healthy(cluster, replica)
    assert any("WAL" in m for m in event_messages(cluster, "ReplicaRepair"))
    assert len(event_messages(cluster, "ReplicaCopied")) >= 2, "expected Events for the start and the end"


def _oldest_wal_lsn(primary: PodShell) -> int:
    """Return the start of the primary's oldest WAL segment."""
    primary.sql("CHECKPOINT")
    return segment_start(primary.sql("SELECT min(name) FROM pg_ls_waldir() WHERE length(name) = 24", "postgres"))


def test_standby_that_crashes_in_recovery_is_recloned(cluster: Cluster) -> None:
    """A file that its recovery needs cannot be opened any more, as on a broken disk."""
    replica = _replicas(cluster)[1]
    before = replica.status()["incarnation"]
    cluster.database().execute("INSERT INTO t SELECT generate_series(1, 1000)")
    file = replica.sql("SELECT pg_relation_filepath('t')")
    replica.run("chmod", "000", f"{VOLUME}/pgdata/{file}")
    replica.signal("startup", signal.SIGKILL)
    wait("another copy", lambda: replica.status().get("incarnation") not in (None, "", before) or None, timeout=200)
    _wait_until_healthy(cluster, replica)
    assert any("exited" in m for m in event_messages(cluster, "ReplicaRepair"))


def test_unreadable_data_directory_is_recloned(cluster: Cluster) -> None:
    replica = _replicas(cluster)[2]
    before = replica.status()["incarnation"]
    replica.run("rm", f"{VOLUME}/pgdata/global/pg_control")
    replica.signal("startup", signal.SIGKILL)
    wait("another copy", lambda: replica.status().get("incarnation") not in (None, "", before) or None, timeout=200)
    _wait_until_healthy(cluster, replica)


def test_a_paused_replay_is_resumed(cluster: Cluster) -> None:
    replica = _replicas(cluster)[0]
    before = replica.status()["incarnation"]
    replica.sql("SELECT pg_wal_replay_pause()")
    wait(
        "the repair",
        lambda: any("paused" in m and replica.instance in m for m in event_messages(cluster, "ReplicaRepair")) or None,
        timeout=120,
    )
    _wait_until_healthy(cluster, replica)
    assert replica.status()["incarnation"] == before


def test_stalled_wal_receiver_causes_a_restart_and_no_reclone(cluster: Cluster) -> None:
    replica = _replicas(cluster)[0]
    before = replica.status()["incarnation"]
    replica.signal("walreceiver", signal.SIGSTOP)
    cluster.database().execute("INSERT INTO t VALUES (2)")
    wait(
        "the repair",
        lambda: (
            any("remedy: restart." in m and replica.instance in m for m in event_messages(cluster, "ReplicaRepair"))
            or None
        ),
        timeout=150,
    )
    _wait_until_healthy(cluster, replica)
    assert replica.status()["incarnation"] == before
