"""What an instance takes from a look at PostgreSQL, and what it may do by a copy of the Lease."""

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
    made = Instance(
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
    made.leases.state = LEASE
    made.leases.fresh = True
    return made


@pytest.mark.parametrize(
    ("was", "in_recovery", "leads", "is_now"),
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
async def test_the_role_by_a_look(was: str, in_recovery: bool, leads: bool, is_now: str) -> None:
    status = SimpleNamespace(in_recovery=in_recovery, system_identifier="7")

    async def look(**_: object) -> Any:
        return status

    made = instance(FakeServer(status=look, is_primary=leads))
    made.server_role = was  # type: ignore[assignment]
    assert await made.poll_postgres() is status
    assert made.server_role == is_now


def test_nothing_is_thrown_away_by_a_lease_that_may_be_old() -> None:
    made = instance(FakeServer())
    assert made.data_discard_blocker(LEASE) == ""
    made.leases.fresh = False
    assert "has not been read" in made.data_discard_blocker(LEASE)
    made.leases.fresh = True
    made.heartbeat.view = FakeInstance(peers=(SimpleNamespace(epoch=4, promised=4),))  # type: ignore[misc,assignment]
    assert "reports epoch 4" in made.data_discard_blocker(LEASE)
    made.leases.state = newer = replace(LEASE, epoch=4)
    assert "has changed" in made.data_discard_blocker(LEASE), "it was read while something was decided by the copy"
    assert made.data_discard_blocker(newer) == ""


@pytest.mark.parametrize(
    ("wish", "votes", "copies", "feedback"),
    [
        ({}, False, True, True),
        ({"cascading": {"orders-1": ""}}, False, False, True),
        ({"delays": {"orders-1": 3600}}, False, False, False),
        pytest.param({"delays": {"orders-1": 3600}}, True, True, True, id="it may be elected until it votes no more"),
    ],
)
def test_a_replica_that_is_late_holds_up_no_vacuum(
    wish: dict[str, Any], votes: bool, copies: bool, feedback: bool
) -> None:
    made = instance(FakeServer())
    made.me, made.config = ME, ClusterConfig(1, ("orders-1",), 0, required=False, **wish)
    made.leases.state = replace(LEASE, voters=(ME,) if votes else ())
    assert (made.copies_slots, made.sends_feedback) == (copies, feedback)
