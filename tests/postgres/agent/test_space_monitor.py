"""The agent keeps WAL replay and autovacuum from filling a volume. The guard inside PostgreSQL sees neither."""

import asyncio
import os
import subprocess
from contextlib import asynccontextmanager
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest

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
def xfs_volume(tmp_path):
    image = tmp_path / "image"
    image.touch()
    os.truncate(image, 1024 * MB)
    volume = tmp_path / "volume"
    volume.mkdir()
    subprocess.run(["mkfs.xfs", "-q", image], check=True)
    subprocess.run(["mount", "-o", "loop", image, volume], check=True)
    try:
        yield volume
    finally:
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
        yield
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
