"""Detection of hung helper processes, and clean-up after an agent restart."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import pytest

from matriarch.agent.clock import SECOND
from matriarch.agent.heartbeat.main import Heartbeat
from matriarch.agent.main import forget_deadline
from matriarch.agent.supervisor.processes import ManagedProcess


def agent() -> ManagedProcess:
    process = ManagedProcess("agent", longest_pause=SECOND, silence=30 * SECOND)
    process.started(7, 0)
    process.record_keep_alive(100 * SECOND)
    return process


def test_an_agent_has_less_time_once_postgresql_has_ended() -> None:
    """The hung agent's heartbeat continues, which prevents an election."""
    hung = agent()
    hung.require_keep_alive_by(111 * SECOND)
    assert not hung.hangs(110 * SECOND)
    assert hung.hangs(111 * SECOND)
    healthy = agent()
    healthy.require_keep_alive_by(111 * SECOND)
    healthy.record_keep_alive(105 * SECOND)
    assert not healthy.hangs(134 * SECOND)


def test_new_agent_keeps_its_startup_allowance() -> None:
    process = ManagedProcess("agent", longest_pause=SECOND, silence=30 * SECOND)
    process.started(7, 100 * SECOND)
    process.require_keep_alive_by(111 * SECOND)
    assert not process.hangs(129 * SECOND)


def test_notification_stays_pending_while_agent_is_not_reading() -> None:
    heartbeat: Any = SimpleNamespace(_agent=SimpleNamespace(idle=False), _detector=SimpleNamespace(changed=False))
    Heartbeat._notify_agent(heartbeat, 5)
    assert heartbeat._detector.changed


class Supervisor:
    def __init__(self, *, armed: bool, ends: bool) -> None:
        self.armed = armed
        self._ends = ends
        self.calls: list[str] = []

    async def state(self) -> Any:
        return SimpleNamespace(armed=self.armed)

    async def kill_others(self) -> bool:
        self.calls.append("end")
        return self._ends

    async def disarm(self) -> None:
        self.calls.append("disarm")


@pytest.mark.parametrize(
    ("armed", "ends", "calls"),
    [(True, True, ["end", "disarm"]), (True, False, ["end"]), (False, True, [])],
)
async def test_deadline_is_disarmed_once_postgresql_has_exited(*, armed: bool, ends: bool, calls: list[str]) -> None:
    """The deadline would kill the recovery that follows. It stays armed while any old process remains."""
    supervisor: Any = Supervisor(armed=armed, ends=ends)
    await forget_deadline(supervisor)
    assert supervisor.calls == calls
