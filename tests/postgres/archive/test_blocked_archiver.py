"""Members as the agent runs them, archiving to nobody who takes it: nothing of the protocol may wait for that."""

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
from tests.postgres.backup.bed import CLUSTER, KEY, local
from tests.postgres.pgbox import Box, Member, eventually, streaming

pytestmark = pytest.mark.timeout(240)

STOP = 30.0  # seconds; a push that is not answered would take 60


def ready(member: Member) -> set[str]:
    folder = member.paths.pgdata / "pg_wal" / "archive_status"
    return {f.name.removesuffix(".ready") for f in folder.glob("*.ready")}


async def switch(member: Member, times: int) -> None:
    for n in range(times):
        await member.sql(f"CREATE TABLE t{n}_{time.monotonic_ns()} (i int)")
        await member.sql("SELECT pg_switch_wal()")


async def test_a_switchover_and_a_failover_without_any_archiver(box: Box) -> None:
    one = await box.primary(archive="on")
    two = await box.standby(2, one, archive="on")
    older = ready(one)
    await switch(one, 3)
    assert await one.value("SHOW archive_mode") == "always"
    finished = {n for n in ready(one) - older if len(n) == 24}
    assert len(finished) >= 2
    await eventually(lambda: finished <= ready(two), "the replica holds them back too")

    began = time.monotonic()
    assert await one.server.lifecycle.stop("fast")
    assert time.monotonic() - began < STOP
    began = time.monotonic()
    promotion = await two.server.promotion.promote(5)
    assert time.monotonic() - began < STOP
    assert promotion.line == (Switch(5, 1, promotion.switch_lsn),)
    assert finished <= ready(two)  # the new primary will store what the old one did not
    assert "00000005.history" in ready(two)
    await two.server.slots.ensure_slots({one.slot: None})
    await one.server.lifecycle.start_standby(one.upstream(two), line=promotion.line)
    await streaming(two, one)

    await two.server.quorum.set_standby_names("")
    await switch(two, 2)
    await eventually(lambda: {n for n in ready(two) if n.startswith("00000005000")} <= ready(one), "as before")
    two.kill()
    began = time.monotonic()
    again = await one.server.promotion.promote(6)
    assert time.monotonic() - began < STOP
    assert [s.timeline for s in again.line] == [5, 6]
    assert finished <= ready(one)


@asynccontextmanager
async def archiving(member: Member, folder: Path, *, leads: bool) -> AsyncIterator[Archiver]:
    """Beside the member's own PostgreSQL, which asks nobody here."""

    def vault(system: int) -> WalRepository:
        return WalRepository(local(folder), Keyring((KEY,), time.time), system=system, cluster=CLUSTER, level=1)

    archiver = Archiver(WalDirectory(member.paths.pgdata), vault, leads=leads, patience=15.0)
    task = asyncio.create_task(archiver.run())
    try:
        yield archiver
    finally:
        task.cancel()
        with suppress(asyncio.CancelledError):
            await task


async def refusals(member: Member, archiver: Archiver) -> dict[str, str]:
    """Of all that PostgreSQL wants archived, in its order."""
    found = {}
    for name in sorted(ready(member), key=lambda n: (not n.endswith(".history"), n)):
        file = (member.paths.pgdata / "pg_wal" / name).stat()
        answer = await archiver.push(name, file.st_dev, file.st_ino)
        if answer.word != "ok":
            found[name] = answer.why
    return found


async def test_what_replicas_mark_at_a_failover_is_no_matter_of_dispute(box: Box, tmp_path: Path) -> None:
    """In the middle of a segment, by a number beyond the next: each of two replicas marks the segment that was left,
    and the histories of nothing. The old primary had gone on in that segment, and stored it whole."""
    one = await box.primary(archive="on")
    others = [await box.standby(n, one, archive="on") for n in (2, 3, 4)]
    await switch(one, 2)
    await one.sql("CREATE TABLE seen (i int)")
    two, three, four = others
    lsn = await one.value("SELECT pg_current_wal_flush_lsn()::text")
    for member in others:
        await eventually(lambda m=member: m.value(f"SELECT pg_last_wal_replay_lsn() >= '{lsn}'"), "all have it")
    for (pid,) in await one.sql("SELECT pid FROM pg_stat_replication"):
        os.kill(pid, signal.SIGSTOP)  # what it writes now nobody receives
    await one.sql("SELECT pg_logical_emit_message(false, 'unseen', repeat('x', 100000))")
    await one.sql("SELECT pg_switch_wal()")
    async with archiving(one, tmp_path, leads=True) as archiver:
        assert await refusals(one, archiver) == {}
    one.kill()

    promotion = await two.server.promotion.promote(5)
    fork = segment_name(1, promotion.switch_lsn)
    await two.server.slots.ensure_slots({m.slot: None for m in (three, four)})
    for member in (three, four):
        await member.server.following.attach(member.upstream(two))
        await streaming(two, member)
    await two.server.quorum.set_standby_names("")
    await switch(two, 2)
    last = sorted(n for n in ready(two) if n.startswith("00000005") and len(n) == 24)[-1]
    async with archiving(two, tmp_path, leads=True) as archiver:
        assert await refusals(two, archiver) == {}
    for member in (three, four):
        await eventually(lambda m=member: {last, fork, "00000004.history"} <= ready(m), "it marks what it received")
        async with archiving(member, tmp_path, leads=False) as archiver:
            assert await refusals(member, archiver) == {}
            assert archiver.report().reason == ""


async def test_switching_it_off_lets_the_wal_go_before_the_restart(box: Box) -> None:
    one = await box.primary(archive="on")
    await switch(one, 3)
    assert len(ready(one)) >= 3
    await one.server.lifecycle.configure(replace(one.settings, archive="off"))
    status = await one.server.queries.status()
    assert status is not None
    assert "archive_mode" in status.pending_restart
    await switch(one, 1)  # wakes PostgreSQL's archiver up
    await eventually(lambda: not ready(one), "nothing is held back any more", within=90)
    assert await one.server.lifecycle.stop("fast")
    one.settings = replace(one.settings, archive="off")
    await one.server.lifecycle.start_primary()
    assert await one.value("SHOW archive_mode") == "off"


async def test_a_segment_is_ended_once(box: Box) -> None:
    """For a restore to a moment ago: what was committed lies before the LSN, in a file that can be stored."""
    one = await box.primary(archive="on")
    await one.sql("CREATE TABLE t (i int)")
    committed = await one.value("SELECT pg_current_wal_lsn()::text")
    end = await one.server.quorum.end_segment()
    assert end > parse_lsn(committed)
    assert segment_name(1, end - 1) in ready(one)
