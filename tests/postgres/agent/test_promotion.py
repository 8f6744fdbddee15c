"""Test the PostgreSQL side of elections: claimed timelines, abandoned branches and returning primaries."""

from __future__ import annotations

import asyncio
import os
import signal
from dataclasses import replace
from typing import Any, cast

import pytest

from matriarch.agent.postgres.facts import Promotion
from matriarch.agent.state import GateState, VolumeState
from matriarch.agent.volume.old_timeline_cleanup import OldTimelineCleanup
from matriarch.common.errors import Refused
from matriarch.decide.instance.disk_space import Space
from matriarch.postgres.lsn import SEGMENT_SIZE, parse_lsn, segment_start
from matriarch.postgres.standby_names import UNSATISFIABLE, render_names
from matriarch.postgres.timeline import Switch, WalPosition, follows, history_file
from tests.postgres.pgbox import Box, Member, eventually, wait_streaming
from tests.unit.support.agent_fakes import FakeInstance

pytestmark = pytest.mark.timeout(240)


@pytest.mark.core
async def test_promotion_uses_the_claimed_timeline(box: Box) -> None:
    one = await box.primary()
    two = await box.standby(2, one)
    three = await box.standby(3, one)
    await one.sql("CREATE TABLE t AS SELECT generate_series(1, 100) AS i")
    await two.server.slots.ensure_slots({three.slot: None, one.slot: None})
    one.kill()
    positions = {m: await _cut_stream_for_vote(m) for m in (two, three)}
    winner = max(positions, key=lambda m: (positions[m], m.number))
    other = two if winner is three else three
    await winner.server.quorum.set_standby_names(render_names(1, [other.name]))
    promotion = await winner.server.promotion.promote(5)
    assert (promotion.timeline, promotion.parent) == (5, 1)
    assert promotion.switch_lsn >= positions[winner].lsn
    assert promotion.line == (Switch(5, 1, promotion.switch_lsn),)
    repeated = await winner.server.promotion.promote(5)
    assert replace(repeated, lsn=promotion.lsn) == promotion, "only the WAL position may differ"
    await winner.server.slots.ensure_slots({other.slot: None})
    await other.server.following.attach(other.upstream(winner), line=promotion.line)
    lsn = await winner.server.quorum.write_record()
    assert await winner.server.quorum.confirm_flushed(lsn, [other.name], 1) == [other.name]
    await winner.sql("INSERT INTO t VALUES (101)", synchronous_commit="on")
    for member in (winner, other):
        status = await member.server.queries.status()
        assert status is not None
        assert status.timeline == 5
        assert await member.server.datadir.history() == list(promotion.line)
    assert (await other.server.following.vote_position()) >= WalPosition(5, lsn)
    assert other.identify() == 5


async def test_a_member_with_tombstones_starts_again(box: Box) -> None:
    """The winner keeps tombstones below its timeline, and replicas fetch them. A crash before promotion leaves none."""
    one = await box.primary()
    two = await box.standby(2, one)
    three = await box.standby(3, one)
    one.kill()
    for member in (two, three):
        await _cut_stream_for_vote(member)
    # Crash after writing the tombstones, but before the promotion.
    await two.server.promotion._reserve_timeline(4, 5.0)
    assert _history_timelines(two) == {2, 3}
    two.kill()
    await two.server.lifecycle.start_standby(None)
    assert _history_timelines(two) == set()
    promotion = await two.server.promotion.promote(4)
    await two.server.slots.ensure_slots({three.slot: None})
    await three.server.following.attach(three.upstream(two), line=promotion.line)
    await wait_streaming(two, three)
    await two.server.quorum.confirm_flushed(await two.server.quorum.write_record(), [three.name], 1)
    assert _history_timelines(two) == {2, 3, 4} == _history_timelines(three)
    two.kill()
    three.kill()
    await two.server.lifecycle.start_primary()
    await three.server.lifecycle.start_standby(three.upstream(two), line=promotion.line)
    await wait_streaming(two, three)
    assert (await three.server.following.vote_position()).timeline == 4


async def test_standby_restarts_after_interrupted_history_fetch(box: Box) -> None:
    """It has tombstones but not the real history. With a tombstone as its newest timeline, it never gets consistent."""
    one = await box.primary()
    two = await box.standby(2, one)
    assert await two.server.lifecycle.stop("fast")
    for number in (2, 3):
        (two.paths.pgdata / "pg_wal" / history_file(number)).write_text("# nothing\n")
    await two.server.lifecycle.start_standby(two.upstream(one))
    await wait_streaming(one, two)
    assert _history_timelines(two) == set()


