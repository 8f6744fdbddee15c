"""What each reader of a store costs at two ages, and that it still finds what is old."""

import asyncio
import tracemalloc
from datetime import timedelta
from types import SimpleNamespace

import pytest

from matriarch.backup.postgresql.basebackup.parent import candidates
from matriarch.backup.postgresql.recovery import later_writes
from matriarch.backup.postgresql.recovery.backup_choice import choose_backup
from matriarch.backup.postgresql.recovery.plan import plan_recovery
from matriarch.backup.postgresql.recovery.source import RecoverySource
from matriarch.backup.postgresql.wal_archive import expire, overview
from matriarch.backup.postgresql.wal_archive.listing import open_reader
from matriarch.backup.postgresql.wal_archive.maintenance import maintain_store
from matriarch.backup.postgresql.wal_archive.restorable import ArchiveReader, read_archive
from matriarch.common.errors import Refused
from matriarch.decide.backup.failed_checks import Depth
from matriarch.decide.restore.pitr import LATEST, Target
from matriarch.jobs import drill_memory
from matriarch.jobs.drill_spec import DrillTask
from matriarch.jobs.kinds import kind_of
from matriarch.jobs.predecessor_spec import PredecessorTask
from matriarch.jobs.runner import Job
from matriarch.jobs.spec import JobSpec, MaintenanceTask, RecoverTask, RecoveryTarget, VerifyTask
from matriarch.repository import catalog
from matriarch.repository.inventory import check_before_restore
from matriarch.repository.manifest_index import ManifestIndex
from matriarch.repository.spec import ClusterIdentity, ExpectedStore, KnownManifest, LocalStore, S3Store, StoreSpec
from matriarch.repository.stores.factory import open_store
from matriarch.undo.wal import ArchivedWal
from tests.postgres.archive.archivebed import KEY
from tests.postgres.archive.volumes import UID, inspect_volume, volume_in
from tests.postgres.backup.bed import Postgres
from tests.postgres.backup.physbed import physical_backup, physical_restore, start_restored_server
from tests.support.aged_server import MARKS, TIMELINE, back_up_old_server
from tests.support.aged_store import SEGMENT_BYTES, AgedStore
from tests.support.s3_front import serving
from tests.unit.support.stored_backups import fail_check

pytestmark = pytest.mark.timeout(300)

KEYS = (KEY,)
FOLDER = "prod/orders-1"
TO_LATEST = RecoveryTarget(kind="latest")
CHAIN_LENGTH = 24  # an aged store has one full and 23 incremental backups a day
MEMORY_TOLERANCE_BYTES = 500_000
MAX_BISECTION_READS = 100  # the old store has 480 manifests
MAX_BYTES_PER_SEGMENT = 20  # less than one Python object


@pytest.fixture(scope="module")
def real(tools, short_folder):
    """The backup of a real server, from which the aged stores are derived."""
    return back_up_old_server(short_folder / "aged")


@pytest.fixture(scope="module")
def young(real):
    return AgedStore(real.store, KEY, backups=48, segments=2_000)


@pytest.fixture(scope="module")
def old(real):
    """A store with ten times the history of `young`."""
    return AgedStore(real.store, KEY, backups=480, segments=20_000)


@pytest.fixture
def changeable(real):
    """A store that a test may modify, with ten segments per backup and three chains of backups."""
    return AgedStore(real.store, KEY, backups=72, segments=720)


@pytest.fixture(autouse=True)
def environment(monkeypatch):
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", "unused")
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "unused")
    monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")
    monkeypatch.setattr(overview, "RECENT_BACKUPS", 10)


def measure(read, store):
    """Return the requests and the peak of allocated bytes."""
    store.requests.clear()
    tracemalloc.start()
    try:
        read(store)
        return store.requests.copy(), tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()


def bucket_spec(server, prefix):
    return StoreSpec(s3=S3Store(bucket="aged", prefix=prefix, endpoint=server.endpoint, credentials=""))


def run_job(real, store, task, prefix=FOLDER):
    """Run a Job against the store, served over S3. Return its result and the HTTP requests that it made."""
    name = kind_of(task).task
    cluster = ClusterIdentity(namespace="prod", name="orders", uid="new")
    with serving(store, FOLDER) as server:
        spec = JobSpec(task=name, cluster=cluster, store=bucket_spec(server, prefix), keys=("k",), **{name: task})
        return asyncio.run(Job(spec, real.config.key_folder).run()), server.requests


