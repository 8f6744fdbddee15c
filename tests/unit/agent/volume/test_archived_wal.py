"""When an instance runs checkpoints to free archived WAL."""

from unittest.mock import AsyncMock

import pytest

from matriarch.agent.state import VolumeState
from matriarch.agent.volume.archived_wal import ArchivedWalCleanup
from matriarch.decide.instance.disk_space import Space
from tests.unit.support.agent_fakes import FakeInstance, FakeServer

FULL = Space(state="full", writes_stopped=True)
LOW = Space(state="low")


class Member:
    def __init__(self, role, space):
        self.now = 1000
        self.server = FakeServer(
            reload=AsyncMock(),
            checkpoint=AsyncMock(),
            remove_archived_wal=AsyncMock(),
            end_of_removable_wal=AsyncMock(return_value=1),
        )
        self.volume = VolumeState(space=space, archive={"stored": 0, "pending": 20})
        self._cleanup = ArchivedWalCleanup(FakeInstance(server=self.server, server_role=role, volume=self.volume))

    def archive(self, files):
        self.volume.archive["stored"] += files
        self.volume.archive["pending"] -= files
        self.server.end_of_removable_wal.return_value += files

    async def checkpoints_in(self, seconds):
        self.server.checkpoint.reset_mock()
        for _ in range(seconds):
            self.now += 1
            await self._cleanup.poll(self.now)
        return self.server.checkpoint.await_count


async def test_full_primary_reacts_at_once_after_a_long_outage():
    primary = Member("primary", FULL)
    assert await primary.checkpoints_in(3600) < 20
    primary.server.reload.reset_mock()
    primary.archive(5)
    assert await primary.checkpoints_in(1) == 1
    assert primary.server.reload.await_count == 1
    assert primary.server.remove_archived_wal.await_count == 0


@pytest.mark.parametrize("role", ["primary", "standby"])
async def test_rest_of_the_backlog_is_freed_after_writes_have_resumed(role):
    member = Member(role, FULL)
    await member.checkpoints_in(1)
    member.volume.space = Space()
    member.archive(10)
    assert await member.checkpoints_in(60) == 0
    member.server.remove_archived_wal.reset_mock()
    member.archive(10)
    assert await member.checkpoints_in(10) > 0
    assert member.server.remove_archived_wal.called == (role == "standby")
    assert await member.checkpoints_in(600) == 0


@pytest.mark.parametrize("role", ["primary", "standby"])
async def test_low_volume_causes_only_restartpoints(role):
    member = Member(role, LOW)
    assert await member.checkpoints_in(1) == (1 if role == "standby" else 0)
    assert not member.server.remove_archived_wal.called
