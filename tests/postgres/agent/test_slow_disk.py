"""Checkpoints before a switchover, and recovery before a rewind, that outlast their timeouts.

A slow disk is simulated by stopping the process that does the work for most of the time.
"""

from __future__ import annotations

import asyncio
import os
import signal
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress

import pytest

from matriarch.agent.primary import dirty_pages
from matriarch.common.errors import Unavailable
from tests.postgres.pgbox import Box, Member, wait_streaming

STALL = 4.0
DIRTY = "SELECT count(*) FROM pg_buffercache WHERE isdirty"


@asynccontextmanager
async def slowed(member: Member, title: str, seconds: float, *, hung: bool = False) -> AsyncIterator[None]:
    async def interrupt() -> None:
        while not (found := member.children(title)):  # noqa: ASYNC110 - there is no event for a new process
            await asyncio.sleep(0.005)
        end = time.monotonic() + seconds
        with suppress(ProcessLookupError):
            try:
                while time.monotonic() < end:
                    os.kill(found[0], signal.SIGSTOP)
                    await asyncio.sleep(seconds if hung else 0.5)
                    os.kill(found[0], signal.SIGCONT)
                    await asyncio.sleep(0.001)
            finally:
                os.kill(found[0], signal.SIGCONT)

    task = asyncio.create_task(interrupt())
    await asyncio.sleep(0)
    try:
        yield
    finally:
        task.cancel()
        await asyncio.wait([task])


async def flush(member: Member, stop_wait: float = 15.0) -> int:
    deadline = asyncio.get_running_loop().time() + 120
    return await dirty_pages.flush(member.server, stop_wait=stop_wait, stall=STALL, deadline=deadline)


async def test_long_checkpoint_is_awaited_and_repeated_for_pages_dirtied_meanwhile(box: Box) -> None:
    one = await box.primary(parameters={"shared_buffers": "256MB", "autovacuum": "off"})
    await one.sql("CREATE EXTENSION pg_buffercache")
    await one.sql("CREATE TABLE t (filler text) WITH (fillfactor = 10)")
    fill = "INSERT INTO t SELECT repeat('x', 500) FROM generate_series(1, $1::int)"  # one page per row
    await one.sql(fill, 20000)
    async with slowed(one, "checkpointer", 2.5 * STALL):
        flushing = asyncio.create_task(flush(one))
        await asyncio.sleep(STALL)
        await one.sql(fill, 1000)
        assert await flushing > 1
    assert await one.value(DIRTY) < 200


async def test_primary_keeps_serving_if_it_could_not_stop_in_time(box: Box) -> None:
    one = await box.primary()
    async with slowed(one, "checkpointer", 60, hung=True):
        with pytest.raises(Unavailable, match="no progress"):
            await flush(one)
    with pytest.raises(Unavailable, match="faster than the disk"):
        await flush(one, stop_wait=0.0001)
    await one.sql("CREATE TABLE still_primary ()")


async def test_recovery_before_a_rewind_ends_only_if_it_stalls(box: Box) -> None:
    one = await box.primary()
    two = await box.standby(2, one)
    await one.server.quorum.confirm_flushed(await one.server.quorum.write_record(), [two.name], 1)
    await two.server.following.cut_stream()
    await one.sql("CREATE TABLE lost AS SELECT generate_series(1, 500000) AS i")
    one.kill()
    await two.server.quorum.set_standby_names("")
    await two.server.promotion.promote(2)
    await two.server.slots.ensure_slots({one.slot: None})

    async with slowed(one, "startup", 2.5 * STALL, hung=True):
        result = await one.server.cloning.rewind(one.upstream(two), timeout=STALL)
    assert (result.done, result.unusable) == (False, False)
    assert "no progress" in result.reason
    assert one.server.postmaster() is None

    async with slowed(one, "startup", 2.5 * STALL):
        result = await one.server.cloning.rewind(one.upstream(two), timeout=STALL)
    assert result.done, result.reason
    await one.server.lifecycle.start_standby(one.upstream(two))
    await wait_streaming(two, one)
    assert await one.value("SELECT to_regclass('lost')::text") is None
