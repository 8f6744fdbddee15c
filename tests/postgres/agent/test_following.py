"""Test that standbys stream, switch to a new upstream, and stop streaming after a promise."""

from __future__ import annotations

import asyncio
import os
import signal
import socket
from dataclasses import replace
from typing import Any

import pytest

from matriarch.agent.postgres import processes
from matriarch.agent.primary import demotion
from matriarch.common.errors import Refused, Unavailable
from matriarch.decide.ha import member as decided
from matriarch.postgres.timeline import WalPosition
from tests.postgres.pgbox import Box, Member, eventually, wait_streaming
from tests.unit.support.agent_fakes import FakeInstance

pytestmark = pytest.mark.timeout(240)


async def test_clone_streams_and_reports_its_status(box: Box) -> None:
    primary = await box.primary()
    standby = await box.standby(2, primary)
    await primary.sql("CREATE TABLE t AS SELECT generate_series(1, 1000) AS i")
    lsn = await primary.server.quorum.write_record()
    assert await primary.server.quorum.confirm_flushed(lsn, [standby.name], 1) == [standby.name]
    status = await standby.server.queries.status()
    assert status is not None
    assert status.receiver is not None
    assert (status.in_recovery, status.timeline, status.receiver.status) == (True, 1, "streaming")
    assert status.position >= WalPosition(1, lsn)
    (sender,) = await primary.server.queries.replication()
    assert (sender.role, sender.slot, sender.application_name) == ("matriarch_stream", standby.slot, standby.name)
    await eventually(lambda: _count(standby, 1000), "the rows on the standby")


@pytest.mark.core
async def test_cut_stream_takes_effect_immediately_and_persists(box: Box) -> None:
    primary = await box.primary()
    standby = await box.standby(2, primary)
    await standby.server.following.cut_stream()
    assert standby.children("walreceiver") == []
    assert not (standby.paths.stream / "pg_service.conf").exists()
    assert not (standby.paths.stream / "tls.key").exists()
    await eventually(lambda: _has_senders(primary, 0), "the primary sees it")
    before = await standby.server.following.vote_position()
    await primary.sql("CREATE TABLE late (i int)")
    await asyncio.sleep(0.5)
    assert await standby.server.following.vote_position() == before
    assert standby.children("walreceiver") == []


async def test_cut_stream_works_while_a_reader_blocks_replay(box: Box) -> None:
    """The blocked startup process does not reload settings, so the receiver would keep acknowledging (S4)."""
    primary = await box.primary(names='ANY 1 ("orders-2-aaaa")')
    standby = await box.standby(2, primary)
    await primary.sql("CREATE TABLE t (i int)")
    await eventually(lambda: _table_exists(standby, "t"), "the table on the standby")
    reader = await standby.connect()
    await reader.execute("BEGIN; SELECT count(*) FROM t")
    await primary.sql("DROP TABLE t")  # acknowledged, and its replay waits for the reader
    await eventually(lambda: _startup_waits(standby), "replay waits for the reader")
    await standby.server.following.cut_stream()
    assert standby.children("walreceiver") == []
    lsn = await primary.server.quorum.write_record()
    with pytest.raises(Unavailable):
        await primary.server.quorum.confirm_flushed(lsn, [standby.name], 1, timeout=1.0)
    # Received WAL counts even before it is replayed, and reading the position needs no restart.
    position = await standby.server.following.vote_position(timeout=1.0)
    assert position.lsn < lsn
    status = await standby.server.queries.status()
    assert status is not None
    assert status.received_lsn == position.lsn > status.replayed_lsn
    assert await standby.server.following.end_client_sessions() == 1
    await eventually(lambda: _has_replayed(standby, position.lsn), "replay resumes")
    reader.terminate()


