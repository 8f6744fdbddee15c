"""Kill a primary while its standby has only part of a WAL record."""

from __future__ import annotations

import asyncio
import os
import signal

from matriarch.postgres.lsn import SEGMENT_SIZE
from tests.postgres.pgbox import Member, eventually


async def _lsn(member: Member, function: str) -> int:
    return int(str(await member.value(f"SELECT ({function}() - '0/0')::bigint")))


async def crash_mid_record(one: Member, *standbys: Member) -> int:
    """Kill the primary when the standbys have a record only up to a segment's end, and return that LSN.

    The record ends in the first page of the next segment, and the WAL writer flushes only whole pages. The transaction
    stays open, because after its end the WAL writer would flush the rest within 200 ms.
    """
    session = await one.connect()
    try:
        await session.execute("BEGIN")
        for _ in range(5):
            insert_lsn = await _lsn(one, "pg_current_wal_insert_lsn")
            end = (insert_lsn // SEGMENT_SIZE + 1) * SEGMENT_SIZE
            await one.sql(f"SELECT pg_logical_emit_message(true, 'm', repeat('x', {end - insert_lsn - 100_000}))")
            length = f"({end} - (pg_current_wal_insert_lsn() - '0/0'))::int + 2000"
            await session.execute(f"SELECT pg_logical_emit_message(false, 'm', repeat('x', {length}))")
            if await _kill_if_received_exactly(end, one, standbys):
                return end
    finally:
        session.terminate()
    raise AssertionError("something else completed the record each time")


async def _kill_if_received_exactly(end: int, primary: Member, standbys: tuple[Member, ...]) -> bool:
    async def all_arrived() -> bool:
        return min([await _lsn(s, "pg_last_wal_receive_lsn") for s in standbys]) >= end

    await eventually(all_arrived, "a segment")
    # These processes could flush the rest between the check and the kill.
    writers = [pid for kind in ("walwriter", "checkpointer", "background writer") for pid in primary.children(kind)]
    assert writers
    for pid in writers:
        os.kill(pid, signal.SIGSTOP)
    await asyncio.sleep(0.3)  # let their earlier writes arrive
    if {await _lsn(s, "pg_last_wal_receive_lsn") for s in standbys} == {end}:
        primary.kill()
        return True
    for pid in writers:
        os.kill(pid, signal.SIGCONT)
    return False
