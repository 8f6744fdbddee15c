"""The shipper of changed pages, and restores of what it stored."""

import os
import shutil
import threading
import time
from datetime import UTC, datetime, timedelta

import pytest

from matriarch.backup.sqlite.pages import scan, shipper
from matriarch.backup.sqlite.pages.states import is_good_base, restorable_until
from matriarch.common.cancellation import StopFlag
from matriarch.common.errors import Corrupt, Refused, Unavailable
from matriarch.common.progress import ProgressTracker
from matriarch.jobs.spec import BackupTask
from matriarch.local.verification import Verifier
from matriarch.repository import expire
from matriarch.repository.crypto.keys import Kek, PrivateKey
from matriarch.repository.manifest_index import ManifestIndex
from matriarch.repository.spec import LocalStore, Retention, StoreSpec
from tests.sqlite.pages import (
    CountingStore,
    after_last_state,
    change_sets,
    dump,
    new_shipper,
    restore_state,
    time_of,
    write_and_ship,
)
from tests.sqlite.support import NOTES, application_process, execute, query

WAL = "PRAGMA journal_mode = WAL;"
INSERT = "INSERT INTO note (body) VALUES (hex(randomblob(8)));"


def many_rows(count):
    return (
        f"WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < {count}) "
        "INSERT INTO note (body) SELECT hex(randomblob(400)) FROM n;"
    )


@pytest.fixture
def started(project):
    """A shipper whose chain has begun."""
    execute(project.database, WAL + NOTES)
    project.backup()
    result = new_shipper(project)
    result.ship()
    return result


@pytest.fixture
def scans(monkeypatch):
    """The results of all scans. Files count as settled at once."""
    results = []

    def counting(*arguments):
        results.append(scan.scan(*arguments))
        return results[-1]

    monkeypatch.setattr(shipper, "scan", counting)
    monkeypatch.setattr(scan, "SETTLE_SECONDS", 0.0)
    return results


@pytest.mark.parametrize("mode", ["wal", "delete"])
def test_every_state_matches_its_history(project, mode):
    execute(project.database, f"PRAGMA journal_mode = {mode}; {NOTES}")
    project.backup()
    history = {after_last_state(): dump(project.database)}
    worker = new_shipper(project)
    for script in (
        many_rows(4000),  # more than SQLite's page cache
        "CREATE INDEX by_body ON note (body); UPDATE note SET body = 'changed' WHERE id = 700",
        "DELETE FROM note WHERE id > 100; VACUUM",
        many_rows(300),
        f"PRAGMA journal_mode = delete; PRAGMA page_size = 512; VACUUM; PRAGMA journal_mode = {mode}",
        f"PRAGMA journal_mode = delete; PRAGMA page_size = 65536; VACUUM; PRAGMA journal_mode = {mode}",
        "PRAGMA auto_vacuum = FULL; VACUUM; DELETE FROM note WHERE id > 50",
        "PRAGMA user_version = 7; DROP INDEX by_body",
    ):
        stored = write_and_ship(project, worker, script)
        history[stored] = dump(project.database)
    for target, expected in history.items():
        assert dump(restore_state(project, target)) == expected
    assert query(restore_state(project), "PRAGMA user_version") == [7]


def test_commits_in_the_wal_are_stored_but_an_open_transaction_is_not(project, started):
    script = f"PRAGMA wal_autocheckpoint = 0; {INSERT} PRAGMA cache_size = 1; BEGIN;"
    with application_process(project.database, script + many_rows(500)):
        started.ship()
    assert query(restore_state(project), "SELECT count(*) FROM note") == [3]


def test_snapshots_are_consistent_under_writes(project, started):
    execute(project.database, many_rows(3000) + "CREATE TABLE total AS SELECT count(*) AS n FROM note")
    loop = f"while True: db.executescript('BEGIN IMMEDIATE; {INSERT} UPDATE total SET n = n + 1; COMMIT')"
    targets = []
    with application_process(project.database, "PRAGMA synchronous = OFF", loop):
        while len(change_sets(project)) < 8:
            started.ship()
            targets.append(after_last_state())
    for target in targets[-7:]:
        assert query(restore_state(project, target), "SELECT n = (SELECT count(*) FROM note) FROM total") == [1]


def test_replaced_file_and_restore_continue_the_chain(project, started):
    before = write_and_ship(project, started, INSERT)
    other = project.folder / "other.db"
    execute(other, "PRAGMA page_size = 1024; CREATE TABLE other AS SELECT 1 AS n")
    other.replace(project.database)
    started.ship()
    replaced = after_last_state()
    project.restore()
    started.ship()
    assert query(restore_state(project, before), "SELECT count(*) FROM note") == [3]
    assert query(restore_state(project, replaced), "SELECT name FROM sqlite_schema") == ["other"]
    assert dump(restore_state(project)) == dump(project.database)


