"""When the configuration locks clients out, the agent confirms it only after all sessions have ended."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest

from matriarch.agent import settings
from matriarch.agent.config import ClusterConfig
from matriarch.agent.settings import apply_config
from matriarch.agent.state import GateState, SettingsState, VolumeState
from matriarch.agent.volume.disk_space import Space
from matriarch.common.errors import Unavailable
from matriarch.postgres.config.preload import GateMode
from tests.unit.agent.sample_config import DOCUMENT
from tests.unit.support.agent_fakes import FakeInstance, FakeServer


class Server(FakeServer):
    """A server on which `disconnect_clients` fails `failures` times."""

    limits_raised = False

    def __init__(self, failures: int = 0) -> None:
        self.gate_mode: GateMode = "waits"
        self.calls: list[str] = []
        self.failures = failures

    async def set_gate(self, gate_mode: GateMode) -> None:
        self.gate_mode = gate_mode
        self.calls.append(gate_mode)

    async def configure(self, gate_mode: GateMode) -> None:
        await self.set_gate(gate_mode)

    async def disconnect_clients(self) -> None:
        self.calls.append("disconnect")
        if self.failures:
            self.failures -= 1
            raise Unavailable("a client's session did not end")


@pytest.fixture(autouse=True)
def _gate_settings_only(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(settings, "server_settings", lambda _instance, _names, *, gate: gate)


def instance(server: Server, closed_by: str = "") -> Any:
    return FakeInstance(
        config=ClusterConfig.parse({**DOCUMENT, **({"closed_by": closed_by} if closed_by else {})}),
        server=server,
        settings=SettingsState(applied=None, lock=asyncio.Lock(), summarizer_enabled=True),
        volume=VolumeState(space=Space(), archive=None),
        sends_feedback=True,
        gate=GateState(closed_by=""),
        server_role="primary",
    )


async def test_closure_is_reported_only_after_all_sessions_end() -> None:
    server = Server(failures=1)
    member = instance(server, "r1")
    with pytest.raises(Unavailable):
        await apply_config(member, "", gate="open")
    assert (server.gate_mode, member.gate.closed_by) == ("closed", "")
    await apply_config(member, "", gate="open")
    assert member.gate.closed_by == "r1"
    server.calls.clear()
    await apply_config(member, "", gate="open")
    assert server.calls == [], "nothing changed"


async def test_standby_continues_despite_lingering_reader() -> None:
    member = instance(Server(failures=1), "r1")
    member.server_role = "standby"
    await apply_config(member, "", gate="open")
    assert member.gate.closed_by == "r1"


async def test_gate_reopens_after_partly_failed_closure() -> None:
    server = Server(failures=1)
    member = instance(server)
    await apply_config(member, "", gate="open")
    member.config = instance(server, "r1").config
    with pytest.raises(Unavailable):
        await apply_config(member, "", gate="open")
    member.config = instance(server).config
    await apply_config(member, "", gate="open")
    assert (server.calls[-1], member.gate.closed_by) == ("open", ""), "the gate was left closed"


async def test_gate_that_holds_clients_is_left_unchanged() -> None:
    server = Server()
    member = instance(server, "r1")
    await apply_config(member, "", gate="waits")
    assert (server.calls, member.gate.closed_by) == (["waits"], "")
    await apply_config(member, "", gate="open")
    assert (server.calls, member.gate.closed_by) == (["waits", "closed", "disconnect"], "r1")


async def test_gate_opens_after_restore() -> None:
    server = Server()
    member = instance(server, "r1")
    await apply_config(member, "", gate="open")
    member.config = instance(server).config
    await apply_config(member, "", gate="open")
    assert (server.calls[-1], member.gate.closed_by) == ("open", "")
