"""Which WAL counts as idle, and recovery to a time that only the idle record covers."""

import subprocess
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from matriarch.agent.postgres.status import _CANARY
from matriarch.backup.postgresql.wal_archive.idle_record import IDLE_RECORD, write_idle_record
from matriarch.backup.postgresql.wal_archive.key_rotation import rotate
from matriarch.backup.postgresql.wal_archive.restorable import restorable
from matriarch.jobs.spec import RecoveryTarget
from matriarch.repository.crypto.keys import Kek
from matriarch.settings.store_url import parse_store
from tests.postgres.archive.archivebed import (
    ARCHIVER_DIR,
    FETCHER_DIR,
    KEY,
    SERVER_DIR,
    Archiver,
    configure_archiving,
    inspect_open_segment,
    pending_wal_files,
    wait_until,
)
from tests.postgres.archive.volumes import World, inspect_volume, volume_in
from tests.postgres.backup.bed import Postgres
from tests.postgres.backup.commands import matriarch
from tests.postgres.backup.physbed import physical_backup, start_restored_server
from tests.postgres.drill.drillbed import run_checked_drill

pytestmark = pytest.mark.timeout(240)
SWITCH = "SELECT pg_switch_wal()"


@pytest.fixture
def source(place):
    """A running server and its archiver."""
    (place / "store").mkdir()
    server = Postgres(place / SERVER_DIR).create()
    server.stop()
    archiver = Archiver.create(place / ARCHIVER_DIR, parse_store(str(place / "store"), None), server.folder / "data")
    configure_archiving(
        server, archiver, "track_commit_timestamp = on", "max_prepared_transactions = 1", "wal_log_hints = on"
    )
    archiver.start()
    server.start()
    try:
        server.sql("CREATE TABLE marks (n int)", "CREATE SEQUENCE numbers")
        yield server, archiver
    finally:
        server.stop()
        archiver.stop()


def test_only_the_canary_reads_and_checkpoints_are_idle(source):
    server, _ = source
    for statements in (
        (SWITCH, "INSERT INTO marks VALUES (1)"),
        (SWITCH, "SET synchronous_commit = off", "INSERT INTO marks VALUES (2)"),
        (SWITCH, "SELECT nextval('numbers')"),
        (SWITCH, "SELECT pg_create_restore_point('point')"),
        (SWITCH, "SELECT pg_logical_emit_message(false, 'outbox', 'canary')"),
        ("BEGIN", "INSERT INTO marks VALUES (3)", SWITCH, "COMMIT"),
        ("BEGIN", "INSERT INTO marks VALUES (4)", "PREPARE TRANSACTION 'p'", SWITCH, "COMMIT PREPARED 'p'"),
        ("SELECT pg_logical_emit_message(false, 'spans two segments', repeat('x', 17000000))",),
    ):
        server.sql(*statements)
        assert inspect_open_segment(server) is None, statements

    server.sql(SWITCH, *[_CANARY] * 200, "CHECKPOINT", "SELECT * FROM marks")
    assert datetime.now(UTC) <= inspect_open_segment(server).until <= datetime.now(UTC)


def backup_of_a_replica(server, store, folder):
    """Return a backup that ends in the primary's open segment."""
    folder.mkdir()
    clone = ["pg_basebackup", "-R", "-c", "fast", "-D", folder / "data", "-d", f"host={server.folder} user=postgres"]
    subprocess.run(clone, check=True, capture_output=True)
    with (folder / "data" / "postgresql.conf").open("a") as file:
        file.write(f"unix_socket_directories = '{folder}'\n")
    replica = Postgres(folder).start()
    try:
        ((lsn,),) = server.sql(_CANARY, "CHECKPOINT", _CANARY, "SELECT pg_current_wal_flush_lsn()::text")
        wait_until(lambda: replica.sql(f"SELECT pg_last_wal_replay_lsn() >= '{lsn}'")[0][0], "the replica catches up")
        return physical_backup(store, replica)
    finally:
        replica.stop()


