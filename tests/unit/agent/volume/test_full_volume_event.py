"""An Event is recorded whenever a full volume stops writes."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock

import pytest

from matriarch.agent.state import PostgresState, StatusReport, VolumeState
from matriarch.agent.volume.disk_space import DiskSpaceMonitor
from matriarch.decide.instance.disk_space import Space
from tests.unit.support.agent_fakes import FakeInstance, FakeServer

MB = 1 << 20


@pytest.mark.parametrize("free_mb", [20, 11], ids=["gradually", "ballast released in the same poll"])
async def test_event_is_recorded_once(free_mb: int) -> None:
    """On this volume, writes stop below 32 MB of free space. The sizes of `disk` are in MB."""
    disk = SimpleNamespace(free=150, ballast=32)

    def release() -> None:
        disk.free = disk.free + disk.ballast
        disk.ballast = 0

    reserve: Any = SimpleNamespace(
        measure=lambda: (236 * MB, disk.free * MB, disk.ballast * MB),
        release=release,
        preallocated_bytes=lambda: 0,
        allocate_agent_reserve=lambda: None,
    )
    instance: Any = FakeInstance(
        volume=VolumeState(space=Space()),
        config=None,
        is_holder=True,
        server_role="primary",
        lease=None,
        postgres=PostgresState(crashes=[]),
        report=StatusReport(warnings={}),
        wake_loop=lambda: None,
        env=SimpleNamespace(instance="orders-1"),
        server=FakeServer(postmaster=lambda: 1, children=lambda _: []),
    )
    notices = AsyncMock()
    volume = DiskSpaceMonitor(instance, reserve, notices)
    await volume.poll()

    disk.free = free_mb
    await volume.poll()
    await volume.poll()
    assert instance.volume.space.writes_stopped
    notices.warn.assert_awaited_once()
    reason, message = notices.warn.await_args.args
    assert reason == "VolumeFull"
    assert "writes are stopped" in message
