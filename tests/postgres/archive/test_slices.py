"""Slices of the open segment: every kind of recovery from them, and their damage, keys and expiry."""

import os
import subprocess
import time
from datetime import timedelta

import pytest

from matriarch.agent.postgres.status import _CANARY
from matriarch.backup.postgresql.wal_archive import open_segment
from matriarch.backup.postgresql.wal_archive.expire import apply_expiry, plan_expiry
from matriarch.backup.postgresql.wal_archive.key_rotation import rotate
from matriarch.backup.postgresql.wal_archive.listing import read_listing
from matriarch.backup.postgresql.wal_archive.names import parse
from matriarch.backup.postgresql.wal_archive.open_archiver import OpenArchiver
from matriarch.backup.postgresql.wal_archive.restorable import restorable
from matriarch.backup.postgresql.wal_archive.wal_directory import WalDirectory
from matriarch.jobs.spec import RecoveryTarget
from matriarch.postgres.lsn import format_lsn
from matriarch.repository.crypto.keys import Kek
from matriarch.settings.store_url import parse_store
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
from tests.postgres.backup.commands import run_decryptor
from tests.postgres.backup.physbed import physical_backup, start_restored_server

pytestmark = pytest.mark.timeout(300)
LATEST = RecoveryTarget(kind="latest")


class Source:
    """A server whose whole segments are archived by the real process, and whose slices are stored on request."""

    def __init__(self, place, server, archiver):
        self.place = place
        self.server = server
        self.archiver = archiver
        self.store = archiver.store
        self.backup = physical_backup(self.store, server)
        self._slices = OpenArchiver(WalDirectory(server.folder / "data"))
        self._repositories = {}
        self.close_segment()

    def close_segment(self):
        self.server.sql(_CANARY, "SELECT pg_switch_wal()")
        wait_until(lambda: not pending_wal_files(self.server), "all is archived")

    def mark(self, number):
        """Return a time after the commit. The padding makes its records span pages."""
        padding = "SELECT pg_logical_emit_message(false, 'padding', repeat('x', 20000))"
        return self.server.sql(padding, f"INSERT INTO marks VALUES ({number})", "SELECT clock_timestamp()")[0][0]

    def store_slice(self, key=KEY):
        ((name, size),) = self.server.sql(_CANARY, "SELECT * FROM pg_walfile_name_offset(pg_current_wal_flush_lsn())")
        segment = parse(name)
        repository = self._repositories.setdefault(key.id, self.archiver.repository(keys=(key,)))
        return self._slices.store(repository, segment, segment.start + size, even_idle=True)

    def slice_files(self):
        return sorted((self.place / "store" / "open").rglob("*.enc"))

    def recover(self, target):
        """Return the recovered marks, or the reason of the failure."""
        volume = volume_in(self.place)
        result = World(self.place, self.archiver, self.backup, {}, None).run(target, volume)
        return inspect_volume(volume)[0] if result.ok else result.reason

    def recover_by_decryptor(self):
        work = volume_in(self.place)
        (work / "key").write_bytes(KEY.secret)
        run_decryptor("wal", work / "key", self.place / "store", work / "wal")
        run_decryptor("backup", work / "key", self.place / "store", work / "data", "--wal", work / "wal")
        copy = start_restored_server(work)
        try:
            return [number for (number,) in copy.sql("SELECT n FROM marks ORDER BY n")]
        finally:
            copy.stop()

    def stated_time(self, key=KEY):
        return restorable(self.store, [key]).windows[-1][1]


def to_time(moment):
    return RecoveryTarget(kind="time", value=moment.isoformat())


@pytest.fixture
def source(place):
    (place / "store").mkdir()
    server = Postgres(place / SERVER_DIR).create()
    server.stop()
    archiver = Archiver.create(place / ARCHIVER_DIR, parse_store(str(place / "store"), None), server.folder / "data")
    configure_archiving(server, archiver, "track_commit_timestamp = on")
    archiver.start()
    server.start()
    try:
        server.sql("CREATE TABLE marks (n int)")
        yield Source(place, server, archiver)
    finally:
        server.stop()
        archiver.stop()


