"""Clients are sent ahead of a switchover only to an heir that keeps them, and never for long."""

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


class _Side:
    """What of an instance is used here; `says` is the heir's answer."""

    def __init__(self, says: dict[str, Any] | Exception, *, waits: bool = True, role: str = "standby") -> None:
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
        self._source_status = says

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
    ("says", "sent"),
    [
        ({"waits": True}, True),
        ({"waits": False}, False),
        (Refused("an older agent", reason="NotFound"), False),
        (Unavailable("no answer"), False),
    ],
)
async def test_the_service_moves_only_to_who_keeps_clients(says: Any, sent: bool) -> None:
    holder = _Side(says, role="primary")
    await switchover_routing.route_to_target(holder, B)  # type: ignore[arg-type]
    assert [s["rw"][0]["addresses"] for s in holder.written] == ([["192.0.2.2"]] if sent else [])


async def test_an_heir_closes_its_door_first_and_opens_it_by_itself(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    heir = _Side({})
    applied: list[str] = []

    async def apply(instance: Any, names: str, *, gate: str) -> None:
        applied.append(gate)

    monkeypatch.setattr(switchover_routing, "apply_config", apply)
    assert await switchover_routing.expect_clients(heir, 5) == {"waits": True}  # type: ignore[arg-type]
    assert applied == ["waits"]
    assert switchover_routing.standby_gate_state(heir) == "waits"  # type: ignore[arg-type]
    monkeypatch.setattr(switchover_routing, "boottime", lambda: boottime() + switchover_routing.EXPECTED)
    assert switchover_routing.standby_gate_state(heir) == "refuses"  # type: ignore[arg-type]  # who waits came for the primary
    monkeypatch.setattr(
        switchover_routing, "boottime", lambda: boottime() + switchover_routing.EXPECTED + CLOSE_AFTER_MOVE
    )
    assert switchover_routing.standby_gate_state(heir) == "open"  # type: ignore[arg-type]


async def test_where_clients_do_not_wait_the_door_stays_open() -> None:
    heir = _Side({}, waits=False)
    assert await switchover_routing.expect_clients(heir, 5) == {"waits": False}  # type: ignore[arg-type]
    assert switchover_routing.standby_gate_state(heir) == "open"  # type: ignore[arg-type]


@pytest.mark.parametrize(("epoch", "role"), [(4, "standby"), (6, "standby"), (5, "primary"), (5, "stopped")])
async def test_who_is_no_standby_of_that_epoch_refuses(epoch: int, role: str) -> None:
    with pytest.raises(Refused):
        await switchover_routing.expect_clients(_Side({}, role=role), epoch)  # type: ignore[arg-type]
