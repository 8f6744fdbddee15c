"""Test that an archiving primary nearly fills its WAL segment before a switchover, to shorten the shutdown."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import pytest

from matriarch.agent.primary import last_segment
from matriarch.agent.state import VolumeState
from matriarch.decide.ha.lease import LeaseState
from matriarch.decide.ha.switchover_segment import RESERVED_BYTES
from matriarch.postgres.lsn import SEGMENT_SIZE
from tests.postgres.pgbox import Box, Member
from tests.unit.support.agent_fakes import FakeInstance

pytestmark = pytest.mark.timeout(240)


async def test_segment_is_filled_and_flushed_by_switchover_target(box: Box) -> None:
    one = await box.primary()
    two = await box.standby(2, one)
    before = await one.server.quorum.write_record()
    await _prepare(one, two)
    at = await one.server.quorum.write_record()
    assert at - before < SEGMENT_SIZE + RESERVED_BYTES
    assert 0 < -at % SEGMENT_SIZE <= RESERVED_BYTES
    (sender,) = await one.server.queries.replication()
    assert sender.flush_lsn > at - RESERVED_BYTES
    await _prepare(one, two)  # clients would soon reach the next segment, so that one is filled
    assert SEGMENT_SIZE - RESERVED_BYTES <= await one.server.quorum.write_record() - at <= SEGMENT_SIZE + RESERVED_BYTES


async def test_segment_is_not_filled_if_logical_slots_exist(box: Box) -> None:
    one = await box.primary()
    two = await box.standby(2, one)
    await one.sql("SELECT pg_create_logical_replication_slot('theirs', 'pgoutput')")
    before = await one.server.quorum.write_record()
    await _prepare(one, two)
    assert await one.server.quorum.write_record() - before < 1 << 16


async def _prepare(one: Member, target: Member) -> None:
    instance: Any = FakeInstance(
        server=one.server,
        poll_postgres=one.server.queries.status,
        server_role="primary",
        volume=VolumeState(space=SimpleNamespace(state="ok")),
        config=SimpleNamespace(archive="a store"),
    )
    target_name: Any = target.name
    await last_segment.prepare(instance, LeaseState(epoch=1, holder=None, bootstrap=""), target_name)
