"""After each kind of primary failure, writes resume automatically and no acknowledged write is lost."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

from bench.availability.faults import API_OUTAGE, FAULTS
from bench.availability.runs import Bench
from bench.stability.cases import CASES
from bench.stability.trial import run_trial
from dev.clients.product import Cluster
from dev.clusters.cluster import Nodes
from tests.e2e.operations import endpoint_addresses

pytestmark = pytest.mark.usefixtures("protocol_check")


@pytest.fixture
def bench(orders: Cluster, nodes: Nodes, artifacts: Path) -> Bench:
    orders.wait_ready(timeout=300)
    return Bench(orders, nodes, artifacts / "load")


@pytest.mark.parametrize(
    "fault",
    [pytest.param("postmaster-kill", marks=pytest.mark.core), "pod-delete-now", "pod-delete", "pid1-kill", "node-cut"],
)
def test_nothing_acknowledged_is_lost_and_the_cluster_heals(bench: Bench, fault: str) -> None:
    metrics = bench.run(FAULTS[fault])
    assert metrics.lost == ()
    assert not metrics.gap.open_end, "writes never came back"
    assert bench.healed


@pytest.mark.core
def test_write_service_follows_the_new_primary(bench: Bench, orders: Cluster) -> None:
    before = orders.primary
    assert bench.run(FAULTS["pod-delete-now"]).lost == ()
    assert orders.primary != before
    address = orders.database().value("SELECT host(inet_server_addr())")
    assert address == orders.pod(orders.primary)["status"]["podIP"]
    assert endpoint_addresses(orders, "rw") == [address]


@pytest.mark.core
def test_a_short_volume_stall_keeps_the_primary_and_its_sessions(
    orders: Cluster, nodes: Nodes, artifacts: Path
) -> None:
    orders.wait_ready(timeout=300)
    result = run_trial(CASES["primary-stall"], orders, nodes, artifacts / "stall", seconds=6)
    assert result.held, result.describe()
    assert result.longest_commit > 5


def test_writes_continue_during_an_api_server_outage(bench: Bench, orders: Cluster) -> None:
    before = orders.primary
    metrics = bench.run(FAULTS["api-down"])
    assert metrics.lost == ()
    assert orders.primary == before
    assert not metrics.gap.open_end


def test_crashed_primary_restarts_during_an_api_server_outage(bench: Bench, orders: Cluster) -> None:
    before = orders.primary
    metrics = bench.run(replace(FAULTS["api-down-crash"], hold=API_OUTAGE / 2))
    assert metrics.lost == ()
    assert orders.primary == before
    assert not metrics.gap.open_end
    assert metrics.gap.seconds < API_OUTAGE / 3
