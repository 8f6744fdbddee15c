"""The replay that all recoveries share: a time before DROP DATABASE, and the disk space that it needs."""

import os
import re
import subprocess
from contextlib import contextmanager
from datetime import UTC, datetime
from itertools import pairwise

import pytest

from matriarch.backup.postgresql.wal_archive.listing import read_listing
from matriarch.backup.postgresql.wal_archive.names import WalName
from matriarch.backup.postgresql.wal_archive.records import read_records
from matriarch.jobs.spec import RecoveryTarget
from matriarch.postgres.lsn import SEGMENT_SIZE, parse_lsn, segment_name
from matriarch.settings.store_url import parse_store
from tests.postgres.archive.archivebed import (
    ARCHIVER_DIR,
    FETCHER_DIR,
    SERVER_DIR,
    Archiver,
    configure_archiving,
    pending_wal_files,
    wait_until,
)
from tests.postgres.archive.volumes import World, inspect_volume, volume_in
from tests.postgres.backup.bed import Postgres
from tests.postgres.backup.commands import matriarch
from tests.postgres.backup.physbed import physical_backup, start_restored_server

SWITCH = "SELECT pg_switch_wal()"
LONG_RECORD = "SELECT pg_logical_emit_message(false, 'spans two segments', repeat('x', 17000000))"


@pytest.fixture
def source(place):
    """A running server with the WAL limit of a 1Gi cluster, and its archiver."""
    (place / "store").mkdir()
    server = Postgres(place / SERVER_DIR).create()
    server.stop()
    archiver = Archiver.create(place / ARCHIVER_DIR, parse_store(str(place / "store"), None), server.folder / "data")
    configure_archiving(server, archiver, "track_commit_timestamp = on", "max_wal_size = 128MB")
    archiver.start()
    server.start()
    try:
        server.sql("CREATE TABLE marks (n int)")
        yield server, archiver
    finally:
        server.stop()
        archiver.stop()


def archive_all(server):
    server.sql(SWITCH)
    wait_until(lambda: not pending_wal_files(server), "all is archived", within=300)


def recover(place, archiver, backup, target, volume, **more):
    return World(place, archiver, backup, {}, None).run(target, volume, **more)


@contextmanager
def small_volume(place, megabytes):
    volume = volume_in(place)
    subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={megabytes}m", "none", volume], check=True)
    try:
        yield volume
    finally:
        subprocess.run(["umount", "--lazy", volume], check=True)


def orders_in(server):
    try:
        return server.sql("SELECT count(*) FROM orders", database="shop")[0][0]
    finally:
        server.stop()


@pytest.mark.parametrize(
    ("before_drop", "upload_time"),
    [
        pytest.param((), None, id="same segment"),
        pytest.param((SWITCH, LONG_RECORD, SWITCH), None, id="segments without commits"),
        pytest.param((SWITCH,), datetime(2020, 1, 1, tzinfo=UTC), id="store's clock behind"),
        pytest.param((SWITCH,), datetime(2100, 1, 1, tzinfo=UTC), id="copied store"),
    ],
)
def test_time_just_before_a_drop_gives_the_database(source, place, before_drop, upload_time):
    server, archiver = source
    server.sql("CREATE DATABASE shop", "CREATE DATABASE dropped_earlier")
    backup = physical_backup(archiver.store, server)
    server.sql("DROP DATABASE dropped_earlier", SWITCH, "INSERT INTO marks VALUES (1)", SWITCH)
    server.sql("CREATE TABLE orders AS SELECT generate_series(1, 5000)", database="shop")
    ((time,),) = server.sql("SELECT clock_timestamp()")
    server.sql(*before_drop, "DROP DATABASE shop", SWITCH, "INSERT INTO marks VALUES (2)")
    archive_all(server)
    if upload_time is not None:
        *earlier, _ = sorted((place / "store" / "wal").rglob("*.enc"))
        for file in earlier:
            os.utime(file, (upload_time.timestamp(),) * 2)

    volume = volume_in(place)
    result = recover(place, archiver, backup, RecoveryTarget(kind="time", value=time.isoformat()), volume)
    assert (result.ok, result.warnings) == (True, ()), result.message
    assert inspect_volume(volume)[0] == [1]
    assert orders_in(Postgres(volume / "s").start()) == 5000

    fetcher = archiver.fetch_mode(place / FETCHER_DIR, server.folder / "data").start()
    try:
        options = ("--wal-archive", "--restore-command", fetcher.command("fetch"), "--target-time", time.isoformat())
        matriarch("restore", "--store", str(place / "store"), "--to-directory", str(place / "r" / "data"), *options)
        assert orders_in(start_restored_server(place / "r")) == 5000
    finally:
        fetcher.stop()