@pytest.mark.parametrize("rows", [100, 20_000])
def test_one_changed_row_costs_one_small_upload(project, rows):
    execute(project.database, WAL + NOTES + many_rows(rows))
    project.backup()
    store = CountingStore(project.store)
    worker = new_shipper(project, store)
    worker.ship()
    write_and_ship(project, worker, INSERT)
    store.calls.clear()
    write_and_ship(project, worker, "UPDATE note SET body = hex(randomblob(400)) WHERE id = 50")
    assert store.calls == {"list": 1, "upload": 1}
    assert max(file.stat().st_size for file in change_sets(project)) <= 16 << 10


def test_idle_database_is_not_scanned_but_its_recovery_point_advances(project, scans, monkeypatch):
    execute(project.database, WAL + NOTES)
    project.backup()
    store = CountingStore(project.store)
    worker = new_shipper(project, store)
    worker.ship()
    store.calls.clear()
    query(project.database, "SELECT * FROM note")  # A reader creates and removes the -wal file.
    idle = after_last_state()
    worker.ship()
    assert (len(scans), store.calls) == (1, {})
    assert worker.state.recovery_point > idle
    assert restorable_until(project.store, ManifestIndex(project.store).walk()) < idle

    monkeypatch.setattr(time, "monotonic", lambda real=time.monotonic: real() + shipper.IDLE_RECORD_SECONDS)
    worker.ship()
    assert (len(scans), store.calls) == (1, {"get": 2, "list": 1, "put": 1, "size": 1})
    assert restorable_until(project.store, ManifestIndex(project.store).walk()) > idle


def test_recently_changed_file_is_scanned_again(project, scans, monkeypatch):
    """Its last commit may not have been visible to the first scan."""
    monkeypatch.setattr(scan, "SETTLE_SECONDS", 3600.0)
    execute(project.database, NOTES)
    project.backup()
    worker = new_shipper(project)
    worker.ship()
    worker.ship()
    assert (len(scans), len(change_sets(project))) == (2, 1)


def test_no_file_is_open_during_an_upload(project):
    execute(project.database, NOTES)
    project.backup()
    store = CountingStore(project.store)
    store.before = lambda name: name == "upload" and project.restore()  # refuses a file that is open
    new_shipper(project, store).ship()
    assert store.calls["upload"] == 1


def test_store_holds_no_plaintext(project, started):
    write_and_ship(project, started, "CREATE TABLE secret_table AS SELECT 'secret value' AS body")
    for file in change_sets(project):
        assert file.read_bytes().startswith(b"MTRBKUP")
    with pytest.raises(Refused) as caught:
        restore_state(project, keys=(Kek.generate(),))
    assert caught.value.reason == "WrongKey"


def test_unencrypted_backups_get_unencrypted_chains(project):
    execute(project.database, NOTES)
    project.backup(key=None, task=BackupTask(encryption=False))
    encrypting = new_shipper(project)
    encrypting.ship()
    assert (encrypting.needs_base, change_sets(project)) == (True, [])
    write_and_ship(project, new_shipper(project, key=None), INSERT)
    assert query(restore_state(project, keys=()), "SELECT count(*) FROM note") == [3]


def test_public_key_is_refused(project):
    with pytest.raises(Refused) as caught:
        new_shipper(project, key=PrivateKey(os.urandom(32)).public).ship()
    assert caught.value.reason == "BadKey"


@pytest.mark.parametrize("arrived", [False, True])
def test_failed_upload_is_repeated_without_a_fork(project, arrived):
    class LosingStore(CountingStore):
        is_failing = False

        def upload(self, key, **options):
            upload = project.store.upload(key, **options)
            if self.is_failing:
                finish = upload.finish

                def fail():
                    if arrived:
                        finish()
                    raise Unavailable("no response")

                upload.finish = fail
            return upload

    execute(project.database, NOTES)
    project.backup()
    store = LosingStore(project.store)
    worker = new_shipper(project, store)
    worker.ship()
    safe = worker.state.recovery_point
    store.is_failing = True
    with pytest.raises(Unavailable):
        write_and_ship(project, worker, INSERT)
    assert worker.state.recovery_point == safe
    store.is_failing = False
    write_and_ship(project, worker, INSERT)
    worker.ship()
    assert [int(file.name[:10]) for file in change_sets(project)] == [1, 2, 3]
    assert dump(restore_state(project)) == dump(project.database)