async def test_timeline_of_abandoned_branch_is_skipped(box: Box) -> None:
    """B claims timeline 2, is promoted and dies. C has fetched only B's history file, and then claims timeline 3.

    C's history must be 1 → 3. PostgreSQL alone would write 1 → 2 → 3, with a switch that goes backwards (S8).
    """
    one = await box.primary()
    two = await box.standby(2, one)
    three = await box.standby(3, one)
    lsn = await one.server.quorum.write_record()
    await one.server.quorum.confirm_flushed(lsn, [two.name, three.name], 2)
    lagging_position = await _cut_stream_for_vote(three)
    await one.sql("CREATE TABLE more AS SELECT generate_series(1, 1000) AS i")  # two has it, three does not
    lsn = await one.server.quorum.write_record()
    await one.server.quorum.confirm_flushed(lsn, [two.name], 1)
    one.kill()
    await _cut_stream_for_vote(two)
    dead = await two.server.promotion.promote(2)
    assert dead.switch_lsn > lagging_position.lsn
    two.kill()
    text = (two.paths.pgdata / "pg_wal" / history_file(2)).read_text()
    (three.paths.pgdata / "pg_wal" / history_file(2)).write_text(text)
    await three.value("SELECT pg_reload_conf()")  # it looks for the newest timeline whenever it wakes
    await asyncio.sleep(0.5)
    position = await three.server.following.vote_position()
    assert position == lagging_position
    promotion = await three.server.promotion.promote(3)
    assert promotion.line == (Switch(3, 1, promotion.switch_lsn),)
    assert promotion.switch_lsn < dead.switch_lsn
    # The abandoned branch's primary has diverged, and can follow after a rewind.
    end = WalPosition(2, dead.lsn)
    assert not follows(end, 3, promotion.line)
    await three.server.slots.ensure_slots({two.slot: None})
    result = await two.server.cloning.rewind(two.upstream(three))
    assert result.done, result.reason
    await two.server.lifecycle.start_standby(two.upstream(three), line=promotion.line)
    await wait_streaming(three, two)
    assert await two.value("SELECT to_regclass('more')::text") is None


async def test_standby_leaves_abandoned_branch_for_another_timeline(box: Box) -> None:
    """C has the history of B's abandoned branch. When A becomes primary again, C must follow A."""
    one = await box.primary()
    two = await box.standby(2, one)
    three = await box.standby(3, one)
    await _cut_stream_for_vote(three)
    await one.sql("CREATE TABLE more (i int)")
    lsn = await one.server.quorum.write_record()
    await one.server.quorum.confirm_flushed(lsn, [two.name], 1)
    await _cut_stream_for_vote(two)
    dead = await two.server.promotion.promote(2)
    two.kill()
    text = (two.paths.pgdata / "pg_wal" / history_file(2)).read_text()
    (three.paths.pgdata / "pg_wal" / history_file(2)).write_text(text)
    await asyncio.sleep(0.5)
    assert await one.server.lifecycle.stop("fast")
    await one.server.lifecycle.start_standby(None)
    promotion = await one.server.promotion.promote(3)
    assert promotion.parent == 1
    assert promotion.switch_lsn >= dead.switch_lsn
    await three.server.following.attach(three.upstream(one), line=promotion.line)
    await wait_streaming(one, three)
    await one.server.quorum.confirm_flushed(await one.server.quorum.write_record(), [three.name], 1)
    assert (await three.server.following.vote_position()).timeline == 3


async def test_history_is_kept_if_its_wal_arrives_after_the_position_was_read(box: Box) -> None:
    """C streams from B while B is promoted, so it gets B's history file first and B's WAL a moment later."""
    one = await box.primary()
    two = await box.standby(2, one)
    three = await box.standby(3, one)
    await two.server.slots.ensure_slots({three.slot: None})
    await one.server.quorum.confirm_flushed(await one.server.quorum.write_record(), [two.name, three.name], 2)
    earlier_end = await _cut_stream_for_vote(three)
    one.kill()
    await _cut_stream_for_vote(two)
    await three.server.following.attach(three.upstream(two))
    await wait_streaming(two, three)
    await two.server.promotion.promote(2)
    lsn = await two.server.quorum.write_record()
    await two.server.quorum.confirm_flushed(lsn, [three.name], 1)
    postmaster = three.server.postmaster()

    await three.server.following.drop_abandoned_timelines(earlier_end, (), 10)

    assert _history_timelines(three) == {2}
    assert three.server.postmaster() == postmaster
    assert await three.server.following.vote_position() >= WalPosition(2, lsn)


