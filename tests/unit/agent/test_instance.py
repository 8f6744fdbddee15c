"""How an instance derives its role from polling PostgreSQL, and what a cached Lease allows it to do."""

from __future__ import annotations

from dataclasses import replace
from types import SimpleNamespace
from typing import Any

import pytest

from matriarch.agent.config import ClusterConfig
from matriarch.agent.election.leases import Leases
from matriarch.agent.instance import Instance
from matriarch.decide.ha.lease import LeaseState
from matriarch.decide.ha.member import Member
from tests.unit.support.agent_fakes import FakeInstance, FakeServer

ME = Member("orders-1", "a" * 12)
LEASE = LeaseState(3, ME, "orders-1", mode="alone", system_identifier="7")


def instance(server: Any) -> Instance:
    member = Instance(
        SimpleNamespace(instance="orders-1", cluster="orders", namespace="prod"),  # type: ignore[arg-type]
        SimpleNamespace(),  # type: ignore[arg-type]
        SimpleNamespace(),  # type: ignore[arg-type]
        Leases(SimpleNamespace(), "orders", "prod", {}, keep=lambda _: None),  # type: ignore[arg-type]
        SimpleNamespace(),  # type: ignore[arg-type]
        SimpleNamespace(view=SimpleNamespace(peers=())),  # type: ignore[arg-type]
        server,
        SimpleNamespace(),  # type: ignore[arg-type]
        SimpleNamespace(),  # type: ignore[arg-type]
    )
    member.leases.state = LEASE
    member.leases.fresh = True
    return member


@pytest.mark.parametrize(
    ("before", "in_recovery", "is_primary", "after"),
    [
        ("starting", True, False, "standby"),
        ("starting", False, True, "primary"),
        ("standby", True, False, "standby"),
        ("primary", False, True, "primary"),
        pytest.param("primary", True, True, "primary", id="asked before the promotion, answered after it"),
        pytest.param("standby", True, True, "standby", id="the same, before the loop took note"),
        ("stopped", True, False, "stopped"),
    ],
)
async def test_poll_updates_server_role(before: str, in_recovery: bool, is_primary: bool, after: str) -> None:
    status = SimpleNamespace(in_recovery=in_recovery, system_identifier="7")

    async def poll(**_: object) -> Any:
        return status

    member = instance(FakeServer(status=poll, is_primary=is_primary))
    member.server_role = before  # type: ignore[assignment]
    assert await member.poll_postgres() is status
    assert member.server_role == after


def test_possibly_stale_lease_blocks_discarding_data() -> None:
    member = instance(FakeServer())
    assert member.data_discard_blocker(LEASE) == ""
    member.leases.fresh = False
    assert "has not been read" in member.data_discard_blocker(LEASE)
    member.leases.fresh = True
    member.heartbeat.view = FakeInstance(peers=(SimpleNamespace(epoch=4, promised=4),))  # type: ignore[misc,assignment]
    assert "reports epoch 4" in member.data_discard_blocker(LEASE)
    member.leases.state = newer = replace(LEASE, epoch=4)
    assert "has changed" in member.data_discard_blocker(LEASE), "the Lease changed during the decision"
    assert member.data_discard_blocker(newer) == ""


@pytest.mark.parametrize(
    ("overrides", "votes", "copies", "feedback"),
    [
        ({}, False, True, True),
        ({"cascading": {"orders-1": ""}}, False, False, True),
        ({"delays": {"orders-1": 3600}}, False, False, False),
        pytest.param({"delays": {"orders-1": 3600}}, True, True, True, id="electable while still a voter"),
    ],
)
def test_delayed_replica_does_not_hold_back_vacuum(
    overrides: dict[str, Any], votes: bool, copies: bool, feedback: bool
) -> None:
    member = instance(FakeServer())
    member.me, member.config = ME, ClusterConfig(1, ("orders-1",), 0, required=False, **overrides)
    member.leases.state = replace(LEASE, voters=(ME,) if votes else ())
    assert (member.copies_slots, member.sends_feedback) == (copies, feedback)
