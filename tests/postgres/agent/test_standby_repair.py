"""Test the lightweight replica repairs on a real standby, and the ballast on a full file system."""

from __future__ import annotations

import asyncio
import os
import signal
import subprocess
from collections.abc import Awaitable, Callable, Iterator
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Any

import asyncpg
import pytest

from matriarch.agent.clock import boottime
from matriarch.agent.member_files import MemberFiles
from matriarch.agent.standby.connection_probe import ConnectionProbe
from matriarch.agent.state import SettingsState
from matriarch.agent.volume import last_good_config
from matriarch.agent.volume.ballast import Ballast
from matriarch.common.errors import Unavailable
from matriarch.postgres.lsn import SEGMENT_SIZE
from tests.postgres.pgbox import Box, Member, eventually, wait_streaming
from tests.unit.support.agent_fakes import FakeInstance

pytestmark = pytest.mark.timeout(240)


async def test_wal_receiver_can_be_restarted(box: Box) -> None:
    primary = await box.primary()
    standby = await box.standby(2, primary)
    (before,) = standby.children("walreceiver")
    assert await standby.server.repair.restart_receiver()
    await eventually(lambda: standby.children("walreceiver") not in ([], [before]), "a new receiver")
    await wait_streaming(primary, standby)
    (stuck,) = standby.children("walreceiver")
    os.kill(stuck, signal.SIGSTOP)
    try:
        assert not await standby.server.repair.restart_receiver(timeout=0.5), "a frozen process cannot exit"
    finally:
        os.kill(stuck, signal.SIGCONT)


async def test_frozen_postmaster_is_detected_and_resumed(box: Box) -> None:
    """The agent's session and the WAL stream keep working while the postmaster is frozen."""
    primary = await box.primary()
    standby = await box.standby(2, primary, parameters={"shared_buffers": "16MB", "log_min_messages": "info"})
    probe = ConnectionProbe(FakeInstance(server=standby.server, server_role="standby"))  # type: ignore[arg-type]  # partial fake

    async def frozen() -> bool:
        await asyncio.sleep(0.5)
        return probe.poll(boottime()) > 0

    held = []
    with suppress(asyncpg.TooManyConnectionsError):  # a server without free connections is not frozen
        while True:
            held.append(await standby.connect())
    for _ in range(16):
        assert not await frozen()
    log_before = standby.log.read_text()
    postmaster = standby.server.postmaster()
    assert postmaster is not None
    os.kill(postmaster, signal.SIGSTOP)
    lsn = await primary.server.quorum.write_record()
    await eventually(lambda: _has_replayed(standby, lsn), "it streams and answers")
    await eventually(frozen, "the freeze is detected")
    standby.server.repair.resume_postmaster()
    await eventually(lambda: _is_false(frozen), "the postmaster resumes")
    assert standby.log.read_text() == log_before, "probes must not appear in the server log"
    for session in held:
        await session.close()


async def test_paused_replay_is_detected_and_resumed(box: Box) -> None:
    primary = await box.primary()
    standby = await box.standby(2, primary)
    status = await standby.server.repair.replay_status()
    assert (status.paused, status.max_delay_ms) == (False, 30000)

    async def at_end() -> bool:
        return (await standby.server.repair.replay_status()).at_end

    await eventually(at_end, "it waits for WAL")
    await standby.sql("SELECT pg_wal_replay_pause()")
    assert (await standby.server.repair.replay_status()).paused
    assert await standby.server.repair.settings_below_primary() == ()
    await standby.server.repair.resume_replay()
    assert not (await standby.server.repair.replay_status()).paused


