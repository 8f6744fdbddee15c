"""Replica lag is measured against a serving primary, and is never less than the replica's own replay lag."""

from __future__ import annotations

from dataclasses import replace
from datetime import UTC, datetime, timedelta
from types import SimpleNamespace
from typing import Any

from matriarch.controller.cluster import facts as cluster_facts
from matriarch.controller.cluster import status
from matriarch.decide.cluster.facts import Agent, ClusterSnapshot, DesiredCluster, Instance, SavedState, Stream
from matriarch.decide.cluster.lag import lag_bytes, lag_seconds
from matriarch.decide.ha.lease import LeaseState
from matriarch.decide.ha.member import Member

B = Member("orders-3", "3" * 12)
LEASE = LeaseState(
    epoch=5, holder=Member("orders-1", "1" * 12), bootstrap="orders-1", mode="quorum", voters=(B,), k=1, opened=True
)
AT = datetime(2026, 1, 1, tzinfo=UTC)


def _cluster(*streams: Stream, gate_open: bool = True, **replica: Any) -> tuple[ClusterSnapshot, Instance]:
    primary = Agent("primary", "running", ready=True, gate_open=gate_open, streams=streams, lsn=5000)
    agent = Agent("replica", "running", ready=True, **{"lsn": 1000, "replayed_lsn": 900, "lag_seconds": 0.5, **replica})
    instance = Instance("orders-3", agent=agent)
    return ClusterSnapshot(
        DesiredCluster("orders", ("orders-1", "orders-3")), (Instance("orders-1", agent=primary), instance), LEASE
    ), instance


def test_lag_in_bytes_is_measured_against_the_primary() -> None:
    assert lag_bytes(*_cluster(Stream("orders-3", "3", "streaming", 30))) == 130
    assert lag_bytes(*_cluster()) == 4100
    assert lag_bytes(*_cluster(gate_open=False)) == 100, "without a serving primary only the replay lag is known"
    facts, instance = _cluster(Stream("orders-3", "3", "streaming", 30))
    assert lag_bytes(facts, facts.instances[0]) == 0
    assert lag_bytes(facts, replace(instance, agent=None)) == 30
    view: Any = SimpleNamespace(facts=facts, answers={"orders-3": {"lag_bytes": 100}}, now=AT)
    assert status._instance(instance, view, SavedState())["lagBytes"] == 130


def test_lag_in_seconds_includes_the_time_without_wal() -> None:
    assert lag_seconds(*_cluster(), AT) == 0.5
    assert lag_seconds(*_cluster(starved_since=AT - timedelta(days=2)), AT) == 172800
    nothing_written = _cluster(starved_since=AT - timedelta(days=2), lsn=5000, replayed_lsn=5000, lag_seconds=0.0)
    assert lag_seconds(*nothing_written, AT) == 0


def test_lag_fields_are_parsed_from_the_agent_status() -> None:
    parsed = cluster_facts.agent({"starved_since": "2026-01-01T00:00:00Z", "lsn": "1/10", "replayed_lsn": "1/0"})
    assert (parsed.starved_since, parsed.lsn - parsed.replayed_lsn) == (AT, 16)
    assert cluster_facts.agent({}).starved_since is None
