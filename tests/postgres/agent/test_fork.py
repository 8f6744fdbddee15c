"""Test which flush reports a new primary trusts after the old one died mid-record at the end of a segment."""

from __future__ import annotations

import os
import signal

import pytest

from matriarch.postgres.standby_names import render_names
from tests.postgres.agent.torn_record import _lsn, crash_mid_record
from tests.postgres.pgbox import Box, eventually, wait_streaming

pytestmark = pytest.mark.timeout(240)


async def test_flush_report_is_ignored_if_standby_lacks_start_of_new_timeline(box: Box) -> None:
    one = await box.primary()
    successor = await box.standby(2, one)
    other = await box.standby(3, one)
    await wait_streaming(one, successor, other)
    end = await crash_mid_record(one, successor, other)
    for member in (successor, other):
        await member.server.following.cut_stream()
        await member.server.following.vote_position()
    await successor.server.slots.ensure_slots({other.slot: None})
    await successor.server.quorum.set_standby_names(render_names(1, [other.name]))
    await other.server.following.attach(other.upstream(successor))  # as after a vote: the winner is not promoted yet
    promotion = await successor.server.promotion.promote(5)
    assert promotion.switch_lsn < end
    record = await successor.server.quorum.write_record()
    await eventually(
        lambda: "ahead of the upstream" in other.log.read_text(), "the standby requests WAL from past the fork"
    )
    for pid in other.children("startup"):
        os.kill(pid, signal.SIGSTOP)  # otherwise it would detect the gap and PANIC within milliseconds
    await successor.server.quorum.switch_segment()

    async def reports_flushed() -> bool:
        return await successor.server.quorum.flushed_by(record, [other.name]) == [other.name]

    await eventually(reports_flushed, "the standby reports the record as flushed")
    assert await successor.server.quorum.flushed_by(record, [other.name], fork=promotion.switch_lsn) == []
    assert await _lsn(other, "pg_last_wal_replay_lsn") <= promotion.switch_lsn, "replay cannot pass the fork"
    # PostgreSQL accepts this report for a commit, so the agent must not list the standby as synchronous.
    await successor.sql("CREATE TABLE t (i int)", synchronous_commit="on")
    assert (
        await successor.server.quorum.flushed_by(
            await successor.server.quorum.write_record(), [other.name], fork=promotion.switch_lsn
        )
        == []
    )
    position = await other.server.following._end_of_wal()
    assert position is not None
    assert position.lsn <= promotion.switch_lsn, "the vote position must not exceed the replayable WAL"