async def test_delayed_standby_neither_blocks_vacuum_nor_cancels_readers(box: Box) -> None:
    """With feedback, the primary would retain dead rows for as long as the standby's delay."""
    primary = await box.primary()
    standby = await box.standby(2, primary, parameters={"shared_buffers": "16MB", "max_standby_streaming_delay": "1s"})
    await primary.sql("CREATE TABLE t AS SELECT generate_series(1, 1000) AS i")
    has_xmin = "SELECT xmin IS NOT NULL FROM pg_replication_slots WHERE slot_name = $1 AND active"

    async def kept() -> bool:
        return bool(await primary.value(has_xmin, standby.slot))

    await eventually(kept, "the primary keeps rows for it")
    await eventually(lambda: standby.value("SELECT to_regclass('t') IS NOT NULL"), "it has the table")
    await standby.server.lifecycle.configure(replace(standby.settings, delay=1, feedback=False))
    reader = await standby.connect()
    await reader.execute("BEGIN ISOLATION LEVEL REPEATABLE READ")
    assert await reader.fetchval("SELECT count(*) FROM t") == 1000
    await eventually(lambda: _is_false(kept), "the slot's xmin is cleared")
    for _ in range(4):
        await primary.sql("DELETE FROM t WHERE i % 2 = 0")
        await primary.sql("UPDATE t SET i = i + 1")
        await primary.sql("VACUUM t")
        await asyncio.sleep(1)
        assert not await kept()
    assert await reader.fetchval("SELECT count(*) FROM t") == 1000
    await reader.close()
    lsn = await primary.server.quorum.write_record()
    await eventually(lambda: _has_replayed(standby, lsn), "replay continues after the reader leaves")


async def _is_false(check: Callable[[], Awaitable[bool]]) -> bool:
    return not await check()


async def test_wal_retained_for_other_members_is_released(box: Box) -> None:
    primary = await box.primary()
    standby = await box.standby(2, primary, parameters={"shared_buffers": "16MB", "wal_keep_size": "0"})
    await standby.server.slots.ensure_slots({"matriarch_3": None})
    for _ in range(6):
        await primary.sql("SELECT pg_switch_wal(), pg_logical_emit_message(false, 'x', repeat('x', 100000))")
    await primary.sql("CHECKPOINT")
    lsn = await primary.server.quorum.write_record()
    await eventually(lambda: _has_replayed(standby, lsn), "it is replayed")
    before = await standby.server.repair.oldest_wal_lsn()
    await standby.server.repair.release_retained_wal()
    assert await standby.server.slots.member_slots() == []
    assert await standby.server.repair.oldest_wal_lsn() > before
    assert (await standby.server.repair.oldest_wal_lsn()) % SEGMENT_SIZE == 0


async def test_settings_that_prevent_startup_are_identified(box: Box) -> None:
    primary = await box.primary()
    standby = await box.standby(2, primary)
    files = MemberFiles(standby.paths.volume / "member")
    agent: Any = FakeInstance(server=standby.server, files=files, settings=SettingsState(last_good=None))
    last_good_config.record_good_start(agent)
    assert await standby.server.lifecycle.stop("fast")
    await standby.server.lifecycle.configure(replace(standby.settings, preload=("nowhere",)))
    with pytest.raises(Unavailable, match="exited during startup"):
        await standby.server.lifecycle.start_standby(standby.upstream(primary))
    assert await last_good_config.changed_parameters(agent) == ("shared_preload_libraries",)
    await eventually(files.settings, "it is on the volume")
    after_a_restart: Any = FakeInstance(server=standby.server, files=files, settings=SettingsState(last_good=None))
    assert await last_good_config.changed_parameters(after_a_restart) == ("shared_preload_libraries",)
    await standby.server.lifecycle.configure(standby.settings)
    await standby.server.lifecycle.start_standby(standby.upstream(primary))
    assert await last_good_config.changed_parameters(agent) == ()


async def _has_replayed(member: Member, lsn: int) -> bool:
    status = await member.server.queries.status()
    return status is not None and status.replayed_lsn >= lsn


async def test_startup_process_title_is_reported(box: Box) -> None:
    primary = await box.primary()
    standby = await box.standby(2, primary)
    await eventually(lambda: "recovering" in standby.server.repair.startup_process()[0], "a title")
    assert primary.server.repair.startup_process() == ("", 0.0)