def test_chain_moves_to_the_next_backup_and_earlier_times_stay(project, started):
    before = write_and_ship(project, started, INSERT)
    newer = project.backup()
    write_and_ship(project, started, INSERT)
    assert change_sets(project)[-1].parts[-3] == newer.body.id
    assert query(restore_state(project, before), "SELECT count(*) FROM note") == [3]
    assert query(restore_state(project), "SELECT count(*) FROM note") == [4]


def test_restart_begins_a_new_chain_without_a_new_backup(project, started):
    before = write_and_ship(project, started, INSERT)
    write_and_ship(project, new_shipper(project), INSERT)
    assert len({file.parent for file in change_sets(project)}) == 2
    assert query(restore_state(project, before), "SELECT count(*) FROM note") == [3]
    assert query(restore_state(project), "SELECT count(*) FROM note") == [4]


def test_backup_after_the_end_of_the_chain_is_the_newest_state(project, started):
    execute(project.database, INSERT)
    after_last_state()
    project.backup()
    assert query(restore_state(project), "SELECT count(*) FROM note") == [3]


def test_two_writers_of_one_path_are_never_mixed(project, started):
    """As on two machines: the file has other content for each writer."""
    mine, theirs = project.folder / "mine", project.folder / "theirs"
    shutil.copy(project.database, mine)
    shutil.copy(project.database, theirs)
    other = new_shipper(project)
    for worker, file in ((other, theirs), (started, mine), (other, theirs)):
        execute(file, f"INSERT INTO note (body) VALUES ('{file.name}')")
        shutil.copy(file, project.database)
        worker.ship()
        after_last_state()
    with pytest.raises(Refused) as caught:
        restore_state(project)
    assert caught.value.reason == "BackupAmbiguous"
    for file, expected in zip(change_sets(project)[-2:], (["mine"], ["theirs", "theirs"]), strict=True):
        assert time_of(file) in str(caught.value)
        restored = restore_state(project, datetime.fromisoformat(time_of(file)))
        assert query(restored, "SELECT body FROM note WHERE id > 2") == expected


def flip_last_byte(file, _):
    content = file.read_bytes()
    file.write_bytes(content[:-1] + bytes([content[-1] ^ 1]))


@pytest.mark.parametrize("encrypted", [True, False])
@pytest.mark.parametrize(
    ("damage", "reason"),
    [
        (lambda file, _: file.unlink(), "ObjectMissing"),
        (flip_last_byte, "ObjectCorrupt"),
        (lambda file, _: file.write_bytes(file.read_bytes()[:-20]), "ObjectCorrupt"),
        (lambda file, _: file.write_bytes(b""), "ObjectCorrupt"),
        (lambda file, other: file.write_bytes(other.read_bytes()), "ObjectCorrupt"),
    ],
)
def test_bad_change_set_is_named_with_the_last_reachable_time(project, damage, reason, encrypted):
    execute(project.database, NOTES)
    key = project.key if encrypted else None
    project.backup(key=key, task=BackupTask(encryption=encrypted))
    worker = new_shipper(project, key=key)
    for _ in range(4):
        write_and_ship(project, worker, INSERT)
    _, good, bad, last = change_sets(project)
    damage(bad, last)
    keys = (key,) if key else ()
    with pytest.raises(Corrupt) as caught:
        restore_state(project, keys=keys)
    assert caught.value.reason == reason
    assert f"{bad.parent.name}/0000000003" in str(caught.value)
    assert time_of(good) in str(caught.value)
    assert not (project.folder / "restored.db").exists()
    restored = restore_state(project, datetime.fromisoformat(time_of(good)), keys=keys)
    assert query(restored, "SELECT count(*) FROM note") == [4]
    assert is_good_base(project.store, next(ManifestIndex(project.store).walk()))


def test_writer_replaces_a_chain_that_lost_an_object(project, started, monkeypatch):
    write_and_ship(project, started, INSERT)
    change_sets(project)[0].unlink()
    monkeypatch.setattr(time, "monotonic", lambda real=time.monotonic: real() + shipper.REVIEW_SECONDS)
    started.ship()
    assert dump(restore_state(project)) == dump(project.database)


def test_damaged_backup_is_passed_over_as_a_base(project, started):
    newer = project.backup()
    flip_last_byte(project.folder / "store" / newer.body.object.path, None)
    with pytest.raises(Corrupt):
        write_and_ship(project, started, INSERT)
    started.ship()
    assert dump(restore_state(project)) == dump(project.database)


def test_damaged_database_is_not_stored(project, started):
    write_and_ship(project, started, many_rows(100))
    os.truncate(project.database, 3 * 4096)
    with pytest.raises(Corrupt) as caught:
        started.ship()
    assert caught.value.reason == "DatabaseCorrupt"
    assert query(restore_state(project), "SELECT count(*) FROM note") == [102]


