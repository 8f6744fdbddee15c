"""Test with a real consumer that logical slots survive switchovers and failovers without lost or phantom changes."""

from __future__ import annotations

import asyncio
import os
import re
import signal
import subprocess
from contextlib import suppress

import pytest

from matriarch.agent.postgres import processes
from matriarch.common.errors import Unavailable
from matriarch.postgres.standby_names import render_names
from tests.postgres.pgbox import Box, Member, eventually, wait_streaming

pytestmark = pytest.mark.timeout(240)


class Consumer:
    """pg_recvlogical, restarted against the current primary as a connector would be."""

    def __init__(self, box: Box) -> None:
        self._box = box
        self.file = box.root / "changes"
        self.child: subprocess.Popen[bytes] | None = None
        self._log = (box.root / "consumer.log").open("ab")

    def follow(self, member: Member) -> None:
        self.stop()
        self.child = subprocess.Popen(
            [
                member.paths.bin / "pg_recvlogical",
                f"--host={member.paths.socket_dir}",
                f"--port={self._box.port}",
                "--username=postgres",
                "--dbname=app",
                "--slot=cdc",
                "--start",
                f"--file={self.file}",
                "--status-interval=1",
                "--fsync-interval=1",
            ],
            stderr=self._log,
        )

    def stop(self) -> None:
        if self.child is not None:
            self.child.send_signal(signal.SIGINT)
            self.child.wait(10)
            self.child = None

    def close(self) -> None:
        self.stop()
        self._log.close()

    def received_rows(self) -> list[int]:
        """Return the IDs of the inserted rows in order of arrival, without duplicates."""
        text = self.file.read_text() if self.file.exists() else ""
        return list(dict.fromkeys(int(n) for n in re.findall(r"INSERT: i\[integer\]:(\d+)", text)))


@pytest.fixture
async def consumer(box: Box):  # type: ignore[no-untyped-def]
    consumer = Consumer(box)
    yield consumer
    consumer.close()
    print((box.root / "consumer.log").read_text() if (box.root / "consumer.log").exists() else "")


async def _start_cluster(box: Box) -> tuple[Member, Member, Member]:
    """Start a primary with a table, and two voters with a quorum of one. Both synchronize the failover slot."""
    primary = await box.primary(names='ANY 1 ("orders-2-aaaa", "orders-3-aaaa")')
    standby = await box.standby(2, primary)
    other_standby = await box.standby(3, primary)
    await primary.sql("CREATE TABLE t (i int PRIMARY KEY)")
    await primary.server.logical.set_standby_slots([standby.slot])
    await primary.value("SELECT pg_create_logical_replication_slot('cdc', 'test_decoding', false, false, true)")
    await _wait_for_synced_slot(primary, standby, other_standby)
    return primary, standby, other_standby


async def _wait_for_synced_slot(primary: Member, *standbys: Member) -> None:
    """Wait until the slot is usable on each standby.

    The consumer must first move past the rows and the WAL that the standby initially lacked.
    """

    async def is_usable(member: Member) -> bool:
        await member.server.logical.wake_slot_worker()
        await primary.sql("SELECT pg_log_standby_snapshot()")
        if not await _consumer_pids(primary):
            await primary.sql("SELECT pg_logical_slot_get_changes('cdc', NULL, NULL)")
        return [s.name for s in await member.server.logical.failover_slots() if s.synced and s.usable] == ["cdc"]

    for member in standbys:
        await eventually(lambda m=member: is_usable(m), f"{member.instance} copies the slot", within=60)


