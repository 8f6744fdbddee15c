"""The agent keeps WAL replay and autovacuum from filling a volume. The guard inside PostgreSQL sees neither."""

import asyncio
import os
import subprocess
import time
from contextlib import asynccontextmanager
from dataclasses import replace
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import asyncpg
import pytest

from matriarch.agent.state import VolumeState
from matriarch.agent.volume.archived_wal import ArchivedWalCleanup
from matriarch.agent.volume.ballast import Ballast
from matriarch.agent.volume.disk_space import DiskSpaceMonitor
from matriarch.decide.instance.disk_space import MB, Space
from matriarch.postgres.config.preload import SPACE_GUARD, SYNC_WAIT
from tests.postgres.agent.filling import INSERT, SORT, fill_volume
from tests.postgres.pgbox import eventually
from tests.unit.support.agent_fakes import FakeInstance

SPACE = Space(total_bytes=960 * MB)


@pytest.fixture
async def ballast(box):
    """The ballast of orders-2, which gets a volume of its own."""
    volume = box.root / "orders-2" / "v"
    volume.mkdir(parents=True)
    await asyncio.to_thread(subprocess.run, ["mount", "-t", "tmpfs", "-o", "size=960m", "none", volume], check=True)
    try:
        yield Ballast(volume)
    finally:
        for member in box.members:
            member.kill()
        await asyncio.to_thread(subprocess.run, ["umount", "--lazy", volume], check=True)


@pytest.fixture
def xfs_volume(box, tmp_path):
    """The volume of orders-2."""
    image = tmp_path / "image"
    image.touch()
    os.truncate(image, 1024 * MB)
    volume = box.root / "orders-2" / "v"
    volume.mkdir(parents=True)
    subprocess.run(["mkfs.xfs", "-q", image], check=True)
    subprocess.run(["mount", "-o", "loop", image, volume], check=True)
    try:
        yield volume
    finally:
        for member in box.members:
            member.kill()
        subprocess.run(["umount", "--lazy", volume], check=True)
        image.unlink()


@asynccontextmanager
async def running_monitor(member, ballast, role):
    """Run the monitor. A standby learns that its primary has 96 MiB free and still accepts writes."""
    status = {"disk": {"total_bytes": SPACE.total_bytes, "free_bytes": 96 * MB}}
    instance = FakeInstance(
        config=None,
        is_holder=role == "primary",
        server_role=role,
        lease=SimpleNamespace(holder=SimpleNamespace(instance="orders-1"), mode="alone"),
        peers=SimpleNamespace(get=AsyncMock(return_value=status)),
        wake_loop=lambda: None,
        env=SimpleNamespace(instance=member.instance),
        server=member.server,
    )
    monitor = DiskSpaceMonitor(instance, ballast, AsyncMock())
    await monitor.poll()
    task = asyncio.create_task(monitor.run())
    try:
        yield instance
    finally:
        task.cancel()
        await asyncio.wait({task})


async def wait_replayed(primary, standby):
    end = await primary.value("SELECT pg_current_wal_flush_lsn()")
    await eventually(lambda: standby.value("SELECT pg_last_wal_replay_lsn() >= $1", end), "the standby replays")


async def test_standby_that_fills_before_its_primary_replays_the_load_and_the_drop(box, ballast):
    primary = await box.primary()
    standby = await box.standby(2, primary)
    await primary.sql("CREATE TABLE big (x text STORAGE PLAIN) WITH (fillfactor = 10)")
    await wait_replayed(primary, standby)
    async with running_monitor(standby, ballast, "standby"):
        fill_volume(standby, leave=30 * MB)
        await asyncio.sleep(3)  # longer than the poll interval
        await primary.sql("INSERT INTO big SELECT repeat('x', 800) FROM generate_series(1, 5000)")  # 39 MiB
        await wait_replayed(primary, standby)
        assert await standby.value("SELECT count(*) FROM big") == 5000
        await primary.sql("DROP TABLE big")
        await wait_replayed(primary, standby)
    assert "No space left" not in standby.log.read_text()


async def test_standby_that_is_short_of_space_removes_its_old_wal(box, ballast):
    primary = await box.primary()
    standby = await box.standby(2, primary, parameters={"wal_keep_size": "0", "wal_recycle": "off"})
    for number in range(4):
        await primary.sql(f"CREATE TABLE t{number} ()")
        await primary.sql("SELECT pg_switch_wal()")
    await primary.sql("CHECKPOINT")
    await wait_replayed(primary, standby)
    async with running_monitor(standby, ballast, "standby"):
        fill_volume(standby, leave=70 * MB)
        await eventually(lambda: ballast.measure()[1] > 100 * MB, "old WAL is removed", within=20)


