"""Switchover and failover of agent-managed members never wait for a blocked WAL archive."""

from __future__ import annotations

import asyncio
import os
import signal
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from dataclasses import replace
from pathlib import Path

import pytest

from matriarch.backup.postgresql.wal_archive.archiver import Archiver
from matriarch.backup.postgresql.wal_archive.keyring import Keyring
from matriarch.backup.postgresql.wal_archive.wal_directory import WalDirectory
from matriarch.backup.postgresql.wal_archive.wal_repository import WalRepository
from matriarch.postgres.lsn import parse_lsn, segment_name
from matriarch.postgres.timeline import Switch
from tests.postgres.archive.archivebed import SEGMENT_NAME_LENGTH
from tests.postgres.backup.bed import CLUSTER, KEY, local_store
from tests.postgres.pgbox import Box, Member, eventually, wait_streaming

pytestmark = pytest.mark.timeout(240)

MAX_STEP_SECONDS = 30.0  # a push that is not answered would take 60


def pending_wal_files(member: Member) -> set[str]:
    folder = member.paths.pgdata / "pg_wal" / "archive_status"
    return {f.name.removesuffix(".ready") for f in folder.glob("*.ready")}


async def switch_wal(member: Member, times: int) -> None:
    for n in range(times):
        await member.sql(f"CREATE TABLE t{n}_{time.monotonic_ns()} (i int)")
        await member.sql("SELECT pg_switch_wal()")


async def test_switchover_and_failover_do_not_wait_for_a_missing_archiver(box: Box) -> None:
    # No archiver runs, so finished segments accumulate on both members.
    one = await box.primary(archive="on")
    two = await box.standby(2, one, archive="on")
    older = pending_wal_files(one)
    await switch_wal(one, 3)
    assert await one.value("SHOW archive_mode") == "always"
    finished = {n for n in pending_wal_files(one) - older if len(n) == SEGMENT_NAME_LENGTH}
    assert len(finished) >= 2
    await eventually(lambda: finished <= pending_wal_files(two), "the replica also retains the unarchived segments")

    # Switch over to the second member, on timeline 5.
    began = time.monotonic()
    assert await one.server.lifecycle.stop("fast")
    assert time.monotonic() - began < MAX_STEP_SECONDS
    began = time.monotonic()
    promotion = await two.server.promotion.promote(5)
    assert time.monotonic() - began < MAX_STEP_SECONDS
    assert promotion.line == (Switch(5, 1, promotion.switch_lsn),)
    assert finished <= pending_wal_files(two)  # the new primary will store what the old one did not
    assert "00000005.history" in pending_wal_files(two)
    await two.server.slots.ensure_slots({one.slot: None})
    await one.server.lifecycle.start_standby(one.upstream(two), line=promotion.line)
    await wait_streaming(two, one)

    # Fail over back to the first member, on timeline 6.
    await two.server.quorum.set_standby_names("")
    await switch_wal(two, 2)
    await eventually(
        lambda: {n for n in pending_wal_files(two) if n.startswith("00000005000")} <= pending_wal_files(one),
        "the former primary retains the new timeline's segments",
    )
    two.kill()
    began = time.monotonic()
    second_promotion = await one.server.promotion.promote(6)
    assert time.monotonic() - began < MAX_STEP_SECONDS
    assert [s.timeline for s in second_promotion.line] == [5, 6]
    assert finished <= pending_wal_files(one)


@asynccontextmanager
async def running_archiver(member: Member, folder: Path, *, leads: bool) -> AsyncIterator[Archiver]:
    """Run an archiver on the member's WAL. The test calls it directly, and PostgreSQL does not."""

    def open_repository(system: int) -> WalRepository:
        return WalRepository(local_store(folder), Keyring((KEY,), time.time), system=system, cluster=CLUSTER, level=1)

    archiver = Archiver(WalDirectory(member.paths.pgdata), open_repository, leads=leads, patience=15.0)
    task = asyncio.create_task(archiver.run())
    try:
        yield archiver
    finally:
        task.cancel()
        with suppress(asyncio.CancelledError):
            await task


async def push_pending_files(member: Member, archiver: Archiver) -> dict[str, str]:
    """Push all ready files in PostgreSQL's order, and return the reason for each refused file."""
    refusals = {}
    for name in sorted(pending_wal_files(member), key=lambda n: (not n.endswith(".history"), n)):
        stat = (member.paths.pgdata / "pg_wal" / name).stat()
        answer = await archiver.push(name, stat.st_dev, stat.st_ino)
        if answer.word != "ok":
            refusals[name] = answer.why
    return refusals


