"""A query that fills the volume with its temporary files, and whether the primary moves for it."""

from __future__ import annotations

from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock

import pytest

from matriarch.agent.clock import SECOND
from matriarch.agent.state import GateState, PostgresState, PrimaryState, StatusReport, VolumeState
from matriarch.agent.volume import disk_space as module
from matriarch.agent.volume.disk_space import DiskSpaceMonitor
from matriarch.decide.ha.lease import LeaseState
from matriarch.decide.ha.member import Member
from matriarch.decide.instance.disk_space import GB, Space
from tests.unit.support.agent_fakes import FakeInstance, FakeServer

A = Member("orders-1", "a")
B = Member("orders-2", "b")
LEASE = LeaseState(epoch=5, holder=A, bootstrap="orders-1", mode="quorum", voters=(B,), k=1, opened=True)


class Primary:
    """Of a volume of 100 GB, and a replica that has room. `free` in GB."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch, pgdata: Path) -> None:
        self.now = 1000 * SECOND
        self.free = 1
        self.moves = AsyncMock()
        monkeypatch.setattr(module, "boottime", lambda: self.now)
        monkeypatch.setattr(module.demotion, "check_switchover_target", AsyncMock(return_value=B))
        monkeypatch.setattr(module.demotion, "switchover", self.moves)
        self.query = pgdata / "base" / "pgsql_tmp" / "pgsql_tmp41.0.fileset" / "0.0"
        self.query.parent.mkdir(parents=True)
        disk = {"total_bytes": 100 * GB, "free_bytes": 90 * GB}
        server = FakeServer(postmaster=lambda: 1, paths=SimpleNamespace(pgdata=pgdata))
        instance: Any = FakeInstance(
            volume=VolumeState(space=Space()),
            config=None,
            is_holder=True,
            server_role="primary",
            lease=LEASE,
            gate=GateState(state="open"),
            busy="",
            primary=PrimaryState(switchover={}),
            postgres=PostgresState(crashes=[]),
            report=StatusReport(warnings={}),
            wake_loop=lambda: None,
            env=SimpleNamespace(instance="orders-1"),
            server=server,
            peers=SimpleNamespace(get=AsyncMock(return_value={"disk": disk})),
        )
        reserve: Any = SimpleNamespace(
            measure=lambda: (100 * GB, self.free * GB, 0), make=lambda _: None, allocate_agent_reserve=lambda: None
        )
        self.volume = DiskSpaceMonitor(instance, reserve, AsyncMock())

    def sorts(self, size: int) -> None:
        with self.query.open("wb") as file:
            file.truncate(size * GB)

    async def moved(self) -> bool:
        await self.volume.poll()
        return self.moves.await_count > 0


@pytest.fixture
def primary(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Primary:
    return Primary(monkeypatch, tmp_path)


async def test_a_full_volume_moves_it_at_once(primary: Primary) -> None:
    primary.sorts(1)  # without these it would be nearly as full
    assert await primary.moved()


async def test_files_that_go_with_their_query_do_not(primary: Primary) -> None:
    primary.sorts(40)
    assert not await primary.moved()
    assert primary.volume._instance.volume.space.writes_stopped
    primary.query.unlink()  # it found no room and failed
    primary.free = 41
    assert not await primary.moved()
    assert not primary.volume._instance.volume.space.writes_stopped


async def test_a_query_that_keeps_them_does_after_a_while(primary: Primary) -> None:
    primary.sorts(40)
    assert not await primary.moved()
    primary.now += 29 * SECOND
    assert not await primary.moved()
    primary.now += 1 * SECOND
    assert await primary.moved()


async def test_files_that_go_in_this_moment_count_as_room(primary: Primary, monkeypatch: pytest.MonkeyPatch) -> None:
    """The volume is looked at first, and then the files are not there any more."""
    looks = iter([1, 41])
    monkeypatch.setattr(primary.volume._reserve, "measure", lambda: (100 * GB, next(looks) * GB, 0))
    assert not await primary.moved()