def chosen_backup_id(store, target):
    return choose_backup(store, KEYS, target, ArchiveReader(store, KEYS).since)[0].body.id


READERS = {
    "plan": lambda store: plan_recovery(store, "latest", KEYS, TO_LATEST),
    "latest": lambda store: catalog.find(store, "latest"),
    "oldest by name": lambda store: catalog.find(store, store.manifests[0].body.name),
    "health": lambda store: check_before_restore(store, store.manifests[-2], is_latest=True),
    "later writes": lambda store: later_writes.after_backup(store, store.manifests[-1].body),
    "next backup's parent": lambda store: candidates(store, ManifestIndex(store), KEYS),
    "next backup's number": catalog.newest,
    "sweep": catalog.sweep,
    "archiver": lambda store: open_reader(store, KEYS, 1).retained_from(),
    "doctor": lambda store: overview.read_recent(store, KEYS),
}


@pytest.mark.parametrize("reader", READERS)
def test_cost_does_not_grow_with_age(young, old, reader):
    requests, memory = measure(READERS[reader], young)
    later_requests, later_memory = measure(READERS[reader], old)
    assert later_requests == requests
    assert later_memory < memory + MEMORY_TOLERANCE_BYTES


@pytest.mark.parametrize(
    "task",
    [VerifyTask(method="physical", moment=TO_LATEST), PredecessorTask(action="search", database="app", key_secret="k")],
    ids=["check", "fromStore"],
)
def test_jobs_find_the_folder_and_the_backup_with_the_same_requests(real, young, old, task):
    _, requests = run_job(real, young, task, prefix="")
    result, later_requests = run_job(real, old, task, prefix="")
    assert result.ok, result.message
    assert (result.backup or result.predecessor.candidates[0]).folder == FOLDER
    assert len(later_requests) <= len(requests) + 1  # A page of the bucket's listing may end elsewhere.


def assert_reads_only_the_newest(requests):
    """Assert that no listing needed a second page, and that none of the oldest backups was read."""
    assert not [request for request in requests if "continuation-token" in request or "aged0000" in request]


def test_recovered_server_writes_and_backs_up_again(real, old, place):
    # Recover from the old store.
    volume = volume_in(place)
    result, requests = run_job(
        real, old, RecoverTask(backup="latest", restore_id=UID, volume=str(volume), moment=TO_LATEST)
    )
    assert result.ok, result.message
    assert_reads_only_the_newest(requests)
    assert inspect_volume(volume)[0] == MARKS

    # Write to the recovered server, and back it up to a new store.
    store = open_store(StoreSpec(local=LocalStore(path=str(place), prefix="next")))
    server = Postgres(volume / "s").start()
    try:
        server.sql("INSERT INTO marks VALUES (9)")
        physical_backup(store, server, pgdata=volume / "pgdata")
    finally:
        server.stop()
    assert overview.read_recent(store, KEYS)[1].backups[0].is_good

    # That backup restores the old rows and the new one.
    second_volume = volume_in(place)
    physical_restore(store, second_volume / "data")
    server = start_restored_server(second_volume)
    try:
        assert [row[0] for row in server.sql("SELECT n FROM marks ORDER BY n")] == [*MARKS, 9]
    finally:
        server.stop()


def test_drill_fails_if_a_restore_would_lack_memory(real, old, place, monkeypatch):
    monkeypatch.setenv(drill_memory.ENVIRONMENT, str(16 << 20))
    result, requests = run_job(
        real, old, DrillTask(backup="latest", method="physical", folder=str(place), archive=True)
    )
    assert result.reason == "OutOfMemory", result.message
    assert_reads_only_the_newest(requests)
    assert not any(old.list(catalog.CHECKS)), "the backup is not at fault"

    monkeypatch.setenv(drill_memory.ENVIRONMENT, str(64 << 30))
    drill_memory.require_restore_fits()


def test_undo_lists_only_as_far_back_as_it_searches(old, place):
    origin = old.manifests[-1].body.origin
    history = read_archive(old, KEYS).histories[TIMELINE]
    live = SimpleNamespace(system=int(origin.system_identifier), major=origin.major, timeline=TIMELINE, history=history)
    with serving(old, FOLDER) as server:
        wal = ArchivedWal(RecoverySource(bucket_spec(server, FOLDER), KEYS, place), live, place)
        assert_reads_only_the_newest(server.requests)
        assert wal.first_missing(old.segments[-200]) == wal.last + 1
        assert len(wal.stored) < 1000
        assert wal.oldest_connected(wal.last, 0) == old.segments[0]


