"""Inject every fault with the primary on each node in turn, with and without the operator on that node.

This takes hours. RUNS sets the repetitions of each case (default 1). No acknowledged write may be lost, and the cluster
must recover without manual intervention. Recovery time is not checked here; `bench/failover.py` prints it.
"""

from __future__ import annotations

import os
from collections.abc import Iterator
from pathlib import Path

import pytest

from bench.availability.faults import FAULTS, Nodes
from bench.availability.placement import place_operator
from bench.availability.records import readable, record
from bench.availability.runs import Bench
from bench.common.contenders import revision
from dev.clients.product import Cluster

RUNS = int(os.environ.get("RUNS", "1"))


@pytest.fixture(scope="module")
def bench(orders: Cluster, nodes: Nodes, artifacts: Path) -> Iterator[Bench]:
    bench = Bench(orders, nodes, artifacts / "load")
    yield bench
    metadata = {
        "product": "matriarch",
        "settings": "",
        "healed": True,
        "read": True,
        "at": "",
        "revision": revision(),
        "load": 0.0,
    }
    records = [record(outcome, fault=fault, **metadata) for fault, runs in bench.results.items() for outcome in runs]
    (artifacts / "outages.txt").write_text(f"{readable(records)}\n")


@pytest.mark.timeout(1800)
@pytest.mark.parametrize("with_operator", [True, False], ids=["with-operator", "without-operator"])
@pytest.mark.parametrize("number", [0, 1, 2], ids=["first-node", "second-node", "third-node"])
@pytest.mark.parametrize("fault", [name for name, fault in FAULTS.items() if not fault.needs_pooler])
def test_nothing_is_lost(bench: Bench, orders: Cluster, fault: str, number: int, with_operator: bool) -> None:
    # Repeated stall fences of this one cluster lengthen the wait, so it starts short.
    orders.patch({"failover": {"stallTimeout": "3s" if FAULTS[fault].stalls else None}})
    orders.wait_ready(timeout=300)
    node_names = sorted({orders.node_of(s["name"]) for s in orders.status()["instanceStatuses"]})
    node = node_names[number % len(node_names)]
    for _ in range(RUNS):
        place_operator(orders.kubectl, node, there=with_operator)
        outcome = bench.run(FAULTS[fault], place=node)
        assert outcome.lost == ()
        assert not outcome.gap.open_end, "writes never came back"
        assert bench.healed
