"""Asynchronous replication: possible data loss is reported, avoidable loss is avoided, and the mode can change live."""

from __future__ import annotations

import uuid
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from bench.availability.faults import FAULTS, Nodes
from bench.availability.runs import Bench
from bench.common.load import Load
from dev.clients.kubectl import Kubectl, wait
from dev.clients.product import Cluster
from tests.e2e.inside import condition_of, wait_condition

pytestmark = pytest.mark.timeout(900)

ASYNC: dict[str, Any] = {"sync": {"mode": "async"}}


@pytest.fixture(scope="module")
def events(kubectl: Kubectl, operator: object) -> Iterator[Cluster]:
    """A three-instance asynchronous cluster, with each instance on its own node."""
    namespace = f"async-{uuid.uuid4().hex[:6]}"
    kubectl.apply({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace}})
    cluster = Cluster(kubectl, namespace, "events")
    cluster.apply(replication=ASYNC)
    cluster.wait_ready(timeout=240)
    yield cluster
    kubectl.run("delete", "databasecluster", "--all", "-n", namespace, timeout=120)
    kubectl.run("delete", "namespace", namespace, "--wait=false", timeout=60)


def _wait_for_mode(cluster: Cluster, mode: str, timeout: float = 60) -> None:
    def has_mode() -> bool | None:
        return cluster.status().get("leadership", {}).get("mode") == mode or None

    wait(f"{cluster.name} in mode {mode}", has_mode, timeout=timeout, show=cluster.describe)


@pytest.mark.core
def test_async_mode_is_reported_in_the_conditions(events: Cluster) -> None:
    events.wait_ready(timeout=240)
    _wait_for_mode(events, "async")
    assert wait_condition(events, "SyncDegraded", "Asynchronous", status="False")["message"]
    assert condition_of(events, "PossibleLoss") == {}
    lease = events.kubectl.require("lease", events.name, events.namespace)
    assert lease["spec"]["leaseDurationSeconds"] == 15


@pytest.mark.parametrize("fault", ["postmaster-kill", "pid1-kill", "pod-delete", "switchover"])
def test_restart_or_switchover_loses_no_write(events: Cluster, nodes: Nodes, artifacts: Path, fault: str) -> None:
    events.wait_ready(timeout=240)
    metrics = Bench(events, nodes, artifacts / "load").run(FAULTS[fault])
    assert metrics.lost == ()
    assert not metrics.gap.open_end
    assert condition_of(events, "PossibleLoss") == {}


@pytest.mark.core
def test_unreachable_primary_is_replaced_and_possible_loss_is_reported(
    events: Cluster, nodes: Nodes, artifacts: Path
) -> None:
    events.wait_ready(timeout=240)
    before = events.primary
    metrics = Bench(events, nodes, artifacts / "load").run(FAULTS["node-cut"])
    assert not metrics.gap.open_end
    assert metrics.gap.seconds > 10, "the old primary may still have been accepting writes"
    # The status lags if the operator ran on the same node.
    wait("another primary", lambda: events.status().get("primary") not in (None, before) or None, timeout=90)
    loss = wait_condition(events, "PossibleLoss", "AsyncFailover", status="True")
    assert before in loss["message"]
    epoch = loss["message"].split("loss-seen=")[1].split()[0]
    annotation = f"matriarch.dev/loss-seen={epoch}"
    events.kubectl.run("annotate", "dbc", events.name, "-n", events.namespace, annotation, "--overwrite")
    wait("PossibleLoss to clear", lambda: condition_of(events, "PossibleLoss") == {} or None, timeout=30)


def test_without_the_api_server_the_primary_stops_and_comes_back(
    events: Cluster, nodes: Nodes, artifacts: Path
) -> None:
    events.wait_ready(timeout=240)
    metrics = Bench(events, nodes, artifacts / "load").run(FAULTS["api-down"])
    assert not metrics.gap.open_end
    assert metrics.lost == ()


def test_the_mode_changes_under_load_in_both_directions(events: Cluster, artifacts: Path) -> None:
    events.wait_ready(timeout=240)
    with Load(events.database(), artifacts / "load-mode.log") as load:
        began = load.flowing(more=400)
        events.patch({"replication": {"sync": {"mode": "quorum"}}})
        _wait_for_mode(events, "quorum")
        assert wait_condition(events, "SyncDegraded", "Synchronous", status="False")
        load.flowing(more=400)
        events.patch({"replication": ASYNC})
        _wait_for_mode(events, "async")
        load.flowing(more=400)
        load.stop()
        assert load.figures(began).lost == ()
    events.wait_ready(timeout=120)
