"""A WAL archive in real Garage, which ignores conditional writes, and behind a proxy that rejects them as B2 does."""

import json
import signal
import threading
from contextlib import ExitStack
from dataclasses import replace
from datetime import UTC, datetime
from functools import partial

import msgspec
import pytest

from dev.servers import other_s3
from matriarch.backup.postgresql.wal_archive.gap_filler import fill_gaps
from matriarch.backup.postgresql.wal_archive.idle_record import write_idle_record
from matriarch.backup.postgresql.wal_archive.key_rotation import rotate
from matriarch.backup.postgresql.wal_archive.main import open_wal_repository
from matriarch.backup.postgresql.wal_archive.names import parse
from matriarch.backup.postgresql.wal_archive.point_records import list_records
from matriarch.backup.postgresql.wal_archive.wal_directory import WalDirectory
from matriarch.common.cancellation import StopFlag
from matriarch.common.errors import MatriarchError
from matriarch.jobs.locate_spec import PointRecord, pack
from matriarch.jobs.spec import RecoveryTarget
from matriarch.postgres.timeline import WalPosition
from matriarch.repository.crypto.keys import Kek
from matriarch.repository.spec import StoreSpec
from matriarch.repository.stores.s3 import S3
from tests.postgres.archive.archivebed import (
    KEY,
    Archiver,
    configure_archiving,
    inspect_open_segment,
    pending_wal_files,
    wait_until,
)
from tests.postgres.archive.test_expire import test_old_wal_expires_and_the_retained_backup_replays_to_the_end
from tests.postgres.archive.volumes import World, inspect_volume, volume_in
from tests.postgres.backup import faultproxy
from tests.postgres.backup.bed import Postgres, s3_spec
from tests.postgres.backup.physbed import physical_backup
from tests.postgres.backup.repository.dialects import RejectsConditions
from tests.postgres.drill.drillbed import run_checked_drill
from tests.postgres.replica_cluster.far_site import far_sites
from tests.postgres.replica_cluster.test_source_archive import test_promotion_by_token_works_through_the_archive

__all__ = [
    "test_old_wal_expires_and_the_retained_backup_replays_to_the_end",
    "test_promotion_by_token_works_through_the_archive",
]

pytestmark = pytest.mark.timeout(400)


@pytest.fixture(scope="module")
def garage(tmp_path_factory):
    with other_s3.temporary(other_s3.Garage, tmp_path_factory.mktemp("garage")) as server:
        yield server


@pytest.fixture
def store(garage, tmp_path):
    return StoreSpec(s3=s3_spec(garage, other_s3.BUCKET, tmp_path / "credentials", prefix=tmp_path.name))


@pytest.fixture
def cleanup(place):
    with ExitStack() as stack:
        yield stack


@pytest.fixture
def primary(place, cleanup):
    server = Postgres(place / "p").create()
    cleanup.callback(server.stop)
    server.sql("CREATE TABLE marks (n int)")
    return server


@pytest.fixture
async def far(box, monkeypatch, garage, tmp_path):
    async with far_sites(box, monkeypatch, garage, tmp_path, conditional_writes_optional=True) as sites:
        yield sites


@pytest.fixture(autouse=True)
def opt_in(monkeypatch):
    monkeypatch.setattr(Archiver, "create", partial(Archiver.create, conditional_writes_optional=True))


def behind(proxy, store):
    return StoreSpec(s3=replace(store.s3, endpoint=proxy.server.endpoint))


def start_archiving(server, store, cleanup, *, leads=True):
    archiver = Archiver.create(server.folder / "a", store, server.folder / "data", leads=leads).start()
    cleanup.callback(archiver.stop)
    server.stop()
    configure_archiving(server, archiver, "track_commit_timestamp = on", mode="always")
    server.start()
    cleanup.callback(server.stop, signal.SIGQUIT)  # A fast shutdown would wait for the archive.
    return archiver


