"""A recovery never ends silently at a segment that the archiver skipped, or at a damaged record."""

import asyncio
import os
import shutil
import time
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path

import pytest

from matriarch.backup.postgresql.recovery import plan, replica_bootstrap
from matriarch.backup.postgresql.wal_archive.idle_record import write_idle_record
from matriarch.backup.postgresql.wal_archive.listing import read_listing
from matriarch.backup.postgresql.wal_archive.names import following
from matriarch.common.cancellation import StopFlag
from matriarch.common.errors import Refused
from matriarch.common.progress import ProgressTracker
from matriarch.decide.restore.recovery_window import IdleRecord
from matriarch.jobs.drill_spec import DrillTask
from matriarch.jobs.runner import Job
from matriarch.jobs.spec import JobSpec, RecoveryTarget
from matriarch.postgres.lsn import format_lsn
from matriarch.repository.spec import LocalStore, StoreSpec
from tests.postgres.archive.archivebed import (
    ARCHIVER_DIR,
    CLUSTER,
    SERVER_DIR,
    Archiver,
    configure_archiving,
    pending_wal_files,
    wait_until,
)
from tests.postgres.archive.volumes import World, volume_in
from tests.postgres.backup.bed import Postgres
from tests.postgres.backup.physbed import physical_backup

pytestmark = pytest.mark.timeout(300)

LATEST = RecoveryTarget(kind="latest")


@pytest.fixture(scope="module")
def intact(tools, short_folder):
    """A backup, three segments, a promotion, three more segments, and the restore point `late`."""
    place = short_folder / "gaps"
    server = Postgres(place / SERVER_DIR).create()
    server.stop()
    (place / "store").mkdir()
    store = StoreSpec(local=LocalStore(path=str(place / "store")))
    archiver = Archiver.create(place / ARCHIVER_DIR, store, server.folder / "data").start()
    configure_archiving(server, archiver)
    try:
        server.start().sql("CREATE TABLE marks (n int)")
        opened = physical_backup(archiver.store, server)
        for mark in range(6):
            if mark == 3:
                server.stop()
                (server.folder / "data" / "standby.signal").touch()
                server.start().sql("SELECT pg_promote()")
            server.sql(f"INSERT INTO marks VALUES ({mark})", "SELECT pg_switch_wal()")
        last_commit = datetime.now(UTC)
        server.sql("SELECT pg_create_restore_point('late')", "INSERT INTO marks VALUES (6)", "SELECT pg_switch_wal()")
        wait_until(lambda: not pending_wal_files(server), "all is archived")
    finally:
        server.stop()
        archiver.stop()
    return World(place, archiver, opened, {5: last_commit}, None)


@pytest.fixture
def world(intact, tmp_path, monkeypatch):
    """A copy of the intact store that a test may damage. Recoveries do not wait for missing segments."""
    monkeypatch.setattr(plan, "GAP_WAIT", 0.0)
    copy = shutil.copytree(intact.place / "store", tmp_path / "store")
    config = replace(intact.archiver.config, store=StoreSpec(local=LocalStore(path=str(copy))))
    return replace(intact, archiver=Archiver(config, intact.archiver.folder))


def segments_on_timeline(world, timeline):
    return [file for file in read_listing(world.archiver.store).segment_files if file.name.timeline == timeline]


def run_drill(world, place):
    config = world.archiver.config
    task = DrillTask(backup="latest", method="physical", folder=str(place), archive=True, gap_patience=0.0)
    spec = JobSpec(task="drill", cluster=CLUSTER, store=config.store, keys=("k",), drill=task)
    return asyncio.run(Job(spec, config.key_folder).run())


@pytest.mark.parametrize(
    ("timeline", "index"), [(1, -2), (1, -1), (2, 0)], ids=["middle", "last of a timeline", "first of the next"]
)
def test_every_recovery_names_the_gap(world, place, timeline, index):
    gap = segments_on_timeline(world, timeline)[index]
    last = segments_on_timeline(world, 2)[-1]
    world.archiver.store.delete(gap.key)

    # A recent gap may be an upload in flight, so a warning is enough for a restore.
    assert gap.name.text in run_drill(world, place).message
    just_lost = world.run(LATEST, None)
    assert gap.name.text in (just_lost.warnings[0] if just_lost.ok else just_lost.message)

    # A segment that was stored much later proves the gap permanent. Every recovery past it fails.
    an_hour_later = time.time() + 3600
    os.utime(Path(world.archiver.store.address, last.key), (an_hour_later, an_hour_later))
    for target in (
        LATEST,
        RecoveryTarget(kind="time", value=world.commits[5].isoformat()),
        RecoveryTarget(kind="lsn", value=format_lsn(last.name.start)),
        RecoveryTarget(kind="name", value="late"),
    ):
        volume = volume_in(place)
        result = world.run(target, volume)
        assert not result.ok, target
        assert gap.name.text in result.message
        assert not (volume / "pgdata").exists()
    with pytest.raises(Refused, match=gap.name.text):
        replica_bootstrap.copy(world.archiver.config, "", volume_in(place), ProgressTracker(), StopFlag())


def test_a_skipped_last_segment_of_an_idle_cluster_is_a_gap(world):
    last = segments_on_timeline(world, 2)[-1]
    open_segment = following(last.name, 1)[0]
    write_idle_record(world.archiver.repository(), IdleRecord(open_segment.text, datetime.now(UTC)))
    assert world.run(LATEST, None).ok

    world.archiver.store.delete(last.key)
    result = world.run(LATEST, None)
    assert result.reason == "WalMissing"
    assert last.name.text in result.message


def test_a_damaged_record_fails_a_restore_and_a_drill(world, place):
    name = segments_on_timeline(world, 2)[1].name
    repository = world.archiver.repository()
    data = bytearray(repository.get(name))
    data[70] ^= 0xFF  # in the first record
    repository.put(name, data, overwrite=True)
    for result in (world.run(LATEST, volume_in(place)), run_drill(world, place)):
        assert not result.ok
        assert format_lsn(name.start) in result.message
