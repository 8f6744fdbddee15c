"""Cut the primary's node off the network, then check the clients' history and replay the agents' transitions."""

from __future__ import annotations

import random
from pathlib import Path

import pytest

from bench.history.piece import Piece
from bench.history.schedule import Injection, Round
from dev.clients.product import Cluster
from dev.clusters.cluster import Nodes


@pytest.mark.core
def test_no_write_is_lost_and_no_read_is_stale(orders: Cluster, nodes: Nodes, artifacts: Path) -> None:
    orders.wait_ready(timeout=300)
    cut = Round((Injection("node-cut", "primary", 0.0, 6.0),))
    result = Piece(orders, nodes, artifacts / "node-cut", random.Random(1)).run(1, 0, [cut])
    assert (result.stuck, result.violations, result.lost) == ("", (), 0)
    # The result only counts if there was a failover under load, and the replay saw it.
    (outcome,) = result.rounds
    assert outcome.epochs >= 1
    assert outcome.acknowledged > 100
    assert result.notes["transitions"] > 0