def claimed_repository(server, store):
    """Open the repository as the server's archiver would."""
    pgdata = server.folder / "data"
    config = Archiver.create(server.folder / "a", store, pgdata).config
    repository = open_wal_repository(config, WalDirectory(pgdata).own_system(), StopFlag())
    repository.claim()
    return repository


def commit_and_switch(server, mark):
    """Return the finished segment that holds the new row."""
    ((name,),) = server.sql(f"INSERT INTO marks VALUES ({mark})", "SELECT pg_walfile_name(pg_switch_wal())")
    return parse(name)


def await_archived(server):
    wait_until(lambda: not pending_wal_files(server), "all is archived", within=120)


def recovered_marks(world, time=None):
    target = RecoveryTarget(kind="time", value=time.isoformat()) if time else RecoveryTarget(kind="latest")
    volume = volume_in(world.place)
    result = world.run(target, volume)
    assert result.ok, result.message
    return inspect_volume(volume)[0]


class DelaysWal(faultproxy.FaultProxy):
    """Holds uploads of WAL while `passing` is clear. Their sender has already found the name free."""

    def __init__(self, *args):
        super().__init__(*args)
        self.passing = threading.Event()
        self.passing.set()
        self.held = set()

    def _pass_on(self, request):
        method, target, _ = request.split(b" ", 2)
        if method == b"PUT" and b"/wal/" in target and not self.passing.is_set():
            self.held.add(target)
            self.passing.wait(180)
        return super()._pass_on(request)


def test_delayed_uploads_of_a_former_primary_change_no_recovery(garage, store, primary, place, cleanup):
    proxy = cleanup.enter_context(faultproxy.in_front_of(garage, DelaysWal))
    cleanup.callback(proxy.passing.set)
    standby = primary.clone(place / "b")
    former = start_archiving(primary, behind(proxy, store), cleanup)
    successor = start_archiving(standby, store, cleanup, leads=False)
    backup = physical_backup(successor.store, primary)
    await_archived(primary)

    # Two uploads hang, and the standby takes over within the next segment.
    proxy.passing.clear()
    delayed = [commit_and_switch(primary, mark).key(encrypted=True) for mark in (1, 2)]
    primary.sql("INSERT INTO marks VALUES (3)")
    wait_until(lambda: len(proxy.held) == 2, "both uploads are held")
    wait_until(lambda: standby.sql("SELECT FROM marks WHERE n = 3"), "the standby has every row")
    standby.sql("SELECT pg_promote()")
    successor.request("status leads")

    # The former primary is not even fenced. It continues on its own timeline.
    commit_and_switch(primary, -1)
    commit_and_switch(standby, 4)
    after_four = datetime.now(UTC)
    commit_and_switch(primary, -2)
    commit_and_switch(standby, 5)
    await_archived(standby)

    # Its uploads arrive last, and really replace the successor's objects.
    before = {key: successor.store.get(key) for key in delayed}
    proxy.passing.set()
    await_archived(primary)
    assert all(body not in (None, successor.store.get(key)) for key, body in before.items())
    assert (former.status()["reason"], successor.status()["reason"]) == ("", "")

    world = World(place, successor, backup, {}, None)
    assert recovered_marks(world, after_four) == [1, 2, 3, 4]
    assert recovered_marks(world) == [1, 2, 3, 4, 5]