@pytest.mark.parametrize("base", ["primary", "replica"])
def test_recovery_into_the_idle_period_from_the_store_alone(source, place, base):
    server, archiver = source
    store = archiver.store

    # Archive two commits. The server is idle afterwards.
    backup = physical_backup(archiver.store, server)
    ((between_commits,),) = server.sql("INSERT INTO marks VALUES (1)", "SELECT clock_timestamp()")
    server.sql("INSERT INTO marks VALUES (2)", SWITCH)
    if base == "replica":
        backup = backup_of_a_replica(server, store, place / "s")
    wait_until(lambda: not pending_wal_files(server), "all is archived")
    idle_time = datetime.now(UTC)
    record = inspect_open_segment(server)
    world = World(place, archiver, backup, {}, None)

    def recover(time, volume=None):
        return world.run(RecoveryTarget(kind="time", value=time.isoformat()), volume)

    # A record that cannot be trusted does not extend the recovery window.
    write_idle_record(archiver.repository(keys=()), record)
    assert recover(idle_time).reason == "TargetTooLate", "an unencrypted record may be forged"
    store.put(IDLE_RECORD.key(encrypted=True), b"damaged")
    assert recover(idle_time).reason == "TargetTooLate"
    write_idle_record(archiver.repository(), replace(record, segment=f"{record.segment[:-2]}FF"))
    assert recover(idle_time).reason == "TargetTooLate", "segments before the record are missing"

    # A valid record extends it up to the record's time, and no further.
    write_idle_record(archiver.repository(), record)
    assert recover(record.until + timedelta(seconds=1)).reason == "TargetTooLate"
    volume = volume_in(place)
    assert recover(idle_time, volume).ok
    assert inspect_volume(volume)[0] == [1, 2]

    # The record survives a key rotation.
    new_key = Kek.generate()
    rotate(store, [KEY], new_key)
    assert restorable(store, [new_key]).windows[-1][1] == record.until

    # Directories that the command has restored stop at their targets, even if more WAL is archived before they start.
    fetcher = archiver.fetch_mode(place / FETCHER_DIR, server.folder / "data").start()
    try:
        for name, time in (("idle", idle_time), ("between", between_commits)):
            restore_options = (
                "--store",
                str(place / "store"),
                "--to-directory",
                str(place / name / "data"),
                "--wal-archive",
            )
            matriarch(
                "restore",
                *restore_options,
                "--restore-command",
                fetcher.command("fetch"),
                "--target-time",
                time.isoformat(),
            )
        server.sql("INSERT INTO marks VALUES (3)", SWITCH)
        wait_until(lambda: not pending_wal_files(server), "a later write is archived")
        for name, expected in (("idle", [(1,), (2,)]), ("between", [(1,)])):
            restored = start_restored_server(place / name)
            try:
                assert restored.sql("SELECT n FROM marks ORDER BY n") == expected
            finally:
                restored.stop()
    finally:
        fetcher.stop()


def test_a_drill_does_not_count_the_idle_period_as_lost(source, place, tmp_path):
    server, archiver = source
    opened = physical_backup(archiver.store, server)
    server.sql("INSERT INTO marks VALUES (1)", SWITCH, "SELECT pg_sleep(0.1)")
    wait_until(lambda: not pending_wal_files(server), "all is archived")
    record = inspect_open_segment(server)
    write_idle_record(archiver.repository(), record)
    result = run_checked_drill(parse_store(str(place / "store"), None), tmp_path / "drill", opened, archive=True)
    assert result.ok, result.message
    expected = datetime.fromisoformat(result.drill.started) - record.until
    assert result.drill.age == pytest.approx(expected.total_seconds(), abs=0.01)


def test_the_archiver_returns_its_memory_after_a_burst(source):
    server, archiver = source

    def private_mib():
        status = Path(f"/proc/{archiver.process.pid}/status").read_text()
        private_kib = int(status.partition("RssAnon:")[2].split()[0])
        return private_kib >> 10

    before = private_mib()
    server.sql(*["INSERT INTO marks VALUES (1)", SWITCH] * 8)
    wait_until(lambda: not pending_wal_files(server), "all is archived")

    # The margin is less than the 16 MiB of one segment.
    wait_until(lambda: private_mib() < before + 12, "the buffers are freed", within=15)