async def test_attached_standby_votes_with_old_timeline_until_past_the_fork(box: Box) -> None:
    """It learns the new timeline at once. Voting with that would let it beat members that have more WAL (I4)."""
    one = await box.primary(parameters={"max_connections": "50"})
    two = await box.standby(2, one)
    three = await box.standby(3, one)
    before = await _cut_stream_for_vote(three)
    await one.sql("CREATE TABLE more AS SELECT generate_series(1, 1000) AS i")
    await one.server.quorum.confirm_flushed(await one.server.quorum.write_record(), [two.name], 1)
    one.kill()
    await _cut_stream_for_vote(two)
    promotion = await two.server.promotion.promote(2)
    await two.server.slots.ensure_slots({three.slot: None})
    assert before.lsn < promotion.switch_lsn
    await three.server.following.attach(three.upstream(two), line=promotion.line)
    await wait_streaming(two, three)
    await two.server.quorum.confirm_flushed(await two.server.quorum.write_record(), [three.name], 1)
    for _ in range(3):
        await _cut_stream_for_vote(three)
        assert (await three.server.following.vote_position()).timeline == 2
        three.kill()
        await three.server.lifecycle.start_standby(None)  # replays through the fork
    assert (await three.server.following.vote_position()).timeline == 2 == three.identify()


async def test_used_timeline_number_is_refused(box: Box) -> None:
    one = await box.primary()
    two = await box.standby(2, one)
    await _cut_stream_for_vote(two)
    with pytest.raises(Refused, match="claim a higher one"):
        await two.server.promotion.promote(1)
    status = await two.server.queries.status()
    assert status is not None
    assert status.in_recovery


@pytest.mark.core
async def test_an_old_primary_that_has_diverged_is_rewound(box: Box) -> None:
    one = await box.primary()
    two = await box.standby(2, one)
    await one.sql("CREATE TABLE t AS SELECT 1 AS i")
    await one.server.quorum.confirm_flushed(await one.server.quorum.write_record(), [two.name], 1)
    await _cut_stream_for_vote(two)
    await one.sql("INSERT INTO t SELECT generate_series(100, 5000)")  # not replicated
    one.kill()
    await two.server.quorum.set_standby_names("")
    promotion = await two.server.promotion.promote(2)
    await two.sql("INSERT INTO t VALUES (2)")
    await two.server.slots.ensure_slots({one.slot: None})
    # It may run as a standby and vote with its own WAL until that WAL is known to be dispensable.
    await one.server.lifecycle.start_standby(None)
    position = await one.server.following.vote_position()
    assert position.timeline == 1
    assert position.lsn > promotion.switch_lsn
    assert not follows(position, 2, promotion.line)
    with pytest.raises(Refused, match="stop them first"):
        await one.server.cloning.rewind(one.upstream(two))
    assert await one.server.lifecycle.stop("fast")
    result = await one.server.cloning.rewind(one.upstream(two))
    assert result.done, result.reason
    await one.server.lifecycle.configure(replace(one.settings, standby_names=UNSATISFIABLE))
    await one.server.lifecycle.start_standby(one.upstream(two), line=promotion.line)
    await wait_streaming(two, one)
    lsn = await two.server.quorum.write_record()
    await two.server.quorum.confirm_flushed(lsn, [one.name], 1)
    await eventually(lambda: _rows(one, [1, 2]), "only the rows of the new timeline")
    assert await one.value("SHOW synchronous_standby_names") == UNSATISFIABLE  # not what the source had
    assert (await one.server.following.vote_position()).timeline == 2


async def _kill_with_unreplicated_commit(one: Member, two: Member) -> None:
    """Kill the primary after a commit that its successor does not have."""
    await one.server.quorum.confirm_flushed(await one.server.quorum.write_record(), [two.name], 1)
    await _cut_stream_for_vote(two)
    await one.sql("CREATE TABLE lost AS SELECT generate_series(1, 1000) AS i")
    one.kill()


async def _rewind_and_follow(one: Member, two: Member, promotion: Promotion) -> None:
    result = await one.server.cloning.rewind(one.upstream(two))
    assert result.done, result.reason
    await one.server.lifecycle.start_standby(one.upstream(two), line=promotion.line)
    await wait_streaming(two, one)
    assert await one.value("SELECT to_regclass('lost')::text") is None