async def test_files_that_replicas_mark_ready_at_a_failover_cause_no_conflict(box: Box, tmp_path: Path) -> None:
    """The failover happens in the middle of a segment, and skips timeline numbers.

    Both replicas mark the abandoned segment and the history files of the skipped timelines as ready. The old primary
    has written more to that segment, and has archived all of it.
    """
    old_primary = await box.primary(archive="on")
    standbys = [await box.standby(n, old_primary, archive="on") for n in (2, 3, 4)]
    await switch_wal(old_primary, 2)
    await old_primary.sql("CREATE TABLE seen (i int)")
    new_primary, replica_a, replica_b = standbys
    lsn = await old_primary.value("SELECT pg_current_wal_flush_lsn()::text")
    for member in standbys:
        await eventually(lambda m=member: m.value(f"SELECT pg_last_wal_replay_lsn() >= '{lsn}'"), "WAL is replayed")

    # The old primary finishes and archives the segment alone.
    for (pid,) in await old_primary.sql("SELECT pid FROM pg_stat_replication"):
        os.kill(pid, signal.SIGSTOP)  # no replica receives the WAL that follows
    await old_primary.sql("SELECT pg_logical_emit_message(false, 'unseen', repeat('x', 100000))")
    await old_primary.sql("SELECT pg_switch_wal()")
    async with running_archiver(old_primary, tmp_path, leads=True) as archiver:
        assert await push_pending_files(old_primary, archiver) == {}
    old_primary.kill()

    # The new primary forks within that segment, and archives timeline 5.
    promotion = await new_primary.server.promotion.promote(5)
    fork_segment = segment_name(1, promotion.switch_lsn)
    await new_primary.server.slots.ensure_slots({m.slot: None for m in (replica_a, replica_b)})
    for member in (replica_a, replica_b):
        await member.server.following.attach(member.upstream(new_primary))
        await wait_streaming(new_primary, member)
    await new_primary.server.quorum.set_standby_names("")
    await switch_wal(new_primary, 2)
    last_segment = sorted(
        n for n in pending_wal_files(new_primary) if n.startswith("00000005") and len(n) == SEGMENT_NAME_LENGTH
    )[-1]
    async with running_archiver(new_primary, tmp_path, leads=True) as archiver:
        assert await push_pending_files(new_primary, archiver) == {}

    # No file of the remaining replicas conflicts with the archive.
    for member in (replica_a, replica_b):
        await eventually(
            lambda m=member: {last_segment, fork_segment, "00000004.history"} <= pending_wal_files(m),
            "the files are marked ready",
        )
        async with running_archiver(member, tmp_path, leads=False) as archiver:
            assert await push_pending_files(member, archiver) == {}
            assert archiver.report().reason == ""


async def test_disabling_archiving_releases_wal_before_the_restart(box: Box) -> None:
    primary = await box.primary(archive="on")
    await switch_wal(primary, 3)
    assert len(pending_wal_files(primary)) >= 3

    # A reload releases the WAL, although archive_mode changes only at a restart.
    await primary.server.lifecycle.configure(replace(primary.settings, archive="off"))
    status = await primary.server.queries.status()
    assert status is not None
    assert "archive_mode" in status.pending_restart
    await switch_wal(primary, 1)  # wakes PostgreSQL's archiver up
    await eventually(lambda: not pending_wal_files(primary), "nothing is held back any more", within=90)

    assert await primary.server.lifecycle.stop("fast")
    primary.settings = replace(primary.settings, archive="off")
    await primary.server.lifecycle.start_primary()
    assert await primary.value("SHOW archive_mode") == "off"


async def test_end_segment_makes_committed_wal_ready_for_archiving(box: Box) -> None:
    """A restore to a recent time needs all commits to precede the returned LSN, in a finished segment."""
    primary = await box.primary(archive="on")
    await primary.sql("CREATE TABLE t (i int)")
    committed = await primary.value("SELECT pg_current_wal_lsn()::text")
    end = await primary.server.quorum.end_segment()
    assert end > parse_lsn(committed)
    assert segment_name(1, end - 1) in pending_wal_files(primary)
