"""After a key is replaced, archiving continues, and the new key recovers what the store check reports."""

from __future__ import annotations

import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from matriarch.backup.postgresql.wal_archive.expire import plan_expiry
from matriarch.backup.postgresql.wal_archive.key_rotation import rotate
from matriarch.backup.postgresql.wal_archive.maintenance import maintain_store
from matriarch.jobs.result import MaintenanceResult
from matriarch.jobs.spec import MaintenanceTask, RecoveryTarget, WalPoint
from matriarch.repository.crypto.keys import Kek
from matriarch.repository.spec import ExpectedStore, StoreSpec
from tests.postgres.archive.archivebed import (
    ARCHIVER_DIR,
    KEY,
    SERVER_DIR,
    Archiver,
    configure_archiving,
    pending_wal_files,
    wait_until,
)
from tests.postgres.archive.volumes import World, inspect_volume, volume_in
from tests.postgres.backup.bed import Postgres
from tests.postgres.backup.physbed import physical_backup

NEW_KEY = Kek.of(bytes(range(100, 132)))


@pytest.fixture
def archiving(place: Path, store: StoreSpec) -> Iterator[tuple[Postgres, Archiver]]:
    server = Postgres(place / SERVER_DIR).create()
    server.stop()
    archiver = Archiver.create(place / ARCHIVER_DIR, store, server.folder / "data")
    configure_archiving(server, archiver, "track_commit_timestamp = on")
    archiver.start()
    server.start()
    yield server, archiver
    server.stop()
    archiver.stop()


def start_next_timeline(server: Postgres) -> None:
    server.stop()
    (server.folder / "data" / "standby.signal").touch()
    server.start()
    server.sql("SELECT pg_promote()")


def check(server: Postgres, archiver: Archiver, key: Kek = NEW_KEY) -> MaintenanceResult:
    server.sql("SELECT pg_logical_emit_message(true, 'mark', '')", "SELECT pg_switch_wal()")
    wait_until(lambda: not pending_wal_files(server), "all is archived")
    return maintain_store(archiver.store, (key,), MaintenanceTask(expected=ExpectedStore(), wal=True))


def test_recovery_window_holds_only_what_the_new_key_opens(archiving: tuple[Postgres, Archiver]) -> None:
    server, archiver = archiving
    start_next_timeline(server)
    old = physical_backup(archiver.store, server, key=KEY).body
    assert [base.id for base in check(server, archiver, KEY).wal.bases] == [old.id]

    (archiver.folder / "keys" / "k").write_bytes(NEW_KEY.secret)
    report = check(server, archiver)
    assert (report.other_keys, report.lost, report.wal.bases, report.wal.windows) == ({KEY.id: 1}, (), (), ())

    new = physical_backup(archiver.store, server, key=NEW_KEY).body
    report = check(server, archiver)
    assert ([base.id for base in report.wal.bases], len(report.wal.windows), report.wal.gaps) == ([new.id], 1, ())

    rotate(archiver.store, (KEY,), NEW_KEY)
    report = check(server, archiver)
    assert (report.other_keys, report.wal.bases[0].id, report.wal.gaps) == ({}, old.id, ())


@pytest.mark.timeout(240)
@pytest.mark.parametrize("store", ["s3"], indirect=True)
def test_new_key_alone_recovers_after_a_restart_on_a_later_timeline(
    archiving: tuple[Postgres, Archiver], place: Path
) -> None:
    server, archiver = archiving
    server.sql("CREATE TABLE marks (n int)", "INSERT INTO marks VALUES (0)")
    start_next_timeline(server)
    old = physical_backup(archiver.store, server, key=KEY)
    server.sql("INSERT INTO marks VALUES (1)")
    check(server, archiver, KEY)

    # The new process does not have the key of this timeline's history file.
    archiver.stop()
    (archiver.folder / "keys" / "k").write_bytes(NEW_KEY.secret)
    archiver.start()
    check(server, archiver)
    new = physical_backup(archiver.store, server, key=NEW_KEY)
    for number in (2, 3):
        server.sql(f"INSERT INTO marks VALUES ({number})")
    commits = dict(server.sql("SELECT n, pg_xact_commit_timestamp(xmin) FROM marks"))
    time.sleep(1)  # The window ends at the upload time, which S3 rounds down to a second.
    check(server, archiver)

    def recover(backup, target: RecoveryTarget) -> list[int]:
        world = World(place, archiver, backup, commits, WalPoint(timeline=2, lsn="0/0"))
        volume = volume_in(place)
        result = world.run(target, volume)
        assert result.ok, result.message
        return inspect_volume(volume)[0]

    assert recover(new, RecoveryTarget(kind="time", value=commits[2].isoformat())) == [0, 1, 2]
    assert recover(new, RecoveryTarget(kind="latest")) == [0, 1, 2, 3]

    start_next_timeline(server)
    server.sql("INSERT INTO marks VALUES (4)")
    check(server, archiver)
    assert recover(new, RecoveryTarget(kind="latest")) == [0, 1, 2, 3, 4]

    # Even without a recovery window, the unreadable backup keeps its WAL. It recovers once the old key is back.
    unneeded = plan_expiry(archiver.store, (NEW_KEY,), None).plan.gone
    assert unneeded == plan_expiry(archiver.store, (NEW_KEY, KEY), None).plan.gone
    rotate(archiver.store, (KEY,), NEW_KEY)
    assert recover(old, RecoveryTarget(kind="latest")) == [0, 1, 2, 3, 4]