async def test_primary_detects_replay_lag_of_switchover_target(box: Box, monkeypatch: pytest.MonkeyPatch) -> None:
    one = await box.primary()
    two = await box.standby(2, one)
    target = decided.Member.parse(two.name)
    primary: Any = FakeInstance(server=one.server)
    assert target is not None
    await one.sql("CREATE TABLE t (i int)")
    monkeypatch.setattr(demotion, "REPLAY_WAIT", 30.0)
    async with asyncio.timeout(5):  # must not wait for the standby's status message, which is sent every 10 s
        await demotion.await_replay(primary, target)
    monkeypatch.setattr(demotion, "REPLAY_WAIT", 1.0)
    await eventually(lambda: _table_exists(two, "t"), "the table on the standby")
    reader = await two.connect()
    await reader.execute("BEGIN; SELECT count(*) FROM t")
    await one.sql("DROP TABLE t")
    with pytest.raises(Refused, match="WAL replay on orders-2 is lagging"):
        await demotion.await_replay(primary, target)
    waits = asyncio.create_task(demotion.await_replay(primary, target))
    await asyncio.sleep(0.2)
    await reader.execute("COMMIT")
    await waits
    reader.terminate()


async def test_cut_stream_ends_a_receiver_that_is_still_connecting(box: Box) -> None:
    """Such a receiver has already read the key and the service file, but no view shows it (S4)."""
    primary = await box.primary()
    standby = await box.standby(2, primary)
    with socket.socket() as silent:
        silent.bind(("127.0.0.9", box.port))
        silent.listen(8)  # accepts connections but never replies
        unresponsive = replace(standby.upstream(primary), address="127.0.0.9", instance="orders-9", hostname="orders-9")
        await standby.server.following.attach(unresponsive)
        await eventually(lambda: standby.children("walreceiver"), "a receiver that connects")
        assert await standby.value("SELECT count(*) FROM pg_stat_wal_receiver WHERE status = 'streaming'") == 0
        (startup,) = standby.children("startup")
        os.kill(startup, signal.SIGSTOP)  # simulates a delay in the reload that would end the receiver
        await standby.server.following.cut_stream()
        assert standby.children("walreceiver") == []
        os.kill(startup, signal.SIGCONT)
        await asyncio.sleep(0.5)
        assert standby.children("walreceiver") == []


async def test_cut_stream_fails_if_receiver_cannot_be_ended(box: Box) -> None:
    primary = await box.primary()
    standby = await box.standby(2, primary)
    (receiver,) = standby.children("walreceiver")
    os.kill(receiver, signal.SIGSTOP)
    with pytest.raises(Unavailable, match="may still acknowledge"):
        await standby.server.following.cut_stream(timeout=0.5)
    os.kill(receiver, signal.SIGCONT)
    await standby.server.following.cut_stream()
    assert standby.children("walreceiver") == []


async def test_stream_stays_cut_across_server_and_agent_restarts(box: Box) -> None:
    primary = await box.primary()
    standby = await box.standby(2, primary)
    await standby.restart_agent()
    assert standby.server.postmaster() is not None
    await standby.server.following.cut_stream()
    assert standby.children("walreceiver") == []
    assert await standby.server.lifecycle.stop("immediate")
    await standby.server.lifecycle.start_standby(None)
    await asyncio.sleep(0.5)
    assert standby.children("walreceiver") == []
    await standby.server.following.attach(standby.upstream(primary))
    await wait_streaming(primary, standby)


async def test_attach_follows_another_upstream_live(box: Box) -> None:
    one = await box.primary()
    two = await box.standby(2, one)
    three = await box.standby(3, one)
    await two.server.slots.ensure_slots({three.slot: None})
    postmaster = three.server.postmaster()
    await three.server.following.attach(three.upstream(two))  # cascade, so that the upstream is a standby
    await wait_streaming(two, three)
    lsn = await one.server.quorum.write_record()
    await two.server.quorum.confirm_flushed(lsn, [three.name], 1)
    assert three.server.postmaster() == postmaster
    assert await _has_senders(one, 1)