async def test_a_switchover_and_a_failover_lose_no_change(box: Box, consumer: Consumer) -> None:
    one, two, three = await _start_cluster(box)
    consumer.follow(one)
    await one.sql("INSERT INTO t SELECT generate_series(1, 500)")
    await eventually(lambda: len(consumer.received_rows()) >= 500, "the first changes arrive")

    # Switchover: terminate the consumers, stop cleanly and promote the target.
    await one.server.logical.terminate_consumers()
    assert await one.server.lifecycle.stop("fast")
    await two.server.following.cut_stream()
    for slot in (one.slot, three.slot):
        await two.server.slots.ensure_slots({one.slot: None, three.slot: None})
        assert slot in {s.name for s in await two.server.slots.member_slots()}
    await two.server.quorum.set_standby_names(render_names(1, [one.name, three.name]), slots=[three.slot])
    promotion = await two.server.promotion.promote(2)
    await three.server.following.attach(three.upstream(two), line=promotion.line)
    await one.server.lifecycle.start_standby(one.upstream(two), line=promotion.line)
    await wait_streaming(two, one, three)
    consumer.follow(two)
    await two.sql("INSERT INTO t SELECT generate_series(501, 1000)")
    await eventually(lambda: len(consumer.received_rows()) >= 1000, "the changes after the switchover arrive")

    # The old primary's own slot blocks the synchronized slot of the same name until it is dropped.
    assert await one.server.logical.drop_leftovers() == ["cdc"]
    await _wait_for_synced_slot(two, one, three)

    # Failover, while changes are being written and consumed.
    writer = asyncio.create_task(_write(two, 1001))
    await eventually(lambda: len(consumer.received_rows()) >= 1200, "changes arrive meanwhile")
    two.kill()
    acknowledged = await writer
    for member in (one, three):
        await member.server.following.cut_stream()
    positions = {m: await m.server.following.vote_position() for m in (one, three)}
    winner = max(positions, key=lambda m: positions[m])
    follower = one if winner is three else three
    await winner.server.slots.ensure_slots({two.slot: None, follower.slot: None})
    await winner.server.quorum.set_standby_names(render_names(1, [follower.name, two.name]), slots=[follower.slot])
    promotion = await winner.server.promotion.promote(3)
    await follower.server.following.attach(follower.upstream(winner), line=promotion.line)
    await wait_streaming(winner, follower)
    consumer.follow(winner)
    await winner.sql("INSERT INTO t SELECT generate_series(1000001, 1000100)")
    await eventually(lambda: 1000100 in consumer.received_rows(), "the changes after the failover arrive")
    stored_ids = [r["i"] for r in await winner.sql("SELECT i FROM t ORDER BY i")]
    assert set(acknowledged) <= set(stored_ids)
    consumed = consumer.received_rows()
    assert sorted(consumed) == stored_ids, "the consumer saw exactly what the cluster kept"
    assert consumed == sorted(consumed), "in order"


async def _write(member: Member, first: int) -> list[int]:
    """Insert rows one by one until the server dies. Return the acknowledged ones."""
    acknowledged: list[int] = []
    session = await member.connect()
    with suppress(Exception):
        for i in range(first, first + 100000):
            await session.execute(f"INSERT INTO t VALUES ({i})")
            acknowledged.append(i)
    return acknowledged


async def test_a_consumer_sees_nothing_that_k_voters_have_not_flushed(box: Box, consumer: Consumer) -> None:
    primary, standby, other_standby = await _start_cluster(box)
    consumer.follow(primary)
    await primary.sql("INSERT INTO t VALUES (1)")
    await eventually(lambda: consumer.received_rows() == [1], "the first change arrives")
    (receiver,) = standby.children("walreceiver")
    os.kill(receiver, signal.SIGSTOP)
    try:
        await primary.sql("INSERT INTO t VALUES (2)", synchronous_commit="local")
        await asyncio.sleep(1.0)
        assert consumer.received_rows() == [1]
        # Another voter replaces the frozen one, and the consumer continues.
        await primary.server.logical.set_standby_slots([other_standby.slot])
        await eventually(lambda: consumer.received_rows() == [1, 2], "the change arrives by the other voter")
    finally:
        os.kill(receiver, signal.SIGCONT)


async def test_terminate_consumers_waits_for_their_exit(box: Box, consumer: Consumer) -> None:
    primary, *_ = await _start_cluster(box)
    consumer.follow(primary)
    await eventually(lambda: _consumer_pids(primary), "the consumer connects")
    (before,) = await _consumer_pids(primary)
    assert await primary.server.logical.terminate_consumers() == 1
    assert not processes.alive(processes.read_process(before))
    await eventually(lambda: _consumer_pids(primary), "the consumer reconnects", within=30)


async def _consumer_pids(member: Member) -> list[int]:
    return [s.pid for s in await member.server.logical.failover_slots() if s.pid is not None]


async def test_slot_sync_worker_waiting_for_dead_primary_does_not_delay_promotion(box: Box) -> None:
    primary, standby, other_standby = await _start_cluster(box)
    await eventually(lambda: standby.children("slotsync"), "the worker runs")
    for pid in processes.working_in(primary.paths.pgdata):
        os.kill(pid, signal.SIGSTOP)
    await asyncio.sleep(2.5)  # the worker's next query hangs
    begun = asyncio.get_running_loop().time()
    await standby.server.following.cut_stream()
    await standby.server.slots.ensure_slots({primary.slot: None, other_standby.slot: None})
    await standby.server.promotion.promote(2)
    assert asyncio.get_running_loop().time() - begun < 8.0  # a promotion times out after 10 s
    assert [(s.name, s.synced, s.usable) for s in await standby.server.logical.failover_slots()] == [
        ("cdc", True, True)
    ]