def test_local_store_keeps_a_reserve(project, monkeypatch):
    execute(project.database, NOTES)
    project.backup()
    destination = shipper.Destination(project.store, project.key)
    worker = shipper.Shipper(project.database, lambda: destination, 0.0, shipper.StopFlag())
    usage = shutil.disk_usage(project.folder)._replace(total=100 << 30, free=1 << 29)
    monkeypatch.setattr(shutil, "disk_usage", lambda _: usage)
    with pytest.raises(Unavailable) as caught:
        worker.ship()
    assert caught.value.reason == "StoreFull"
    worker.close()


def test_last_round_stores_the_last_commit(project):
    execute(project.database, NOTES)
    project.backup()
    destination = shipper.Destination(project.store, project.key)
    worker = shipper.Shipper(project.database, lambda: destination, 3600.0, shipper.StopFlag())
    thread = threading.Thread(target=worker.run)
    thread.start()
    while thread.is_alive() and worker.state.recovery_point is None:
        time.sleep(0.01)
    execute(project.database, INSERT)
    worker.finish()
    thread.join()
    assert query(restore_state(project), "SELECT count(*) FROM note") == [3]


def test_chain_is_deleted_with_its_base(project, started):
    write_and_ship(project, started, INSERT)
    newer = project.backup()
    write_and_ship(project, started, INSERT)
    expire.retain(project.store, [project.key], Retention(count=1), None)
    assert {file.parts[-3] for file in change_sets(project)} == {newer.body.id}
    assert dump(restore_state(project)) == dump(project.database)


def test_verification_downloads_the_manifest_of_a_base_at_most_twice(project, started, monkeypatch):
    write_and_ship(project, started, INSERT)
    (key,) = ManifestIndex(project.store).keys
    reads = []
    get = project.store.get
    monkeypatch.setattr(project.store, "get", lambda name: reads.append(name) or get(name))
    verifier = Verifier((project.key,), False, ProgressTracker(), StopFlag())
    verifier.verify_store(StoreSpec(local=LocalStore(path=project.store.address)), lambda _: project.store)
    assert verifier.results[0].chains
    assert reads.count(key) == 2


def test_deleted_base_is_replaced_by_an_older_one(project, started):
    newer = project.backup()
    write_and_ship(project, started, INSERT)
    expire.delete(project.store, [newer.body.id], [project.key], allow_last_good=False)
    write_and_ship(project, started, INSERT)
    assert dump(restore_state(project)) == dump(project.database)


def test_chain_of_a_backup_that_an_older_release_deleted_is_removed(project, started):
    first = next(ManifestIndex(project.store).walk())
    project.backup()
    project.store.put(first.key.replace("manifests", "tombstones"), project.store.get(first.key))
    project.store.delete(first.key)
    expire.retain(project.store, [project.key], Retention(days=30), None)
    assert change_sets(project) == []


@pytest.mark.parametrize(("days_later", "bases_with_chains", "backups"), [(5, 3, 3), (10, 1, 1)])
def test_recovery_window_keeps_its_bases(project, started, monkeypatch, days_later, bases_with_chains, backups):
    for _ in range(2):
        after_last_state()
        project.backup()
        write_and_ship(project, started, INSERT)
    monkeypatch.setattr(project.store, "now", lambda: datetime.now(UTC) + timedelta(days=days_later))
    expire.retain(project.store, [project.key], Retention(count=1, window_days=7), None)
    assert len({file.parts[-3] for file in change_sets(project)}) == bases_with_chains
    assert len(ManifestIndex(project.store).keys) == backups


def test_old_chain_expires_although_its_base_is_kept(project, started, monkeypatch):
    time.sleep(0.05)  # File times are coarse.
    newer = project.backup()
    write_and_ship(project, started, INSERT)
    monkeypatch.setattr(project.store, "now", lambda: datetime.now(UTC) + timedelta(days=40))
    expire.retain(project.store, [project.key], Retention(days=30, count=2), None)
    assert len(ManifestIndex(project.store).keys) == 2
    assert {file.parts[-3] for file in change_sets(project)} == {newer.body.id}  # It has the newest state.


@pytest.mark.parametrize("count", [20, 100])
def test_restore_reads_each_change_set_once_and_in_parallel(project, started, count):
    for _ in range(count - 1):
        write_and_ship(project, started, "PRAGMA synchronous = OFF;" + INSERT)
    readers = set()
    store = CountingStore(
        project.store, lambda name: name == "get" and (readers.add(threading.get_ident()), time.sleep(0.03))
    )
    assert dump(restore_state(project, store=store)) == dump(project.database)
    assert count <= store.calls["get"] <= count + 8
    assert sum(store.calls.values()) - store.calls["get"] <= 12
    assert len(readers) > 8
