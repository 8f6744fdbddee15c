"""Prepare the WAL segment in which a switchover will stop PostgreSQL, while clients are still being served.

The reasons are in `decide/ha/switchover_segment.py`.
"""

from __future__ import annotations

import asyncio
import contextlib

from matriarch.agent.instance import Instance
from matriarch.agent.primary.streams import streams_of
from matriarch.common.errors import MatriarchError
from matriarch.decide.ha.lease import LeaseState
from matriarch.decide.ha.member import Member
from matriarch.decide.ha.switchover_segment import RESERVED_BYTES, begins_segment, end_of_segment, filler

BEGIN_WAIT = 10.0
FILL_WAIT = 3.0
"""Total seconds allowed for filling a segment. On a slower disk, the rest is written once, during the shutdown."""


async def prepare(instance: Instance, lease: LeaseState, target: Member) -> None:
    """Fill or switch the segment, and wait until the relevant replicas have flushed it. Errors are ignored."""
    with contextlib.suppress(MatriarchError):
        status = await instance.poll_postgres()
        senders = await instance.server.queries.replication()
        if status is None or instance.config is None or instance.server_role != "primary":
            return
        if instance.volume.space.state != "ok":  # without free space for another segment, PostgreSQL would crash
            return
        streams = streams_of(senders, status.flushed_lsn)
        if instance.config.archive is not None or instance.config.archive_ready:
            await _fill(instance, target, status.flushed_lsn)
        elif begins_segment(lease, streams, flushed=status.flushed_lsn, strangers=len(streams) < len(senders)):
            await instance.server.quorum.switch_segment()
            record = await instance.server.quorum.write_record()
            names = [str(s.member) for s in streams]
            await instance.server.quorum.confirm_flushed(record, names, len(names), timeout=BEGIN_WAIT)


async def _fill(instance: Instance, target: Member, at: int) -> None:
    """Fill the current segment, or the next one if clients will soon reach it.

    The filler is written in small pieces, because commits wait behind each one.
    """
    clock = asyncio.get_running_loop().time
    end = end_of_segment(at + RESERVED_BYTES)
    late = clock() + FILL_WAIT
    while (size := filler(end - at)) and clock() < late:
        written = await instance.server.quorum.write_filler(size, timeout=late - clock())
        if written is None:
            return
        await instance.server.quorum.confirm_flushed(written, [str(target)], 1, timeout=late - clock())
        at = written
