"""Disruption budgets count ready Pods, so a replica that should vote is ready only once it does."""

from __future__ import annotations

from dataclasses import replace
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest

from matriarch.agent.api import Api
from matriarch.agent.config import ClusterConfig
from matriarch.agent.state import GateState, PostgresState, StandbyState, StatusReport
from matriarch.agent.status import is_counted, is_ready
from matriarch.controller.cluster import facts
from matriarch.decide.cluster import rollout
from matriarch.decide.cluster.facts import Agent, ClusterSnapshot, DesiredCluster, Instance
from matriarch.decide.ha.lease import LeaseState
from tests.unit.support.agent_fakes import FakeInstance
from tests.unit.support.herd import ASYNC, QUORUM, B, C

ALONE = replace(QUORUM, mode="alone", voters=(), k=0)
TWO = ClusterConfig(1, ("orders-1", "orders-2"), 1, required=False)
THREE = ClusterConfig(1, ("orders-1", "orders-2", "orders-3"), 1, required=True)
NOW = datetime(2026, 1, 1, tzinfo=UTC)


@pytest.mark.parametrize(
    ("lease", "config", "counted"),
    [
        pytest.param(ALONE, TWO, False, id="catching up while the primary is alone"),
        pytest.param(replace(QUORUM, voters=(B,)), TWO, True, id="it votes"),
        pytest.param(replace(QUORUM, voters=(C,)), THREE, False, id="it catches up, and another votes"),
        pytest.param(ALONE, replace(TWO, instances=("orders-1",), number=0), True, id="spec has one instance"),
        pytest.param(replace(ASYNC, voters=(C,)), THREE, True, id="async: no commit waits for it"),
        pytest.param(ALONE, replace(THREE, number=0, asynchronous=True), True, id="async before the first candidate"),
        pytest.param(replace(ALONE, mode="follow"), THREE, True, id="a replica cluster has no voters"),
        pytest.param(replace(ALONE, holder=B), TWO, True, id="the primary itself"),
        pytest.param(replace(QUORUM, voters=(C,)), replace(THREE, delays={"orders-2": 60}), True, id="delayed"),
        pytest.param(replace(QUORUM, voters=(C,)), replace(THREE, cascading={"orders-2": ""}), True, id="cascading"),
        pytest.param(None, None, True, id="nothing is known yet"),
    ],
)
def test_a_replica_counts_when_it_votes(lease: LeaseState | None, config: ClusterConfig | None, counted: bool) -> None:
    never_leads = config is not None and "orders-2" in config.nonvoting
    holder = lease is not None and lease.holder == B
    instance: Any = FakeInstance(lease=lease, config=config, me=B, is_holder=holder, is_nonvoting=never_leads)
    assert is_counted(instance) == counted


def test_catching_up_fails_probe_but_keeps_ready_status() -> None:
    api = object.__new__(Api)
    api._instance = instance = FakeInstance(  # type: ignore[assignment]
        lease=ALONE,
        config=TWO,
        me=B,
        is_holder=False,
        is_nonvoting=False,
        terminating=False,
        busy="",
        postgres=PostgresState(status=object()),
        server_role="standby",
        standby=StandbyState(following=(C, "192.0.2.1"), stalled_since=None, frozen_since=0),
        delay=0,
        is_upstream=False,
        report=StatusReport(reason=""),
        gate=GateState(reason=""),
    )
    assert api._ready() == (False, "the replica is catching up and is not a voter yet")
    assert is_ready(instance), "it still serves reads"  # type: ignore[arg-type]
    instance.lease = replace(QUORUM, voters=(B,))  # type: ignore[misc]
    assert api._ready()[0]


def pod(ready: str, probe: bool) -> dict[str, Any]:
    changed = (NOW - timedelta(hours=1)).isoformat()
    return {
        "metadata": {"uid": "u", "name": "orders-2"},
        "spec": {"nodeName": "n"},
        "status": {
            "conditions": [{"type": "Ready", "status": ready, "lastTransitionTime": changed}],
            "containerStatuses": [{"name": "postgres", "ready": probe, "state": {"running": {}}}],
        },
    }


def test_operator_uses_readiness_reported_by_agent() -> None:
    """A replica that takes long to catch up still serves reads, and is neither replaced nor reported missing."""
    agent = Agent(role="replica", state="running", ready=True)
    assert facts.pod(pod("True", probe=True)).ready
    assert facts.pod(pod("False", probe=False), agent).ready
    assert not facts.pod(pod("False", probe=False)).ready
    assert not facts.pod(pod("False", probe=False), replace(agent, ready=False)).ready
    assert not facts.pod(pod("False", probe=True), agent).ready, "its node is lost"
    assert facts.pod(pod("False", probe=False), agent).ready_changed is None, "the hour was spent cloning"
    found = Instance("orders-2", "new", facts.pod(pod("False", probe=False), agent), None, agent)
    assert (
        rollout.replace_broken_pods(ClusterSnapshot(DesiredCluster("orders", ("orders-1", "orders-2")), (found,)), NOW)
        == []
    )