async def test_a_rewind_waits_for_the_first_checkpoint_of_its_source(box: Box) -> None:
    """Recovery would start at the source's last restartpoint, whose WAL that checkpoint removes."""
    one = await box.primary()
    two = await box.standby(2, one)
    await _kill_with_unreplicated_commit(one, two)
    (checkpointer,) = two.children("checkpointer")
    os.kill(checkpointer, signal.SIGSTOP)
    promotion = await two.server.promotion.promote(2)
    await two.server.slots.ensure_slots({one.slot: None})
    await one.server.lifecycle.start_standby(None)
    assert await one.server.lifecycle.stop("fast")  # a rewind does both first
    assert "first checkpoint" in await one.server.cloning.rewind_blocker(one.upstream(two))
    os.kill(checkpointer, signal.SIGCONT)
    await eventually(lambda: _can_rewind(one, two), "its checkpoint is done", within=30)
    assert await two.value("SELECT timeline_id FROM pg_control_checkpoint()") == 2
    await _rewind_and_follow(one, two, promotion)


async def _can_rewind(one: Member, two: Member) -> bool:
    return not await one.server.cloning.rewind_blocker(one.upstream(two))


async def test_rewind_keeps_wal_from_start_of_checkpoint(box: Box) -> None:
    """pg_rewind protects only the files from the checkpoint record on. It removes earlier ones if the source has."""
    one = await box.primary()
    two = await box.standby(2, one)
    await one.sql("CREATE TABLE t AS SELECT i, repeat('x', 900) x FROM generate_series(1, 15000) i")
    began = await _long_checkpoint(one)
    await _kill_with_unreplicated_commit(one, two)
    promotion = await two.server.promotion.promote(2)
    await two.server.slots.ensure_slots({one.slot: None})
    for file in (two.paths.pgdata / "pg_wal").glob("?" * 24):
        if segment_start(file.name) <= began:
            file.unlink()  # as at a checkpoint, where no slot and no summary keeps it
    await _rewind_and_follow(one, two, promotion)


async def test_the_source_removes_a_needed_segment_during_the_rewind(box: Box) -> None:
    """pg_rewind has listed the segment and truncated the local file when it finds that the source's is gone."""
    one = await box.primary()
    two = await box.standby(2, one)
    needed = await one.value("SELECT redo_wal_file FROM pg_control_checkpoint()")
    for _ in range(2):
        await one.sql("SELECT pg_logical_emit_message(true, 'x', 'x'), pg_switch_wal()")
    await _kill_with_unreplicated_commit(one, two)
    promotion = await two.server.promotion.promote(2)
    await two.server.slots.ensure_slots({one.slot: None})
    await two.server.quorum.set_standby_names("")
    await eventually(lambda: _can_rewind(one, two), "its checkpoint is done")
    await two.sql(
        "ALTER FUNCTION pg_read_binary_file(text, bigint, bigint, bool) RENAME TO read_file", database="postgres"
    )
    await two.sql(
        f"""
        CREATE FUNCTION pg_catalog.pg_read_binary_file(text, bigint, bigint, bool) RETURNS bytea
        RETURN CASE WHEN $1 <> 'pg_wal/{needed}' THEN read_file($1, $2, $3, $4) END
    """,
        database="postgres",
    )
    assert (await one.server.cloning.rewind(one.upstream(two))).done
    (two.paths.pgdata / "pg_wal" / needed).unlink()
    await one.server.lifecycle.start_standby(one.upstream(two), line=promotion.line, timeout=30)
    await wait_streaming(two, one)


async def _long_checkpoint(one: Member) -> int:
    """Run a checkpoint that spans several WAL segments, and return its redo LSN."""
    (checkpointer,) = one.children("checkpointer")
    for begun in range(one.log.read_text(errors="replace").count("checkpoint starting") + 1, 20):
        await one.sql("UPDATE t SET x = x || 'x'")
        checkpoint = asyncio.create_task(one.sql("CHECKPOINT"))
        async with asyncio.timeout(60):
            while one.log.read_text(errors="replace").count("checkpoint starting") < begun:  # noqa: ASYNC110
                await asyncio.sleep(0.002)
        os.kill(checkpointer, signal.SIGSTOP)
        for _ in range(3):
            await one.sql("SELECT pg_logical_emit_message(true, 'x', 'x'), pg_switch_wal()")
        os.kill(checkpointer, signal.SIGCONT)
        await checkpoint
        found = await one.sql(
            "SELECT redo_lsn - '0/0' AS redo, checkpoint_lsn - '0/0' AS record FROM pg_control_checkpoint()"
        )
        if found[0]["record"] - found[0]["redo"] > 2 * SEGMENT_SIZE:  # the checkpointer was frozen in time
            return int(found[0]["redo"])
    raise AssertionError("this machine is too fast")