async def test_position_after_a_restart_without_upstream(box: Box) -> None:
    """After such a restart there is no receive position, and the early replay position is too low (L10)."""
    primary = await box.primary()
    standby = await box.standby(2, primary)
    await primary.sql("CREATE TABLE t AS SELECT generate_series(1, 100000) AS i")
    lsn = await primary.server.quorum.write_record()
    await primary.server.quorum.confirm_flushed(lsn, [standby.name], 1)
    standby.kill()
    await standby.server.lifecycle.start_standby(None)
    assert await standby.value("SELECT pg_last_wal_receive_lsn()") is None
    assert await standby.server.following.vote_position() >= WalPosition(1, lsn)
    assert (await standby.server.following.vote_position()).timeline == standby.identify()


async def test_certificate_of_non_instance_cannot_stream(box: Box) -> None:
    one = await box.primary()
    two = await box.standby(2, one)
    folder = box.root / "outsider"
    box.ca.issue("matriarch_backup", folder)  # signed by the same CA, but not for an instance
    target = f"host=orders-1 hostaddr={one.address} port={box.port} sslmode=verify-full sslrootcert={folder}/ca.crt"
    keys = f"sslcert={folder}/tls.crt sslkey={folder}/tls.key"
    for user in ("matriarch_stream", "matriarch_clone", "matriarch_backup"):
        with pytest.raises(Exception, match="returned non-zero"):
            two.psql("-c", "IDENTIFY_SYSTEM", connection=f"{target} {keys} user={user} replication=true")
    for user in ("postgres", "matriarch_rewind", "app"):
        with pytest.raises(Exception, match="returned non-zero"):
            two.psql("-c", "SELECT 1", connection=f"{target} {keys} user={user} dbname=postgres")
    assert two.psql("-c", "SELECT 1", connection=f"{target} {keys} user=matriarch_backup dbname=app") == "1"
    assert two.psql("-c", "SELECT 1", connection=f"{target} user=app password=secret dbname=app") == "1"
    with pytest.raises(Exception, match="returned non-zero"):
        two.psql("-c", "SELECT 1", connection=f"{target} user=app password=wrong dbname=app".replace("\n", ""))
    plain = f"host={one.address} port={box.port} sslmode=disable user=app password=secret dbname=app"
    with pytest.raises(Exception, match="returned non-zero"):
        two.psql("-c", "SELECT 1", connection=plain)


async def test_renewed_certificate_is_loaded_without_restart(box: Box) -> None:
    primary = await box.primary()
    standby = await box.standby(2, primary)
    before = (primary.paths.tls / "tls.crt").read_bytes()
    for member in (primary, standby):
        box.ca.issue(member.instance, member.paths.secret)
        assert await member.server.lifecycle.reload_tls()
        assert not await member.server.lifecycle.reload_tls()
    assert (primary.paths.tls / "tls.crt").read_bytes() != before
    assert (standby.paths.stream / "tls.crt").read_bytes() == (standby.paths.secret / "tls.crt").read_bytes()
    await standby.server.following.cut_stream()
    await standby.server.lifecycle.reload_tls()
    assert not (standby.paths.stream / "tls.key").exists()
    await standby.server.following.attach(standby.upstream(primary))
    await wait_streaming(primary, standby)


async def _count(member: Member, rows: int) -> bool:
    return await _table_exists(member, "t") and await member.value("SELECT count(*) FROM t") == rows


async def _table_exists(member: Member, table: str) -> bool:
    return await member.value("SELECT to_regclass($1)::text", table) is not None


async def _has_senders(member: Member, number: int) -> bool:
    return len(await member.server.queries.replication()) == number


async def _startup_waits(member: Member) -> bool:
    return any("waiting" in processes.title(pid) for pid in member.children("startup"))


async def _has_replayed(member: Member, lsn: int) -> bool:
    status = await member.server.queries.status()
    return status is not None and status.replayed_lsn >= lsn
