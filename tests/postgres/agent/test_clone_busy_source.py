"""Clones of a server that writes far more WAL meanwhile than a slot may retain."""

from __future__ import annotations

import asyncio
import os
import signal
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

import pytest

from matriarch.agent.postgres import processes
from matriarch.common.errors import Unavailable
from tests.postgres.agent.cloning import cloning_agent
from tests.postgres.pgbox import Box, Member, eventually, wait_streaming

LIMIT_SEGMENTS = 4
SEGMENTS = 5 * LIMIT_SEGMENTS + 1
PARAMETERS = {
    "shared_buffers": "16MB",
    "max_slot_wal_keep_size": f"{16 * LIMIT_SEGMENTS}MB",
    "wal_keep_size": "48MB",
    "summarize_wal": "off",
}
ROWS = "SELECT (count(*), sum(hashtext(filler)))::text FROM ledger"
KEEPS_UP = """
SELECT NOT EXISTS (SELECT FROM pg_replication_slots WHERE pg_current_wal_lsn() - restart_lsn > 40 << 20)
   AND NOT EXISTS (SELECT FROM pg_stat_replication WHERE pg_current_wal_lsn() - sent_lsn > 20 << 20)
"""


async def create_members(box: Box) -> tuple[Member, Member]:
    one = await box.primary(parameters=PARAMETERS)
    await one.sql("CREATE TABLE ledger (filler text)")
    two = box.member(2, parameters=PARAMETERS)
    await one.server.slots.ensure_slots({two.slot: None})
    return one, two


async def write_segments(source: Member, count: int, *, patience: float = 5.0) -> None:
    """Write `count` segments and remove old ones. A lagging clone gets `patience` seconds, in case the host is busy."""
    for _ in range(count):
        await source.sql("INSERT INTO ledger SELECT md5(random()::text) FROM generate_series(1, 500)")
        await source.sql("SELECT pg_switch_wal()")
        await source.sql("CHECKPOINT")
        with suppress(AssertionError):
            await eventually(lambda: source.value(KEEPS_UP), "the clone keeps up", within=patience)


def prepend_to_wrapper(box: Box, tool: str, code: str) -> None:
    wrapper = box.bin / tool
    wrapper.write_text(wrapper.read_text().replace("import ctypes", f"import os, sys, time\n{code}\nimport ctypes", 1))


def hold_verification(box: Box) -> Path:
    """Make the verification create the returned file, and wait until the test removes it."""
    held = box.root / "verifying"
    prepend_to_wrapper(
        box, "pg_verifybackup", f"open('{held}', 'w').close()\nwhile os.path.exists('{held}'): time.sleep(0.05)"
    )
    return held


async def clone_with_backlog(one: Member, two: Member, segments: int, *, slot: bool = True, **options) -> None:
    held = hold_verification(one.box)
    upstream = two.upstream(one) if slot else replace(two.upstream(one), slot="")
    clone = asyncio.create_task(two.server.cloning.clone(upstream, **options))
    await eventually(held.exists, "the verification starts")
    await write_segments(one, segments, patience=0 if options else 5)
    held.unlink()
    await clone


async def assert_caught_up(one: Member, two: Member) -> None:
    await wait_streaming(one, two)
    expected = await one.value(ROWS)

    async def has_all_rows() -> bool:
        return await two.value(ROWS) == expected

    await eventually(has_all_rows, "the replica has all rows")
    await eventually(lambda: os.listdir(two.paths.volume) == ["pgdata"], "the spool is removed")  # noqa: PTH208
    assert processes.find_orphaned_tools(two.paths.pgdata) == []


async def throttled_copy(one: Member, two: Member) -> asyncio.Task[None]:
    prepend_to_wrapper(one.box, "pg_basebackup", "sys.argv.append('--max-rate=8M')")
    clone = asyncio.create_task(two.server.cloning.clone(two.upstream(one)))
    await eventually(lambda: one.value("SELECT active FROM pg_replication_slots"), "the copy streams WAL")
    return clone


async def test_source_writes_five_times_the_slot_limit_in_each_phase(box: Box) -> None:
    one, two = await create_members(box)
    held = hold_verification(box)
    clone = await throttled_copy(one, two)
    (sender,) = one.children("sending backup")
    os.kill(sender, signal.SIGSTOP)
    await write_segments(one, SEGMENTS)
    os.kill(sender, signal.SIGCONT)

    await eventually(lambda: held.exists() or clone.done(), "the verification starts")
    await write_segments(one, SEGMENTS)
    held.unlink(missing_ok=True)
    await clone

    start = asyncio.create_task(two.server.lifecycle.start_standby(two.upstream(one), timeout=200))
    while not (startup := two.children("startup")):  # noqa: ASYNC110 - replay must not get far
        await asyncio.sleep(0)
    os.kill(startup[0], signal.SIGSTOP)
    await write_segments(one, SEGMENTS)
    os.kill(startup[0], signal.SIGCONT)
    await start

    await assert_caught_up(one, two)
    assert await one.value("SELECT wal_status FROM pg_replication_slots") == "reserved"
    assert await one.value("SELECT count(*) FROM pg_ls_waldir()") < SEGMENTS