async def test_crashed_old_primary_is_rewound(box: Box) -> None:
    """pg_rewind refuses a crashed directory, so it is first recovered as a standby without an upstream."""
    one = await box.primary()
    two = await box.standby(2, one)
    await _kill_with_unreplicated_commit(one, two)
    promotion = await two.server.promotion.promote(2)
    await two.server.slots.ensure_slots({one.slot: None})
    await _rewind_and_follow(one, two, promotion)


async def test_old_primary_that_ends_at_the_switch_follows_without_rewind(box: Box) -> None:
    one = await box.primary()
    two = await box.standby(2, one)
    assert await one.server.lifecycle.stop("fast")
    await two.server.following.end_client_sessions()
    control = await one.server.datadir.control_data()
    assert control is not None
    assert control.clean
    await _cut_stream_for_vote(two)
    promotion = await two.server.promotion.promote(2)
    await two.server.slots.ensure_slots({one.slot: None})
    await one.server.lifecycle.start_standby(None)
    position = await one.server.following.vote_position()
    assert follows(position, 2, promotion.line)
    await one.server.following.attach(one.upstream(two), line=promotion.line)
    await wait_streaming(two, one)
    await two.server.quorum.confirm_flushed(await two.server.quorum.write_record(), [one.name], 1)


async def test_switchover_promotes_target_while_it_streams(box: Box) -> None:
    one = await box.primary()
    two = await box.standby(2, one)
    await one.sql("CREATE TABLE t AS SELECT 1 AS i")
    await one.server.quorum.checkpoint()
    assert await one.server.lifecycle.stop("fast")
    control = await one.server.datadir.control_data()
    assert control is not None
    position = await two.server.following.vote_position()
    assert position.lsn >= control.checkpoint  # the shutdown record itself arrived
    promotion = await two.server.promotion.promote(2)
    assert await two.value("SELECT i FROM t") == 1
    assert parse_lsn(str(await two.value("SELECT pg_current_wal_lsn()::text"))) >= promotion.switch_lsn


async def _cut_stream_for_vote(member: Member) -> WalPosition:
    await member.server.following.cut_stream()
    await member.server.following.end_client_sessions()
    return await member.server.following.vote_position()


def _history_timelines(member: Member) -> set[int]:
    return {int(p.name[:8], 16) for p in (member.paths.pgdata / "pg_wal").glob("*.history")}


async def _rows(member: Member, rows: list[int]) -> bool:
    return [r["i"] for r in await member.sql("SELECT i FROM t ORDER BY i")] == rows


async def test_failovers_in_a_row_do_not_fill_a_small_volume(box: Box) -> None:
    """Hardly anything is written, so all of them happen in one segment, and each leaves a copy of it."""
    small = 1 << 30
    one = await box.primary(volume=small)
    for claim in range(2, 10):
        assert await one.server.lifecycle.stop("fast")
        await one.server.lifecycle.start_standby(None)
        await one.server.promotion.promote(claim)
    await eventually(lambda: _has_old_segments(one, 6), "a segment of each timeline")
    instance = FakeInstance(
        server=one.server,
        server_role="primary",
        gate=GateState(state="open"),
        busy="",
        volume=VolumeState(archive=None, space=Space(64 * small, 32 * small)),
    )
    cleanup = OldTimelineCleanup(cast(Any, instance))
    await cleanup.poll()
    assert await one.server.datadir.count_old_timeline_segments() >= 6, "a large volume needs no cleanup"
    instance.volume.space = Space(small, small // 2)
    await one.sql("SELECT pg_create_physical_replication_slot('away', true)")
    for name in "abc":
        await one.sql("SELECT pg_switch_wal()")
        await one.sql(f"CREATE TABLE {name} ()")
    before = await one.value("SELECT pg_walfile_name(pg_current_wal_lsn())")
    await cleanup.poll()
    assert await one.value("SELECT pg_walfile_name(pg_current_wal_lsn())") == before, "an offline replica needs the WAL"
    await one.sql("SELECT pg_drop_replication_slot('away')")
    instance.volume.archive = {"pending": 9}
    await cleanup.poll()
    assert await one.value("SELECT pg_walfile_name(pg_current_wal_lsn())") == before, "the archive has not kept up"
    instance.volume.archive = None
    await cleanup.poll()
    assert await one.server.datadir.count_old_timeline_segments() <= 3
    await one.sql("CREATE TABLE t ()")
    assert await one.server.lifecycle.stop("fast")
    await one.server.lifecycle.start_primary()


async def _has_old_segments(member: Member, least: int) -> bool:
    return await member.server.datadir.count_old_timeline_segments() >= least
