"""Clients are routed to a switchover target early only if it can hold their connections, and only briefly."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import pytest

from matriarch.agent.clock import boottime
from matriarch.agent.primary import switchover_routing
from matriarch.agent.state import GateState, SettingsState, StandbyState
from matriarch.common.errors import Refused, Unavailable
from matriarch.decide.ha.lease import LeaseState
from matriarch.decide.ha.member import Member
from matriarch.decide.instance.routing import CLOSE_AFTER_MOVE
from tests.unit.support.agent_fakes import FakeServer

A = Member("orders-1", "1" * 12)
B = Member("orders-2", "2" * 12)
LEASE = LeaseState(epoch=5, holder=A, bootstrap="orders-1", mode="quorum", voters=(B,), k=1, opened=True)


class _FakeMember:
    """A minimal instance. `reply` is the switchover target's response."""

    def __init__(self, reply: dict[str, Any] | Exception, *, waits: bool = True, role: str = "standby") -> None:
        self.lease = LEASE
        self.is_holder = role == "primary"
        self.server_role = role
        self.addresses = {B.instance: "192.0.2.2"}
        self.env = SimpleNamespace(instance=B.instance)
        self.gate = GateState()
        self.standby = StandbyState(has_followed=True)
        self.settings = SettingsState(applied=(1,))
        self.kube = SimpleNamespace(unavailable_at=0)
        self.server = FakeServer(gate_holds_clients=lambda: waits)
        self.written: list[dict[str, Any]] = []
        self.peers = self.routing = self
        self._source_status = reply

    async def post(self, instance: str, path: str, body: dict[str, Any], *, timeout: float) -> dict[str, Any]:
        assert (instance, path, body) == (B.instance, "/v1/expect", {"epoch": 5, "ends": False})
        if isinstance(self._source_status, Exception):
            raise self._source_status
        return self._source_status

    def last_routed_here(self, now: int) -> int:
        return 0

    async def write(self, epoch: int, slices: dict[str, Any]) -> None:
        assert epoch == 5
        self.written.append(slices)


@pytest.mark.parametrize(
    ("reply", "sent"),
    [
        ({"waits": True}, True),
        ({"waits": False}, False),
        (Refused("not a standby"), False),
        (Unavailable("no answer"), False),
    ],
)
async def test_service_moves_only_to_target_that_holds_clients(reply: Any, sent: bool) -> None:
    primary = _FakeMember(reply, role="primary")
    await switchover_routing.route_to_target(primary, B)  # type: ignore[arg-type]
    assert [s["rw"][0]["addresses"] for s in primary.written] == ([["192.0.2.2"]] if sent else [])


async def test_target_holds_clients_then_reopens_gate_after_timeout(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    target = _FakeMember({})
    applied: list[str] = []

    async def apply(instance: Any, names: str, *, gate: str) -> None:
        applied.append(gate)

    monkeypatch.setattr(switchover_routing, "apply_config", apply)
    assert await switchover_routing.expect_clients(target, 5) == {"waits": True}  # type: ignore[arg-type]
    assert applied == ["waits"]
    assert switchover_routing.standby_gate_state(target) == "waits"  # type: ignore[arg-type]
    monkeypatch.setattr(switchover_routing, "boottime", lambda: boottime() + switchover_routing.CLIENT_HOLD_TIMEOUT)
    assert switchover_routing.standby_gate_state(target) == "refuses"  # type: ignore[arg-type]  # held clients want the primary
    monkeypatch.setattr(
        switchover_routing, "boottime", lambda: boottime() + switchover_routing.CLIENT_HOLD_TIMEOUT + CLOSE_AFTER_MOVE
    )
    assert switchover_routing.standby_gate_state(target) == "open"  # type: ignore[arg-type]


async def test_gate_stays_open_if_it_cannot_hold_clients() -> None:
    target = _FakeMember({}, waits=False)
    assert await switchover_routing.expect_clients(target, 5) == {"waits": False}  # type: ignore[arg-type]
    assert switchover_routing.standby_gate_state(target) == "open"  # type: ignore[arg-type]


@pytest.mark.parametrize(("epoch", "role"), [(4, "standby"), (6, "standby"), (5, "primary"), (5, "stopped")])
async def test_only_standby_of_same_epoch_agrees_to_expect_clients(epoch: int, role: str) -> None:
    with pytest.raises(Refused):
        await switchover_routing.expect_clients(_FakeMember({}, role=role), epoch)  # type: ignore[arg-type]