@pytest.mark.parametrize("number", [0, 119, 120, 300, 478])
def test_an_old_target_is_found_by_bisection(old, number):
    body = old.manifests[number].body
    for target in (Target("time", body.finished), Target("lsn", body.physical.stop_lsn)):
        old.requests.clear()
        assert chosen_backup_id(old, target) == body.id
        assert old.requests["get manifests"] < MAX_BISECTION_READS

    # A backup is also found by its date and ID, and by its resource name.
    old.requests.clear()
    assert catalog.find(old, f"{body.started[:10]}-{body.id}").body.id == body.id
    assert old.requests["get manifests"] < MAX_BISECTION_READS
    assert catalog.find(old, body.resource).body.id == body.id


def test_choice_passes_any_number_of_bad_backups(changeable):
    # Break the two newer chains at their full backups. The last backup of the first chain remains.
    for manifest in (
        changeable.manifests[CHAIN_LENGTH],
        changeable.manifests[2 * CHAIN_LENGTH],
        changeable.manifests[-1],
    ):
        changeable.delete(manifest.body.object.path)
    assert chosen_backup_id(changeable, LATEST) == changeable.manifests[CHAIN_LENGTH - 1].body.id


def test_a_backup_without_data_is_neither_recommended_nor_chosen_by_from_store(real, changeable):
    *_, good, incomplete, newest = changeable.manifests
    changeable.delete(incomplete.body.object.path)
    fail_check(changeable, newest, Depth.DRILL)
    with pytest.raises(Refused, match=good.body.name):
        check_before_restore(changeable, newest, is_latest=True)
    result, _ = run_job(real, changeable, PredecessorTask(action="search", database="app", key_secret="k"), prefix="")
    assert result.predecessor.candidates[0].backup == good.body.id


def test_an_old_gap_is_listed_and_recoveries_start_after_it(changeable):
    missing_key = changeable.key_of(changeable.segments[305])  # between backups 30 and 31
    changeable.delete(missing_key)
    assert chosen_backup_id(changeable, LATEST) == changeable.manifests[-1].body.id
    assert chosen_backup_id(changeable, Target("name", "release")) == changeable.manifests[31].body.id
    _, found = overview.read_everything(changeable, KEYS)
    assert len(found.windows) == 2
    assert [gap.lacking.split()[0] in missing_key for gap in found.gaps] == [True]


def test_a_full_listing_reads_each_manifest_once(old):
    old.requests.clear()
    _, found = overview.read_everything(old, KEYS)
    assert len(found.good) == old.requests["get manifests"] == len(old.manifests)
    assert old.requests.total() < len(old.manifests) + 40


def test_expiry_keeps_no_object_for_each_segment(real, monkeypatch):
    monkeypatch.setattr(expire, "MAX_DELETIONS", 100)
    peaks = []
    for segments in (2_000, 20_000):
        store = AgedStore(real.store, KEY, backups=1, segments=segments)
        peaks.append(measure(lambda store: expire.plan_expiry(store, KEYS, None), store)[1])
    assert (peaks[1] - peaks[0]) / (20_000 - 2_000) < MAX_BYTES_PER_SEGMENT


def test_expiry_deletes_the_oldest_batch_unless_the_store_was_rolled_back(changeable, monkeypatch):
    monkeypatch.setattr(expire, "MAX_DELETIONS", 100)
    for manifest in changeable.manifests[:CHAIN_LENGTH]:
        catalog.delete_backup(changeable, manifest)

    def maintain(**expected):
        # An old mark that covers all WAL lets the run delete at once.
        changeable.put(expire.MARK, b'{"before": "FFFFFFFF/0"}', age=timedelta(hours=2))
        return maintain_store(
            changeable, KEYS, MaintenanceTask(expected=ExpectedStore(**expected), wal=True, delete=True)
        )

    # The store lacks a segment or a manifest that an earlier run saw.
    for lost in (
        maintain(wal="000000090000000000000001"),
        maintain(head=KnownManifest(id="x", sha256="0", sequence=99)),
    ):
        assert lost.lost
        assert not lost.wal.deleted

    # The deleted backups leave 240 expired segments, of which one run deletes 100.
    wal = maintain().wal
    assert (wal.deleted, wal.going, wal.going_bytes) == (100, 140, 140 * SEGMENT_BYTES)
    assert wal.again
    assert next(changeable.list("wal")).key == changeable.key_of(changeable.segments[100])
