"""Whether a volume that is filled by temporary files or by preallocation causes a switchover."""

from __future__ import annotations

from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest

from matriarch.agent.clock import SECOND
from matriarch.agent.state import GateState, PostgresState, PrimaryState, StatusReport, VolumeState
from matriarch.agent.volume import disk_space as module
from matriarch.agent.volume.disk_space import DiskSpaceMonitor
from matriarch.common.errors import Unavailable
from matriarch.decide.ha.lease import LeaseState
from matriarch.decide.ha.member import Member
from matriarch.decide.instance.disk_space import GB, Space
from tests.unit.support.agent_fakes import FakeInstance, FakeServer

A = Member("orders-1", "a")
B = Member("orders-2", "b")
LEASE = LeaseState(epoch=5, holder=A, bootstrap="orders-1", mode="quorum", voters=(B,), k=1, opened=True)


class Primary:
    """A primary with `free` GB left on a 100 GB volume. Its replica has plenty of space."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch, pgdata: Path) -> None:
        self.now = 1000 * SECOND
        self.free = 1
        self.preallocated = 0
        self.switchover = AsyncMock()
        monkeypatch.setattr(module, "boottime", lambda: self.now)
        monkeypatch.setattr(module.demotion, "check_switchover_target", AsyncMock(return_value=B))
        monkeypatch.setattr(module.demotion, "switchover", self.switchover)
        self.query = pgdata / "base" / "pgsql_tmp" / "pgsql_tmp41.0.fileset" / "0.0"
        self.query.parent.mkdir(parents=True)
        disk = {"total_bytes": 100 * GB, "free_bytes": 90 * GB}
        self.checkpoint = AsyncMock()
        server = FakeServer(postmaster=lambda: 1, paths=SimpleNamespace(pgdata=pgdata), checkpoint=self.checkpoint)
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
            measure=lambda: (100 * GB, self.free * GB, 0),
            make=lambda _: None,
            preallocated_bytes=lambda: 0,
            allocate_agent_reserve=lambda: None,
            reclaim_preallocation=self._reclaim_preallocation,
        )
        self.volume = DiskSpaceMonitor(instance, reserve, AsyncMock())

    def _reclaim_preallocation(self) -> None:
        if self.checkpoint.await_count:  # XFS skips files that are not synced
            self.free += self.preallocated
            self.preallocated = 0

    def write_temporary_files(self, size: int) -> None:
        with self.query.open("wb") as file:
            file.truncate(size * GB)

    async def switched_over(self) -> bool:
        await self.volume.poll()
        return self.switchover.await_count > 0


@pytest.fixture
def primary(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Primary:
    return Primary(monkeypatch, tmp_path)


async def test_full_volume_causes_immediate_switchover(primary: Primary) -> None:
    primary.write_temporary_files(1)  # without these it would be nearly as full
    assert await primary.switched_over()


async def test_preallocated_space_causes_no_switchover(primary: Primary) -> None:
    primary.preallocated = 8
    assert not await primary.switched_over()
    assert not await primary.switched_over()
    assert not primary.volume._instance.volume.space.writes_stopped


async def test_space_that_xfs_has_set_aside_never_stops_writes(primary: Primary) -> None:
    primary.volume._reserve.preallocated_bytes = lambda: 30 * GB
    assert not await primary.switched_over()
    assert not primary.volume._instance.volume.space.writes_stopped
    assert primary.checkpoint.await_count == 0


async def test_volume_that_is_too_slow_to_free_space_does_not_prevent_the_switchover(primary: Primary) -> None:
    primary.volume._reserve.reclaim_preallocation = Mock(side_effect=Unavailable("the volume did not respond"))
    assert await primary.switched_over()


async def test_short_lived_temporary_files_cause_no_switchover(primary: Primary) -> None:
    primary.write_temporary_files(40)
    assert not await primary.switched_over()
    assert primary.volume._instance.volume.space.writes_stopped
    primary.query.unlink()  # the query ran out of space and failed
    primary.free = 41
    assert not await primary.switched_over()
    assert not primary.volume._instance.volume.space.writes_stopped


async def test_lasting_temporary_files_cause_delayed_switchover(primary: Primary) -> None:
    primary.write_temporary_files(40)
    assert not await primary.switched_over()
    primary.now += 29 * SECOND
    assert not await primary.switched_over()
    primary.now += 1 * SECOND
    assert await primary.switched_over()


async def test_files_deleted_during_poll_count_as_free_space(primary: Primary, monkeypatch: pytest.MonkeyPatch) -> None:
    """The files disappear after the volume is measured and before they are counted."""
    measurements = iter([1, 1, 41])
    monkeypatch.setattr(primary.volume._reserve, "measure", lambda: (100 * GB, next(measurements) * GB, 0))
    assert not await primary.switched_over()