async def test_former_primary_clears_stale_slot_xmin(box: Box) -> None:
    """A slot remembers the xmin from hot_standby_feedback, and a standby would pass it on to the new primary."""
    old_primary = await box.primary()
    new_primary = await box.standby(2, old_primary)
    reader = await new_primary.connect()
    await reader.execute("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT count(*) FROM pg_class")
    has_xmin = "SELECT xmin IS NOT NULL FROM pg_replication_slots WHERE slot_name = $1"

    async def retains_rows() -> bool:
        return bool(await old_primary.value(has_xmin, new_primary.slot))

    await eventually(retains_rows, "the slot keeps rows", within=30)
    await old_primary.server.slots.ensure_slots({new_primary.slot: None})
    assert await retains_rows(), "a primary's slot must be unchanged"
    assert await old_primary.server.lifecycle.stop("fast")
    await new_primary.server.following.cut_stream()
    await new_primary.server.slots.ensure_slots({old_primary.slot: None})
    promotion = await new_primary.server.promotion.promote(2)
    await old_primary.server.lifecycle.start_standby(old_primary.upstream(new_primary), line=promotion.line)
    await wait_streaming(new_primary, old_primary)
    assert [(s.name, s.stale) for s in await old_primary.server.slots.member_slots()] == [(new_primary.slot, True)]
    await old_primary.server.slots.ensure_slots({new_primary.slot: None})
    (after,) = await old_primary.server.slots.member_slots()
    assert (after.stale, after.lost) == (False, False)
    assert after.restart_lsn
    assert not await retains_rows()
    await reader.close()


async def test_setting_standby_slots_times_out_if_not_applied(box: Box) -> None:
    primary = await box.primary()
    postmaster = primary.server.postmaster()
    assert postmaster is not None
    os.kill(postmaster, signal.SIGSTOP)
    try:
        with pytest.raises(Unavailable):
            await primary.server.logical.set_standby_slots(["matriarch_2"], timeout=1.0)
    finally:
        os.kill(postmaster, signal.SIGCONT)


async def test_slow_subscriber_is_kept_but_silent_standby_is_dropped(box: Box) -> None:
    primary = await box.primary()
    standby = await box.standby(2, primary)
    subscriber = await box.primary(3)
    for member in (primary, subscriber):
        await member.sql("CREATE TABLE t (i int PRIMARY KEY, filling text)")
    await primary.sql("CREATE ROLE cdc LOGIN REPLICATION PASSWORD 'x'")
    await primary.sql("CREATE PUBLICATION p FOR TABLE t")
    await subscriber.sql(
        "CREATE FUNCTION slow() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM pg_sleep(7); RETURN NEW; END'"
    )
    await subscriber.sql("CREATE TRIGGER slow BEFORE INSERT ON t FOR EACH ROW WHEN (NEW.i = 1) EXECUTE FUNCTION slow()")
    await subscriber.sql("ALTER TABLE t ENABLE ALWAYS TRIGGER slow")
    source = f"host={primary.address} port={box.port} user=cdc password=x dbname=app sslmode=require"
    await subscriber.sql(f"CREATE SUBSCRIPTION s CONNECTION '{source}' PUBLICATION p WITH (copy_data = false)")
    # This exceeds the socket buffers, so the end of the transaction is sent only after the slow row.
    insert = "INSERT INTO t SELECT i, repeat('x', 1000000) FROM generate_series(1, 30) i"
    await primary.sql(insert)
    await eventually(lambda: subscriber.value("SELECT count(*) = 30 FROM t"), "the transaction arrives", within=30)

    (receiver,) = standby.children("walreceiver")
    os.kill(receiver, signal.SIGSTOP)
    await eventually(lambda: _is_disconnected(primary, standby), "the sender of a silent standby ends", within=10)
    os.kill(receiver, signal.SIGCONT)

    await primary.sql("TRUNCATE t")
    await primary.sql(insert)
    await eventually(
        lambda: subscriber.sql("SELECT 1 FROM pg_stat_activity WHERE wait_event = 'PgSleep'"), "the slow trigger runs"
    )
    assert await primary.server.lifecycle.stop("fast", timeout=4), "a slow subscriber must not delay a stop"


async def _is_disconnected(primary: Member, standby: Member) -> bool:
    return standby.name not in {s.application_name for s in await primary.server.queries.replication()}