async def test_standby_gets_back_the_space_that_xfs_preallocated_for_a_growing_table(xfs_volume):
    ballast = Ballast(xfs_volume)
    server = Mock(quorum=AsyncMock(), handle=SimpleNamespace(children=lambda _: []))
    standby = SimpleNamespace(instance="orders-2", server=server)
    with (xfs_volume / "table").open("wb", buffering=0) as table, (xfs_volume / "filler").open("wb") as filler:
        while os.fstat(table.fileno()).st_blocks * 512 - table.tell() < 60 * MB:
            table.write(bytes(MB))
        os.fsync(table.fileno())
        os.posix_fallocate(filler.fileno(), 0, ballast.measure()[1] - 11 * MB)
        async with running_monitor(standby, ballast, "standby"):
            assert ballast.measure()[1] > 64 * MB


async def test_autovacuum_of_a_rolled_back_load_leaves_space_for_queries(box, ballast):
    primary = await box.primary(
        2,
        preload=(SYNC_WAIT, "pg_stat_statements", SPACE_GUARD),
        parameters={"autovacuum_naptime": "1s", "autovacuum_vacuum_cost_delay": "10ms", "wal_compression": "off"},
        reserved_bytes=SPACE.reserved_bytes,
    )
    await primary.server.slots.ensure_slots({"matriarch_3": None})  # a full replica, which receives no WAL
    await primary.sql("CREATE TABLE big (x text STORAGE PLAIN) WITH (autovacuum_enabled = off)")
    await primary.sql(f"DO $$ BEGIN {INSERT.format(rows=20_000)}; ROLLBACK; END $$")
    await primary.sql("CHECKPOINT")
    fill_volume(primary, leave=71 * MB)
    async with running_monitor(primary, ballast, "primary"):
        await primary.sql("ALTER TABLE big RESET (autovacuum_enabled)")
        await eventually(lambda: "terminating autovacuum" in primary.log.read_text(), "autovacuum is stopped")
        assert await primary.value(SORT.format(rows=8000)) == 8000
        assert ballast.measure()[1] > 32 * MB
        await primary.sql("DROP TABLE big")


async def test_load_that_fits_on_xfs_is_not_refused_and_stops_no_other_writer(box, xfs_volume):
    """XFS doubles a file's space at each power of two. At 256 MiB, that just fits."""
    ballast = Ballast(xfs_volume)
    primary = await box.primary(
        2, preload=(SYNC_WAIT, SPACE_GUARD), parameters={"autovacuum": "off"}, reserved_bytes=SPACE.reserved_bytes
    )
    await primary.sql("CREATE UNLOGGED TABLE big (x text STORAGE PLAIN)")
    await primary.sql("CREATE TABLE other (id int)")
    async with running_monitor(primary, ballast, "primary") as instance:
        await primary.sql(INSERT.format(rows=60_000))  # 234 MiB
        fill_volume(primary, leave=270 * MB)
        load = asyncio.create_task(primary.sql(INSERT.format(rows=25_000)))
        session = await primary.connect()
        while not load.done():
            await session.execute("INSERT INTO other VALUES (1)")
            assert not instance.volume.space.writes_stopped
        await session.close()
        await load
        with pytest.raises(asyncpg.DiskFullError):
            await primary.sql(INSERT.format(rows=60_000))


@pytest.mark.parametrize("role", ["primary", "standby"])
async def test_archived_wal_is_freed_without_waiting_for_a_checkpoint(box, ballast, role):
    """The image's archive_command fails without an archiver. The standby has lost its stream, as a full one does."""
    parameters = {"wal_keep_size": "0", "max_wal_size": "2GB", "min_wal_size": "1GB", "checkpoint_timeout": "1h"}
    if role == "primary":
        member = primary = await box.primary(2, parameters=parameters, archive="on")
    else:
        primary = await box.primary()
        member = await box.standby(2, primary, parameters=parameters, archive="on")
    for number in range(8):
        await primary.sql(f"CREATE TABLE t{number} ()")
        await primary.sql("SELECT pg_switch_wal()")
    if role == "standby":
        await primary.sql("CHECKPOINT")
        await wait_replayed(primary, member)
        await member.sql("CHECKPOINT")
        await member.server.following.cut_stream()
    fill_volume(member, leave=24 * MB)
    await member.server.lifecycle.configure(replace(member.settings, read_only=True))
    volume = VolumeState(space=replace(SPACE, state="full", writes_stopped=True), archive={"stored": 0})
    cleanup = ArchivedWalCleanup(FakeInstance(server=member.server, server_role=role, volume=volume))

    async def has_space():
        await cleanup.poll(time.monotonic())
        return ballast.measure()[1] > 100 * MB

    assert not await has_space(), "WAL that is not archived stays"
    for mark in (member.paths.pgdata / "pg_wal" / "archive_status").glob("*.ready"):
        mark.rename(mark.with_suffix(".done"))
    await eventually(has_space, "the archived WAL is removed", within=15)
