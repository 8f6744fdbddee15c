"""A standby has its ballast's space in time for a bulk load, and keeps it until the load is over."""

from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from matriarch.agent.clock import SECOND
from matriarch.agent.volume import disk_space as module
from matriarch.decide.instance.disk_space import MB
from tests.unit.support.agent_fakes import FakeInstance, FakeServer

TOTAL_MB = 960
BALLAST_MB = 48


class Standby:
    """A standby whose volume is full below 32 MB of free space, and low below 64 MB. All sizes are in MB."""

    def __init__(self):
        self.now = 1000 * SECOND
        self.free = 300
        self.ballast = BALLAST_MB
        self.primary_free = 150
        instance = FakeInstance(
            config=None,
            is_holder=False,
            server_role="standby",
            lease=SimpleNamespace(holder=SimpleNamespace(instance="orders-1")),
            peers=SimpleNamespace(get=self._primary_status),
            wake_loop=lambda: None,
            env=SimpleNamespace(instance="orders-2"),
            server=FakeServer(postmaster=lambda: 1, children=lambda _: []),
        )
        reserve = SimpleNamespace(
            measure=lambda: (TOTAL_MB * MB, self.free * MB, self.ballast * MB),
            release=lambda: self._resize_ballast(0),
            make=lambda size: self._resize_ballast(size // MB),
            reclaim_preallocation=lambda: None,
            allocate_agent_reserve=lambda: None,
        )
        self._monitor = module.DiskSpaceMonitor(instance, reserve, AsyncMock())
        self._monitor._force_restartpoint = AsyncMock()

    async def _primary_status(self, *_, **__):
        return {"disk": {"total_bytes": TOTAL_MB * MB, "free_bytes": self.primary_free * MB}}

    def _resize_ballast(self, size):
        self.free += self.ballast - size
        self.ballast = size

    async def poll(self, *free_sizes):
        for self.free in free_sizes:
            self.now += SECOND // 5
            await self._monitor.poll()


@pytest.fixture
def standby(monkeypatch):
    standby = Standby()
    monkeypatch.setattr(module, "boottime", lambda: standby.now)
    return standby


async def test_fast_load_gets_the_ballast_before_the_volume_is_full(standby):
    await standby.poll(130, 100, 70)
    assert standby.ballast == BALLAST_MB
    await standby.poll(40)
    assert standby.ballast == 0


async def test_slow_growth_gets_the_ballast_only_when_the_volume_is_full(standby):
    await standby.poll(*range(70, 32, -1))
    assert standby.ballast == BALLAST_MB
    await standby.poll(31)
    assert standby.ballast == 0


async def test_primary_is_asked_again_at_once_while_the_volume_fills(standby):
    standby.primary_free = 260
    await standby.poll(70, 30)
    assert standby.ballast == BALLAST_MB
    standby.primary_free = 230
    await standby.poll(20)
    assert standby.ballast == 0


async def test_ballast_does_not_take_the_space_that_a_restartpoint_frees_during_the_load(standby):
    await standby.poll(70, 30, 138)
    assert standby.ballast == 0
    standby.now += 60 * SECOND
    await standby.poll(138)
    assert standby.ballast == BALLAST_MB


async def test_ballast_returns_at_once_when_there_is_plenty_of_space(standby):
    await standby.poll(70, 30, 600)
    assert standby.ballast == BALLAST_MB
