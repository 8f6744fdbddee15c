"""Check client histories in a short fault-injection run.

The run takes a few minutes and injects one fault of each family, up to two at a time. The long run is a separate
command.
"""

from __future__ import annotations

import json
import random
from dataclasses import asdict, replace
from pathlib import Path

import pytest

from bench.history.faults import STALL_TIMEOUT
from bench.history.piece import SECOND, Piece, PieceResult
from bench.history.report import table
from bench.history.schedule import Injection, Round
from bench.history.testbed import ClusterUnderTest
from tests.faults.histories import histories

__all__ = ["histories"]


QUICK = (
    Round((Injection("postmaster-kill", "primary", 0.0, 0.0),)),
    Round((Injection("node-cut", "primary", 0.0, 6.0), Injection("api-stop", "primary", 1.0, 8.0))),
    Round((Injection("postgres-freeze", "primary", 0.0, STALL_TIMEOUT + 5.0),)),
    Round((Injection("walreceiver-freeze", "replica", 0.0, 3.0), Injection("pod-delete-now", "primary", 0.5, 0.0))),
    Round((Injection("cpu-starve", "primary", 0.0, 5.0), Injection("disk-slow", "replica", 0.5, 5.0))),
    Round((Injection("silence-change-cut", "primary", 0.0, 9.0),)),
)


@pytest.mark.timeout(840)  # takes four minutes; the rest is a margin for a busy machine
def test_nothing_is_lost_and_no_read_is_wrong(histories: ClusterUnderTest, artifacts: Path) -> None:
    piece = Piece(histories.cluster, histories.nodes, artifacts / "history", random.Random(1))
    result: PieceResult = piece.run(1, 0, QUICK)
    (artifacts / "history.md").write_text(f"{table([json.loads(json.dumps(asdict(result)))])}\n")
    assert result.stuck == ""
    assert result.violations == ()
    assert result.lost == 0
    # The run proves nothing unless every fault was injected and the workload made progress.
    assert not [s for r in result.rounds for s in r.struck if "not struck" in s]
    assert sum(r.acknowledged for r in result.rounds) > 1000
    assert sum(r.epochs for r in result.rounds) >= 3
    assert result.notes["transitions"] > 30


@pytest.mark.timeout(840)
def test_bounded_reads_are_at_most_two_seconds_old(histories: ClusterUnderTest, artifacts: Path) -> None:
    """The old primary fails silently, so failover is delayed only by the wait that bounded reads skip."""
    rounds = [Round((Injection(fault, "primary", 0.0, 6.0),)) for fault in ("node-cut", "node-cut-out", "node-kill")]
    bounded = replace(histories, spec={"replication": {"reads": "bounded"}})
    bounded.renew()
    try:
        piece = Piece(bounded.cluster, bounded.nodes, artifacts / "bounded", random.Random(1), behind=2 * SECOND)
        result = piece.run(1, 0, rounds)
    finally:
        histories.renew()
    assert (result.stuck, result.violations, result.lost) == ("", (), 0)
    assert all(r.epochs >= 1 and r.acknowledged > 100 for r in result.rounds)