def test_drop_that_had_begun_at_the_target_is_reported(source, place):
    server, archiver = source
    server.sql("CREATE DATABASE shop")
    backup = physical_backup(archiver.store, server)
    server.sql("UPDATE pg_database SET datconnlimit = -2 WHERE datname = 'shop'")  # as an interrupted drop leaves it
    archive_all(server)
    result = recover(place, archiver, backup, RecoveryTarget(kind="latest"), volume_in(place))
    assert result.ok, result.message
    assert ["shop" in warning for warning in result.warnings] == [True]


def test_records_are_those_that_pg_waldump_reads(source, place):
    server, archiver = source
    server.sql("INSERT INTO marks VALUES (0)", SWITCH)
    ((lsn,),) = server.sql("SELECT pg_current_wal_insert_lsn()::text")
    start = parse_lsn(lsn) // SEGMENT_SIZE * SEGMENT_SIZE
    server.sql("INSERT INTO marks SELECT generate_series(1, 5000)", LONG_RECORD, SWITCH, "INSERT INTO marks VALUES (1)")
    archive_all(server)
    last = max(number for _, number in read_listing(archiver.store).segments)
    names = [segment_name(1, at) for at in range(start, (last + 1) * SEGMENT_SIZE, SEGMENT_SIZE)]
    segments = [archiver.repository().get(WalName(name, "segment")) for name in names]
    for name, data in zip(names, segments, strict=True):
        (place / name).write_bytes(data)

    dump = subprocess.run(["pg_waldump", "-p", place, names[0], names[-1]], capture_output=True, text=True, check=False)
    expected = [(parse_lsn(at), int(size)) for size, at in re.findall(r"/ *(\d+), tx: +\d+, lsn: (\S+),", dump.stdout)]
    assert len(expected) > 5000
    assert any(later[0] - earlier[0] > SEGMENT_SIZE for earlier, later in pairwise(expected))
    assert [(record.lsn, len(record.data)) for record in read_records(start, segments)] == expected


def test_long_replay_fits_a_small_volume_and_a_full_one_is_named(source, place):
    server, archiver = source
    backup = physical_backup(archiver.store, server)
    for number in range(60):
        server.sql(f"INSERT INTO marks VALUES ({number})", SWITCH)
        if number % 4 == 0:  # as max_wal_size would, but at the same points on every machine
            server.sql("CHECKPOINT")
    ((time,),) = server.sql("SELECT clock_timestamp()")
    server.sql("CREATE TABLE big (n int, text text) WITH (fillfactor = 10)")
    server.sql("INSERT INTO big SELECT n, repeat('x', 800) FROM generate_series(1, 40000) n")  # 310 MiB
    archive_all(server)

    with small_volume(place, 260) as volume:
        (volume / "pgdata").mkdir()
        result = recover(place, archiver, backup, RecoveryTarget(kind="latest"), volume, replaces=True)
        assert (result.ok, result.reason, result.retryable) == (False, "NoRoom", False), result.message
        assert sorted(path.name for path in volume.iterdir()) == ["lock", "pgdata"]

        (volume / "pgdata").rmdir()
        result = recover(place, archiver, backup, RecoveryTarget(kind="time", value=time.isoformat()), volume)
        assert result.ok, result.message
        assert inspect_volume(volume)[0] == list(range(60))

    for megabytes in (20, 75):  # full while the files are restored, and while the first WAL is fetched
        with small_volume(place, megabytes) as volume:
            result = recover(place, archiver, backup, RecoveryTarget(kind="latest"), volume)
            assert (result.reason, result.retryable) == ("NoRoom", False), result.message
            assert [path.name for path in volume.iterdir()] == ["lock"]