def test_increment_records_drill_and_key_rotation(store, primary, place, cleanup, tmp_path):
    primary.sql("ALTER SYSTEM SET summarize_wal = on")
    archiver = start_archiving(primary, store, cleanup)
    physical_backup(archiver.store, primary)
    commit_and_switch(primary, 1)
    increment = physical_backup(archiver.store, primary, max_increments=1)
    assert increment.body.physical.lineage.type == "incremental"
    commit_and_switch(primary, 2)
    await_archived(primary)

    # A cluster with members records its restore points, and may repeat that.
    point = PointRecord(name="first", created="2026-03-01T12:00:00.000Z", members=(), spec="{}")
    for _ in range(2):
        assert archiver.request(f"record {pack(json.dumps(msgspec.to_builtins(point)))}").startswith("ok")
    assert [name.point for name in list_records(archiver.store).values()] == ["first"]

    # Only the second idle record covers the target.
    repository = open_wal_repository(archiver.config, int(archiver.status()["system"]), StopFlag())
    write_idle_record(repository, inspect_open_segment(primary))
    idle_time = datetime.now(UTC)
    write_idle_record(repository, inspect_open_segment(primary))

    drill = run_checked_drill(store, tmp_path / "drill", increment, archive=True)
    assert drill.ok, drill.message

    new_key = Kek.generate()
    assert {entry.error for entry in rotate(archiver.store, [KEY], new_key)} == {""}
    (archiver.folder / "keys" / "k").write_bytes(new_key.secret)
    assert recovered_marks(World(place, archiver, increment, {}, None), idle_time) == [1, 2]


def test_a_segment_with_a_bad_checksum_is_not_uploaded_and_blocks_no_other(store, primary):
    repository = claimed_repository(primary, store)
    folder = WalDirectory(primary.folder / "data")
    first = commit_and_switch(primary, 1)
    repository.put(first, folder.read(first))
    primary.sql("CREATE TABLE note AS SELECT 'payload'")
    damaged = commit_and_switch(primary, 2)
    last = commit_and_switch(primary, 3)
    file = primary.folder / "data" / "pg_wal" / damaged.text
    file.write_bytes(file.read_bytes().replace(b"payload", b"paylaod"))

    fill_gaps(folder, repository, WalPosition(1, last.end + 100))
    assert repository.missing([first, damaged, last]) == [damaged]


HISTORY = parse("00000002.history")
OURS = b"1\t0/3000148\tpromoted\n"
THEIRS = b"1\t0/4000000\tpromoted\n"


@pytest.mark.parametrize(
    ("replacement", "reason"), [(THEIRS, "SplitBrain"), (None, "StoreUnavailable")], ids=["replaced", "lost"]
)
def test_an_upload_that_is_not_read_back_fails(store, primary, monkeypatch, replacement, reason):
    repository = claimed_repository(primary, store)
    create = S3.create

    def create_and_interfere(self, key, *args, **kwargs):
        create(self, key, *args, **kwargs)
        if replacement is None:
            self.delete(key)
        else:
            repository.put(HISTORY, replacement, overwrite=True)

    monkeypatch.setattr(S3, "create", create_and_interfere)
    with pytest.raises(MatriarchError) as error:
        repository.put(HISTORY, OURS)
    assert error.value.reason == reason


@pytest.mark.parametrize("dialect", [faultproxy.FaultProxy, RejectsConditions], ids=["ignores", "rejects"])
def test_a_stored_file_is_compared_and_not_replaced(garage, store, primary, dialect):
    with faultproxy.in_front_of(garage, dialect) as proxy:
        repository = claimed_repository(primary, behind(proxy, store))
        assert repository.put(HISTORY, OURS) > 0
        assert repository.put(HISTORY, OURS) == 0
        with pytest.raises(MatriarchError) as error:
            repository.put(HISTORY, THEIRS)
        assert error.value.reason == "SplitBrain"
        assert repository.get(HISTORY) == OURS


def test_archiving_continues_when_the_server_begins_to_reject_conditions(s3server, primary, cleanup, tmp_path):
    proxy = cleanup.enter_context(faultproxy.in_front_of(s3server))
    store = StoreSpec(s3=s3_spec(proxy.server, "backups", tmp_path / "credentials", prefix=tmp_path.name))
    archiver = start_archiving(primary, store, cleanup)
    first = commit_and_switch(primary, 1)
    await_archived(primary)
    of_segment = [request.method for request in proxy.seen if first.text in request.target]
    assert of_segment == ["PUT"], "the opt-in costs nothing while the server has conditional writes"

    proxy.__class__ = RejectsConditions
    second = commit_and_switch(primary, 2)
    await_archived(primary)
    assert archiver.repository().has(second)