async def test_long_replay_is_distinguished_from_blocked_replay(box: Box) -> None:
    primary = await box.primary()
    standby = await box.standby(2, primary)
    await primary.sql("CREATE DATABASE big")
    await primary.sql("CREATE TABLE t AS SELECT repeat('x', 1000) AS x FROM generate_series(1, 150000)", database="big")
    await primary.sql("CREATE TABLE t (i int)")

    async def replaying() -> bool:
        return (await standby.server.repair.replay_status()).replaying

    async def behind() -> bool:
        return bool(await standby.value("SELECT pg_last_wal_replay_lsn() < pg_last_wal_receive_lsn()"))

    await eventually(lambda: standby.value("SELECT to_regclass('t') IS NOT NULL"), "it caught up")
    assert [await replaying() for _ in range(20)].count(True) <= 1, "it waits for WAL"
    copy = asyncio.create_task(primary.sql("CREATE DATABASE copy TEMPLATE big STRATEGY file_copy", database="postgres"))
    await eventually(replaying, "it copies")
    await copy
    await eventually(
        lambda: standby.value("SELECT count(*) > 0 FROM pg_database WHERE datname = 'copy'"), "it is copied"
    )
    assert standby.server.repair.startup_process()[1] > 0
    reader = await standby.connect()
    async with reader.transaction(isolation="repeatable_read"):
        await reader.fetch("SELECT * FROM t")
        await primary.sql("DROP TABLE t")
        await eventually(behind, "a reader holds it up")
        await asyncio.sleep(0.5)
        assert [await replaying() for _ in range(20)].count(True) <= 1
        assert await behind()
    await reader.close()


@pytest.fixture
def small_volume(tmp_path: Path) -> Iterator[Path]:
    """Mount a real 64 MiB file system that a test can fill."""
    mount_point = tmp_path / "volume"
    mount_point.mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=64m", "none", mount_point], check=True)
    yield mount_point
    subprocess.run(["umount", mount_point], check=True)


def _fill_volume(mount_point: Path) -> None:
    with (mount_point / "greedy").open("ab", buffering=0) as file:
        size = 1 << 20
        while size:
            try:
                file.write(b"\0" * size)
            except OSError:
                size //= 4


def test_read_only_volume_is_detected(small_volume: Path) -> None:
    reserve = Ballast(small_volume)
    MemberFiles(small_volume / "member", reserve)
    assert not reserve.is_read_only()
    subprocess.run(["mount", "-o", "remount,ro", small_volume], check=True)
    assert reserve.is_read_only()


def test_a_promise_fits_on_a_full_volume(small_volume: Path) -> None:
    reserve = Ballast(small_volume)
    files = MemberFiles(small_volume / "member", reserve)
    files.write_promise(1)
    reserve.make(32 << 20)
    reserve.allocate_agent_reserve()
    total, free, ballast = reserve.measure()
    assert (total, ballast) == (64 << 20, 32 << 20)
    assert free < 32 << 20
    _fill_volume(small_volume)
    assert reserve.measure()[1] == 0
    bare = MemberFiles(small_volume / "member")
    with pytest.raises(OSError, match="No space left"):
        bare.write_promise(2)
    files.write_promise(2)
    assert files.promise() == 2
    reserve.release()
    assert reserve.measure()[1] >= 31 << 20
    with pytest.raises(OSError, match="No space left"):
        reserve.make(40 << 20)
    assert not reserve.ballast.exists(), "nothing is left of a ballast that does not fit"


async def test_backup_role_has_own_isolation_level_and_reserved_connections(box: Box) -> None:
    """Standbys reject `serializable`, and clients may use up all unreserved connections."""
    primary = await box.primary(parameters={"default_transaction_isolation": "serializable"})
    await primary.server.bootstrap.bootstrap_sql("app", "app", "secret", None)
    query = "SELECT setconfig::text FROM pg_db_role_setting WHERE setrole = 'matriarch_backup'::regrole"
    assert "default_transaction_isolation=read committed" in await primary.value(query)
    assert await primary.value("SELECT pg_has_role('matriarch_backup', 'pg_use_reserved_connections', 'USAGE')")
    assert int(await primary.value("SHOW reserved_connections")) > 0
