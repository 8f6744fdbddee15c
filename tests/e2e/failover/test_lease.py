"""The Lease is deleted, corrupted or rolled back under load. It is repaired automatically, without data loss."""

from __future__ import annotations

import json
import time
from pathlib import Path
from typing import Any

import pytest

from bench.availability.faults import FAULTS, Nodes
from bench.availability.runs import Bench
from bench.common.load import Load
from dev.clients.kubectl import Kubectl, Object, wait
from dev.clients.product import Cluster
from tests.e2e.fixtures import Operator
from tests.e2e.inside import VOLUME, PodShell, condition_of, event_messages, wait_condition

pytestmark = pytest.mark.timeout(600)

STATE = "matriarch.dev/state"
KILL_AGENT = """
import os, pathlib, signal
for p in pathlib.Path("/proc").glob("[0-9]*/cmdline"):
    if b"matriarch.agent.main" in p.read_bytes() and int(p.parent.name) != os.getpid():
        os.kill(int(p.parent.name), signal.SIGKILL)
"""


def _lease(cluster: Cluster) -> Object:
    return cluster.kubectl.require("lease", cluster.name, cluster.namespace)


def _lease_state(cluster: Cluster) -> dict[str, Any]:
    lease = cluster.kubectl.get("lease", cluster.name, cluster.namespace)
    try:
        return dict(json.loads(lease["metadata"]["annotations"][STATE])) if lease else {}
    except ValueError:
        return {}


def _overwrite_state(cluster: Cluster, state: str) -> None:
    """Write a state as an etcd restore would, under a resource version that no agent has seen."""
    merge = {"metadata": {"annotations": {STATE: state}}}
    cluster.kubectl.patch("lease", cluster.name, cluster.namespace, merge)


def _wait_for_rewrite(cluster: Cluster, above: int, timeout: float = 60) -> dict[str, Any]:
    def newer_state() -> dict[str, Any] | None:
        state = _lease_state(cluster)
        return state if state.get("epoch", 0) > above else None

    return wait("a Lease with a higher epoch", newer_state, timeout=timeout, show=cluster.describe)


@pytest.mark.parametrize("fault", ["deleted", "damaged"])
def test_a_lost_lease_is_written_again_under_load(orders: Cluster, artifacts: Path, fault: str) -> None:
    orders.wait_ready(timeout=300)
    before = _lease_state(orders)
    primary = orders.primary
    with Load(orders.database(), artifacts / f"load-lease-{fault}.log") as load:
        began = load.flowing(more=400)
        if fault == "deleted":
            orders.kubectl.delete("lease", orders.name, orders.namespace)
        else:
            _overwrite_state(orders, "{")
        after = _wait_for_rewrite(orders, before["epoch"])
        load.flowing(more=400)
        load.stop()
        metrics = load.figures(began)
    assert metrics.lost == ()
    assert metrics.gap.seconds < 5
    assert orders.primary == primary
    assert (after["holder"], after["voters"], after["k"]) == (before["holder"], before["voters"], before["k"])
    orders.wait_ready(timeout=120)
    assert event_messages(orders, "LeaseLost" if fault == "deleted" else "LeaseUnreadable")


def test_lease_rollback_does_not_undo_a_failover(orders: Cluster, nodes: Nodes, artifacts: Path) -> None:
    orders.wait_ready(timeout=300)
    older = _lease(orders)["metadata"]["annotations"][STATE]
    former = orders.primary
    failover = Bench(orders, nodes, artifacts / "load").run(FAULTS["pod-delete-now"])
    assert failover.lost == ()
    primary = orders.primary
    epoch = _lease_state(orders)["epoch"]
    assert primary != former
    with Load(orders.database(), artifacts / "load-lease-older.log") as load:
        began = load.flowing(more=400)
        _overwrite_state(orders, older)
        after = _wait_for_rewrite(orders, epoch)
        load.flowing(more=400)
        load.stop()
        metrics = load.figures(began)
    assert metrics.lost == ()
    assert orders.primary == primary
    assert after["holder"][0] == primary
    orders.wait_ready(timeout=120)
    assert event_messages(orders, "LeaseRolledBack")


def test_former_primary_named_in_a_stale_lease_stays_a_replica(orders: Cluster, operator: Operator) -> None:
    """No operator repairs the Lease. The former primary's agent restarts with it, but its peers know a newer epoch."""
    orders.wait_ready(timeout=300)
    older = _lease(orders)["metadata"]["annotations"][STATE]
    former = orders.primary
    other = next(i for i in orders.instances() if i != former)
    orders.hand_over(other)
    orders.wait_primary(other)
    orders.wait_ready(timeout=120)
    former_instance = PodShell(orders, former)
    with operator.stopped():
        _overwrite_state(orders, older)
        former_instance.run("rm", f"{VOLUME}/member/lease.json")
        former_instance.python(KILL_AGENT)
        orders.database().execute("CREATE TABLE IF NOT EXISTS lease_t (i int); INSERT INTO lease_t VALUES (1)")
        time.sleep(10)  # long enough for a wrong promotion to happen
        assert orders.database().value("SELECT host(inet_server_addr())") == orders.pod(other)["status"]["podIP"]
        assert former_instance.sql("SELECT pg_is_in_recovery()") == "t"
        orders.database().execute("INSERT INTO lease_t VALUES (2)")
    _wait_for_rewrite(orders, json.loads(older)["epoch"])
    orders.wait_ready(timeout=300)
    assert orders.primary == other
    assert orders.database().value("SELECT count(*) FROM lease_t") >= 2


def test_without_a_holder_every_member_must_answer(
    kubectl: Kubectl, namespace: str, nodes: Nodes, operator: Operator
) -> None:
    """The Lease and all Pods are deleted while a node is unreachable.

    The cluster reports that, and waits for the node.
    """
    cluster = Cluster(kubectl, namespace, "lost")
    cluster.apply()
    cluster.wait_ready(timeout=240)
    cluster.database().execute("CREATE TABLE t (i int); INSERT INTO t VALUES (1)")
    unreachable = next(i for i in cluster.instances() if i != cluster.primary)
    node = cluster.node_of(unreachable)
    kubectl.run("cordon", node)  # so that the operator restarts on another node
    try:
        with operator.stopped():  # a Pod that still runs, or is back at once, would write the Lease again
            nodes.cut(node)
            kubectl.run("delete", "pod", "--all", "-n", namespace, "--force", "--grace-period=0", timeout=60)
            kubectl.delete("lease", cluster.name, namespace)
        ready = wait_condition(cluster, "Ready", "LeaseLost", status="False", timeout=120)
        wait(
            "the missing instance",
            lambda: unreachable in condition_of(cluster, "Ready")["message"] or None,
            timeout=120,
        )
        assert "not answer" in ready["message"]
        assert kubectl.get("lease", cluster.name, namespace) is None
    finally:
        nodes.heal(node)
        kubectl.run("uncordon", node)
    cluster.wait_ready(timeout=300)
    assert cluster.database().value("SELECT count(*) FROM t") == 1
