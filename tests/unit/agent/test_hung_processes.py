"""Processes beside PostgreSQL that say nothing, and what one that was started again finds."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import pytest

from matriarch.agent.clock import SECOND
from matriarch.agent.heartbeat.main import Heartbeat
from matriarch.agent.main import forget_deadline
from matriarch.agent.supervisor.processes import ManagedProcess


def agent() -> ManagedProcess:
    made = ManagedProcess("agent", longest_pause=SECOND, silence=30 * SECOND)
    made.started(7, 0)
    made.sign_of_life(100 * SECOND)
    return made


def test_an_agent_has_less_time_once_postgresql_has_ended() -> None:
    """Its heartbeat goes on, so that nobody else begins."""
    hung = agent()
    hung.expected(111 * SECOND)
    assert not hung.hangs(110 * SECOND)
    assert hung.hangs(111 * SECOND)
    well = agent()
    well.expected(111 * SECOND)
    well.sign_of_life(105 * SECOND)
    assert not well.hangs(134 * SECOND)


def test_one_that_has_only_begun_keeps_the_time_for_it() -> None:
    made = ManagedProcess("agent", longest_pause=SECOND, silence=30 * SECOND)
    made.started(7, 100 * SECOND)
    made.expected(111 * SECOND)
    assert not made.hangs(129 * SECOND)


def test_an_agent_that_does_not_read_is_told_as_soon_as_it_does() -> None:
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
async def test_a_deadline_of_a_postgresql_that_ended_counts_no_more(
    *, armed: bool, ends: bool, calls: list[str]
) -> None:
    """Else it would end the recovery that follows. As long as anything of it is left, it counts."""
    supervisor: Any = Supervisor(armed=armed, ends=ends)
    await forget_deadline(supervisor)
    assert supervisor.calls == calls
