"""A backup has its own copy of the WAL from while it ran, so damage to that WAL in the archive stops no restore."""

from __future__ import annotations

from pathlib import Path

import pytest

from matriarch.backup.postgresql.basebackup import backup
from matriarch.jobs.spec import RecoveryTarget, WalPoint
from matriarch.repository.spec import LocalStore, StoreSpec
from tests.postgres.archive.archivebed import (
    ARCHIVER_DIR,
    SERVER_DIR,
    Archiver,
    configure_archiving,
    pending_wal_files,
    wait_until,
)
from tests.postgres.archive.volumes import World, inspect_volume, volume_in
from tests.postgres.backup.bed import Postgres
from tests.postgres.backup.physbed import physical_backup

pytestmark = pytest.mark.timeout(240)


@pytest.mark.usefixtures("tools")
def test_a_damaged_segment_inside_the_backup_is_read_from_the_backup(short_folder: Path, tmp_path: Path, monkeypatch):
    place = short_folder / "own"
    place.mkdir()
    server = Postgres(place / SERVER_DIR).create()
    server.stop()
    store = StoreSpec(local=LocalStore(path=str(tmp_path)))
    archiver = Archiver.create(place / ARCHIVER_DIR, store, server.folder / "data")
    configure_archiving(server, archiver, "track_commit_timestamp = on")
    read_control = backup.read_control

    def write_a_segment_first(pgdata):
        server.sql("INSERT INTO marks VALUES (0)", "SELECT pg_switch_wal()")
        return read_control(pgdata)

    monkeypatch.setattr(backup, "read_control", write_a_segment_first)
    archiver.start()
    server.start()
    try:
        server.sql("CREATE TABLE marks (n int)")
        opened = physical_backup(archiver.store, server)
        server.sql("INSERT INTO marks VALUES (1)")
        ((lsn,),) = server.sql("SELECT pg_switch_wal()::text")
        wait_until(lambda: not pending_wal_files(server), "all is archived")
    finally:
        server.stop()
        archiver.stop()
    first, *later = opened.body.physical.wal
    assert later
    (file,) = tmp_path.rglob(f"{first}.zst*")
    content = bytearray(file.read_bytes())
    content[-1] ^= 1
    file.chmod(0o600)
    file.write_bytes(content)

    volume = volume_in(place)
    result = World(place, archiver, opened, {}, WalPoint(timeline=1, lsn=lsn)).run(
        RecoveryTarget(kind="latest"), volume
    )

    assert result.ok, result.message
    marks, _ = inspect_volume(volume)
    assert marks == [0, 1]
