"""A primary that dies in the middle of a record, at the end of a segment: whose word opens the heir's door."""

from __future__ import annotations

import os
import signal

import pytest

from matriarch.postgres.standby_names import render_names
from tests.postgres.agent.torn_record import _lsn, dies_in_the_middle_of_a_record
from tests.postgres.pgbox import Box, eventually, streaming

pytestmark = pytest.mark.timeout(240)


async def test_who_has_flushed_the_new_timeline_without_its_beginning_counts_for_nothing(box: Box) -> None:
    one = await box.primary()
    heir = await box.standby(2, one)
    other = await box.standby(3, one)
    await streaming(one, heir, other)
    end = await dies_in_the_middle_of_a_record(one, heir, other)
    for member in (heir, other):
        await member.server.following.cut_stream()
        await member.server.following.vote_position()
    await heir.server.slots.ensure_slots({other.slot: None})
    await heir.server.quorum.set_standby_names(render_names(1, [other.name]))
    await other.server.following.attach(other.upstream(heir))  # as after a vote: the winner is not promoted yet
    promotion = await heir.server.promotion.promote(5)
    assert promotion.switch_lsn < end
    record = await heir.server.quorum.write_record()
    await eventually(lambda: "ahead of the upstream" in other.log.read_text(), "it asks from behind the fork")
    for pid in other.children("startup"):
        os.kill(pid, signal.SIGSTOP)  # it would find out, and PANIC, within milliseconds
    await heir.server.quorum.switch_segment()

    async def says_so() -> bool:
        return await heir.server.quorum.flushed_by(record, [other.name]) == [other.name]

    await eventually(says_so, "it says that it has flushed the record")
    assert await heir.server.quorum.flushed_by(record, [other.name], fork=promotion.switch_lsn) == []
    assert await _lsn(other, "pg_last_wal_replay_lsn") <= promotion.switch_lsn, "and it can't have"
    # PostgreSQL takes its word for a commit, so the agent must not name it.
    await heir.sql("CREATE TABLE t (i int)", synchronous_commit="on")
    assert (
        await heir.server.quorum.flushed_by(
            await heir.server.quorum.write_record(), [other.name], fork=promotion.switch_lsn
        )
        == []
    )
    position = await other.server.following._end_of_wal()
    assert position is not None
    assert position.lsn <= promotion.switch_lsn, "and in an election it says no more than it can replay"