def test_every_kind_of_target_is_reached_in_slices(source):
    after_first = source.mark(1)
    source.store_slice()
    source.mark(2)
    ((point,),) = source.server.sql("SELECT pg_create_restore_point('point')")
    source.mark(3)
    source.store_slice()
    until = source.store_slice()  # without a write
    source.mark(4)

    assert source.stated_time() == until
    assert source.recover(LATEST) == [1, 2, 3]
    assert source.recover(to_time(after_first)) == [1]
    assert source.recover(to_time(until)) == [1, 2, 3]
    assert source.recover(to_time(until + timedelta(microseconds=1))) == "TargetTooLate"
    assert source.recover(RecoveryTarget(kind="name", value="point")) == [1, 2]
    assert source.recover(RecoveryTarget(kind="lsn", value=format_lsn(point))) == [1, 2]
    assert source.recover_by_decryptor() == [1, 2, 3]

    new_key = Kek.generate()
    assert [entry.error for entry in rotate(source.store, [KEY], new_key) if entry.error] == []
    reader = source.archiver.repository(keys=(new_key,))
    slices = [file.name for file in read_listing(source.store).others if file.name.kind == "slice"]
    assert len(slices) == 3
    assert all(map(reader.get, slices))


def test_damaged_slice_is_recorded_and_stored_again(source, monkeypatch):
    times = []
    for number in (1, 2, 3):
        source.mark(number)
        times.append(source.store_slice())
    second = source.slice_files()[1]
    second.write_bytes(second.read_bytes()[:-1] + b"?!")

    assert source.recover(LATEST) == "ObjectCorrupt"
    assert source.stated_time() == times[0]
    assert source.recover(LATEST) == "WalMissing"
    assert source.recover(to_time(times[0])) == [1]

    monkeypatch.setattr(open_segment, "REVIEW_SECONDS", 0)
    until = source.store_slice()
    assert source.stated_time() == until
    assert source.recover(LATEST) == [1, 2, 3]
    assert source.recover_by_decryptor() == [1, 2, 3]


def test_slices_after_a_replaced_key_need_no_earlier_one(source):
    """A replica's backup with the new key can end in the open segment."""
    source.mark(1)
    source.store_slice()
    new_key = Kek.generate()
    source.mark(2)
    source.store_slice(new_key)

    (first, *_) = (file.name for file in read_listing(source.store).others if file.name.kind == "slice")
    found = open_segment.find_open_segment(source.store, parse(first.text[:24]))
    beginning = open_segment.read_open_segment(source.archiver.repository(keys=(new_key,)), found)
    assert len(beginning) == found.end - first.start > first.part.end - first.start


def test_failover_abandons_what_only_the_old_primary_had_sliced(source):
    """The cluster is lost when the new timeline has only its history file in the archive."""
    server = source.server
    folder = source.place / "s"
    folder.mkdir()
    clone = ["pg_basebackup", "-R", "-c", "fast", "-D", folder / "data", "-d", f"host={server.folder} user=postgres"]
    subprocess.run(clone, check=True, capture_output=True)
    with (folder / "data" / "postgresql.conf").open("a") as file:
        file.write(f"unix_socket_directories = '{folder}'\narchive_mode = off\n")
    replica = Postgres(folder).start()
    try:
        source.close_segment()
        source.mark(1)
        source.store_slice()
        source.mark(2)
        wait_until(lambda: replica.sql("SELECT count(*) FROM marks")[0][0] == 2, "the replica catches up")
        replica.sql("SELECT pg_promote()")
    finally:
        replica.stop()
    source.mark(3)
    source.store_slice()
    assert source.recover(LATEST) == [1, 2, 3]

    history = parse("00000002.history")
    source.archiver.repository().put(history, (folder / "data" / "pg_wal" / history.text).read_bytes())
    assert source.recover(LATEST) == [1, 2]
    assert source.recover_by_decryptor() == [1, 2]


def test_expiry_deletes_slices_some_time_after_their_segment_is_whole(source):
    def expire():
        apply_expiry(source.store, plan_expiry(source.store, [KEY], None))
        return source.slice_files()

    source.mark(1)
    source.store_slice()
    source.close_segment()
    source.mark(2)
    source.store_slice()
    superseded, needed = source.slice_files()
    assert len(read_listing(source.store).segments.slices) == 1
    assert expire() == [superseded, needed]

    for path in (source.place / "store").glob("[ow]*/*/*"):
        os.utime(path, (time.time() - 3600,) * 2)
    assert expire() == [needed]
    assert source.recover(LATEST) == [1, 2]