async def test_clone_needs_no_slot_on_its_source(box: Box) -> None:
    """A replica cluster has none."""
    one, two = await create_members(box)
    await one.server.slots.ensure_slots({})
    await clone_with_backlog(one, two, 2 * LIMIT_SEGMENTS, slot=False)
    await two.server.lifecycle.start_standby(replace(two.upstream(one), slot=""))
    await assert_caught_up(one, two)


async def test_receiver_reconnects_and_ends_with_a_promise(box: Box) -> None:
    one, two = await create_members(box)
    await clone_with_backlog(one, two, LIMIT_SEGMENTS)
    assert await one.value("SELECT pg_terminate_backend(active_pid) FROM pg_replication_slots")
    await write_segments(one, LIMIT_SEGMENTS + 2)
    newest = await one.value("SELECT pg_walfile_name(pg_current_wal_lsn() - (16 << 20))")
    await eventually((two.paths.pgdata / "pg_wal" / newest).exists, "the last complete segment arrives")

    await two.server.following.cut_stream()
    assert processes.find_orphaned_tools(two.paths.pgdata) == []
    await two.server.lifecycle.start_standby(two.upstream(one))
    await assert_caught_up(one, two)


async def test_receiver_of_a_dead_agent_is_ended_beside_a_running_server(box: Box) -> None:
    """It would occupy the slot and fill the volume."""
    one, two = await create_members(box)
    await two.server.cloning.clone(two.upstream(one))
    held = hold_verification(box)
    agent = await cloning_agent(two, "clone", two.upstream(one))
    await eventually(held.exists, "the verification starts")
    await eventually(lambda: one.value("SELECT active FROM pg_replication_slots"), "the receiver streams")
    agent.kill()
    await agent.wait()
    await two.server.lifecycle.start_standby(two.upstream(one))
    await two.restart_agent()
    assert processes.find_orphaned_tools(two.paths.pgdata) == []
    assert not two.server.datadir.sibling("spool").exists()
    await wait_streaming(one, two)


@pytest.mark.parametrize("options", [{"volume": 1 << 50}, {"delayed": True}], ids=["short of space", "delayed"])
async def test_wal_stays_on_the_source_if_the_clone_cannot_take_it(box: Box, options) -> None:
    one, two = await create_members(box)
    await clone_with_backlog(one, two, 2, **options)
    newest = await one.value("SELECT pg_walfile_name(pg_current_wal_lsn() - (16 << 20))")
    assert not (two.paths.pgdata / "pg_wal" / newest).exists()
    await two.server.lifecycle.start_standby(two.upstream(one))
    await assert_caught_up(one, two)


async def test_slot_lost_during_the_copy_is_reported(box: Box) -> None:
    one, two = await create_members(box)
    prepend_to_wrapper(box, "pg_basebackup", "sys.argv += ['--status-interval=600']")  # the slot stands still
    clone = await throttled_copy(one, two)
    (sender,) = one.children("sending backup")
    os.kill(sender, signal.SIGSTOP)
    await write_segments(one, LIMIT_SEGMENTS + 2, patience=0)
    os.kill(sender, signal.SIGCONT)
    with pytest.raises(Unavailable, match="max_slot_wal_keep_size"):
        await clone
    assert list(two.paths.volume.iterdir()) == []


async def test_wal_lost_during_the_verification_is_reported_at_once(box: Box) -> None:
    one, two = await create_members(box)
    held = hold_verification(box)
    go = box.root / "go"
    prepend_to_wrapper(box, "pg_receivewal", f"while not os.path.exists('{go}'): time.sleep(0.05)")
    clone = asyncio.create_task(two.server.cloning.clone(two.upstream(one)))
    await eventually(held.exists, "the verification starts")
    await write_segments(one, LIMIT_SEGMENTS + 2, patience=0)
    go.touch()
    with pytest.raises(Unavailable, match="max_slot_wal_keep_size"):
        await asyncio.wait_for(clone, 30)
    assert list(two.paths.volume.iterdir()) == []
