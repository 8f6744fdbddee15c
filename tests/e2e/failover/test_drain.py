"""Drain a node as for an upgrade: `kubectl drain`, without `--force`."""

from __future__ import annotations

from pathlib import Path

import pytest

from bench.common.load import Load
from dev.clients.kubectl import Kubectl, wait
from dev.clients.product import Cluster

pytestmark = pytest.mark.usefixtures("protocol_check")


def test_draining_the_primary_node_under_load_loses_no_write(
    orders: Cluster, kubectl: Kubectl, artifacts: Path
) -> None:
    orders.wait_ready()
    before = orders.primary
    node = orders.node_of(before)
    uid = orders.pod(before)["metadata"]["uid"]
    with Load(orders.database(), artifacts / "load" / "drain.log") as load:
        steady_since = load.flowing()
        try:
            kubectl.run(
                *("drain", node, "--ignore-daemonsets", "--delete-emptydir-data", "--timeout=120s"),
                f"--pod-selector=matriarch.dev/cluster={orders.name}",
                timeout=150,
            )
            assert (kubectl.get("pod", before, orders.namespace) or {"metadata": {}})["metadata"].get("uid") != uid
            wait("another primary", lambda: orders.status().get("primary") not in {before, None} or None, timeout=60)
            load.flowing()
        finally:
            kubectl.run("uncordon", node)
        orders.wait_ready(timeout=240)
        load.flowing()
        load.stop()
        assert load.figures(steady_since).lost == ()
