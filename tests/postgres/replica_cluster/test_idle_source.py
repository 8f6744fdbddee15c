"""An idle primary with the real agent, canary and archiver, and a site that follows its archive.

`IDLE_MINUTES` lengthens the idle period.
"""

import asyncio
import os
import time
from contextlib import closing

import pytest

from matriarch.agent.clock import SECOND, boottime
from matriarch.agent.primary.canary_probe import CanaryProbe
from matriarch.agent.replica_cluster import source_follower
from matriarch.agent.status import instance_status
from matriarch.postgres.config import settings
from tests.postgres.archive.archivebed import CLIENT
from tests.postgres.backup.conftest import s3server, short_folder, tools
from tests.postgres.pgbox import eventually
from tests.postgres.replica_cluster.far_site import far, follow_archive_only

__all__ = ["far", "s3server", "short_folder", "tools"]

IDLE_SECONDS = 60 * float(os.environ.get("IDLE_MINUTES", "1.5"))


async def run_canary(server):
    with closing(CanaryProbe(server, 0, boottime())) as probe:
        while True:
            await asyncio.sleep(0.5)
            probe.poll(boottime(), 0)


@pytest.mark.timeout(IDLE_SECONDS + 300)
async def test_neither_idle_time_nor_writes_close_segments(tools, far, monkeypatch):
    home = far.home
    away = far.away
    monkeypatch.setattr(source_follower, "ARCHIVE_IDLE_LIMIT", 70 * SECOND)
    # Relative to the data directory, so that each site reaches its own archiver.
    command = f"{CLIENT} --socket ../../{home.member.paths.run.name}/archive.sock push %p %f"
    monkeypatch.setitem(settings._ARCHIVE["on"], "archive_command", command)
    monkeypatch.setitem(settings._ARCHIVE["on"], "autovacuum", "off")  # Its first rounds write to the new catalogs.
    home.instance.settings.applied = None
    canary = asyncio.create_task(run_canary(home.instance.server))
    try:
        await home.member.sql("VACUUM ANALYZE")
        await far.back_up()
        follow_archive_only(away)
        await away.start()
        await far.wait_replaying()
        await far.insert_row(1)
        await eventually(lambda: away.instance.standby.source_idle_until, "the first idle record", within=150)

        before = far.source_wal_files()
        await asyncio.sleep(IDLE_SECONDS)
        segments = len(far.source_wal_files() - before)
        print(f"{segments} segments in {IDLE_SECONDS / 60:g} idle minutes")
        assert segments <= 4 * IDLE_SECONDS / 3600
        assert time.time() - home.instance.volume.archive["continuous"]["until"] < 60
        assert away.instance.report.site["replays"]
        assert (await instance_status(away.instance))["lag_seconds"] < 70

        before = far.source_wal_files()
        for row in (2, 3, 4):
            await far.insert_row(row, finished=False)
            await far.wait_row_count(row)
        assert far.source_wal_files() == before, "the other site has replayed slices"

        # Its own archive takes the unfinished segment neither for a whole one nor for damage.
        status = away.instance.volume.archive
        open_segment = await home.member.value("SELECT pg_walfile_name(pg_current_wal_lsn())")
        assert open_segment not in far.replica_wal_files()
        assert (status["error"], status["damaged"]) == ("", [])
        assert not (away.member.paths.pgdata.parent / "damaged-wal").exists()
        await far.insert_row(5)
        await eventually(lambda: open_segment in far.replica_wal_files(), "its copy of the whole segment", within=90)

        # A forced promotion gets the last slice first.
        await far.insert_row(6, finished=False)
        written = time.time()
        await eventually(lambda: home.instance.volume.archive["complete_until"] > written, "a slice", within=40)
        canary.cancel()
        await home.crash()
        away.configure_replica(enabled=False, forced=True)
        await away.wait_primary()
        assert await away.count() == 6
    finally:
        canary.cancel()
