"""Test when a standby that is not yet consistent may follow a primary before it can report its end of WAL.

`test_subtransactions.py` covers standbys that are consistent but still do not accept connections.
"""

from __future__ import annotations

import asyncio
import os
import signal
from types import SimpleNamespace
from typing import Any

import pytest

from matriarch.agent.instance import Instance
from matriarch.agent.standby.follow import Follower
from matriarch.common.errors import Unavailable
from matriarch.decide.ha.lease import LeaseState
from matriarch.decide.ha.member import Member as Name
from matriarch.postgres.standby_names import render_names
from matriarch.postgres.timeline import Switch, WalPosition
from tests.postgres.agent.torn_record import crash_mid_record
from tests.postgres.pgbox import Box, Member, eventually, wait_streaming

pytestmark = pytest.mark.timeout(240)

TIMELINE = 5


def _name(member: Member) -> Name:
    return Name(member.instance, member.identity.incarnation)


async def _poll_until_attached(member: Member, primary: Member, lease: LeaseState, *, within: float) -> bool:
    """Poll an unresponsive server as the agent's loop does. Return whether it was attached to the primary."""
    unused: Any = None
    leases: Any = SimpleNamespace(state=lease, version="1")
    env: Any = SimpleNamespace(instance=member.instance, node="n")
    heartbeat: Any = SimpleNamespace(view=SimpleNamespace(peers=()))
    instance = Instance(env, unused, unused, leases, unused, heartbeat, member.server, unused, unused)
    instance.me = _name(member)
    instance.server_role = "starting"
    instance.addresses = {primary.instance: primary.address}
    follower = Follower(instance)
    follower.upstream = lambda *_: member.upstream(primary)  # type: ignore[method-assign]  # uses the test port
    for _ in range(int(2 * within)):
        await follower._not_ready(lease, instance.me, _name(primary))
        if instance.standby.following is not None:
            return True
        await asyncio.sleep(0.5)
    return False


async def _diverged_pair(box: Box) -> tuple[Member, Member, LeaseState]:
    """Return a crashed primary with a long recovery and an unreplicated commit, its successor, and the Lease."""
    one = await box.primary()
    two = await box.standby(2, one)
    await one.sql("CREATE TABLE t AS SELECT generate_series(1, 400000) AS i")
    await one.sql("SELECT pg_switch_wal()")
    await one.sql("CREATE TABLE here (i int)")
    end = int(str(await one.value("SELECT (pg_current_wal_flush_lsn() - '0/0')::bigint")))
    await eventually(lambda: _has_received(two, end), "it arrived")
    await two.server.following.cut_stream()
    await one.sql("SELECT pg_logical_emit_message(true, 'm', repeat('x', 100000))", synchronous_commit="local")
    one.kill()
    await two.server.slots.ensure_slots({one.slot: None})
    await two.server.quorum.set_standby_names(render_names(1, [one.name]))
    fork = (await two.server.promotion.promote(TIMELINE)).switch_lsn
    return (
        one,
        two,
        LeaseState(
            epoch=2,
            holder=_name(two),
            bootstrap="orders-1",
            mode="quorum",
            voters=(_name(one),),
            k=1,
            lineage=(Switch(TIMELINE, 1, fork),),
            claimed=TIMELINE,
        ),
    )


async def _write(member: Member) -> None:
    """Write WAL until cancelled, so that a rewind never copies all the WAL that recovery needs."""
    session = await member.connect(synchronous_commit="local")
    try:
        while True:
            await session.fetch("SELECT pg_logical_emit_message(true, 'm', repeat('x', 10000))")
    finally:
        session.terminate()


async def _has_received(member: Member, end: int) -> bool:
    return bool(await member.value(f"SELECT pg_last_wal_receive_lsn() - '0/0' >= {end}"))


async def test_former_primary_in_long_recovery_confirms_no_writes(box: Box) -> None:
    one, two, lease = await _diverged_pair(box)
    start = asyncio.create_task(one.server.lifecycle.start_standby(None))
    await eventually(lambda: one.children("startup"), "it recovers")
    (startup,) = one.children("startup")
    os.kill(startup, signal.SIGSTOP)
    assert await one.server.queries.status() is None
    assert not await _poll_until_attached(one, two, lease, within=5)
    os.kill(startup, signal.SIGCONT)
    await start
    record = await two.server.quorum.write_record()
    for _ in range(20):
        assert await two.server.quorum.flushed_by(record, [one.name], fork=lease.lineage[0].lsn) == [], (
            "the former primary has no WAL of the new timeline"
        )
        await asyncio.sleep(0.1)


async def test_rewound_standby_streams_its_missing_wal(box: Box) -> None:
    one, two, lease = await _diverged_pair(box)
    writer = asyncio.create_task(_write(two))
    assert (await one.server.cloning.rewind(one.upstream(two))).done
    writer.cancel()
    with pytest.raises(Unavailable, match="still starting"):
        await one.server.lifecycle.start_standby(None, timeout=3)
    assert await _poll_until_attached(one, two, lease, within=20)
    await wait_streaming(two, one)
    await eventually(one.server.queries.status, "it is consistent")


async def _reported_and_scanned_end(member: Member) -> tuple[WalPosition, WalPosition | None]:
    """Restart without an upstream. Return the end of WAL as the server reports it and as read from the files."""
    assert await member.server.lifecycle.stop("fast")
    await member.server.lifecycle.start_standby(None)
    reported = await member.server.following.vote_position()
    # The startup process wakes every 100 ms, so a second reading could find it busy.
    _, segment = await eventually(member.server.waldump.awaited_segment, "replay is idle")
    return reported, await member.server.waldump.find_end_of_wal(segment)


async def test_end_of_wal_from_files_matches_recovery(box: Box) -> None:
    one = await box.primary()
    two = await box.standby(2, one)
    for write in (
        "pg_logical_emit_message(true, 'm', 'in a segment')",
        "pg_switch_wal()",
        "pg_logical_emit_message(false, 'm', repeat('x', 50000000), true)",  # a record of several segments
    ):
        end = int(str(await one.value(f"SELECT ({write} - '0/0')::bigint")))
        # The flush position can be a page boundary inside a later record, which recovery does not count.
        flushed = int(str(await one.value("SELECT (pg_current_wal_flush_lsn() - '0/0')::bigint")))
        await eventually(lambda flushed=flushed: _has_received(two, flushed), "it arrived")
        reported, found = await _reported_and_scanned_end(two)
        assert reported == found, write
        assert reported.lsn >= end
        await two.sql("CHECKPOINT")  # recycles old segments, which keep their stale pages
        await two.server.following.attach(two.upstream(one))
        await wait_streaming(one, two)
    await crash_mid_record(one, two)
    reported, found = await _reported_and_scanned_end(two)
    assert reported == found
    await two.server.promotion.promote(TIMELINE)
    await two.sql("CREATE TABLE there (i int)", synchronous_commit="local")
    reported, found = await _reported_and_scanned_end(two)
    assert reported == found
    assert reported.timeline == TIMELINE
