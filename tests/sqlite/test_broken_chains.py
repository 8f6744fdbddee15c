"""Damage and pauses in a chain of change sets: what is stated afterwards, and how the shipper recovers."""

import json
import shutil
import time
from datetime import datetime, timedelta

import pytest

from matriarch.backup.sqlite.pages import scan, shipper, states
from matriarch.backup.sqlite.pages.states import describe_losses, stream_end
from matriarch.common.errors import Corrupt, Refused, Unavailable
from matriarch.decide.sqlite import pages
from matriarch.decide.sqlite.pages import format_time
from matriarch.repository import expire
from matriarch.repository.manifest_index import ManifestIndex
from matriarch.repository.spec import Retention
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
from tests.sqlite.support import NOTES, execute, query

URL = "file:dev.db"
INSERT = "INSERT INTO note (body) VALUES ('later');"


@pytest.fixture
def worker(project, monkeypatch):
    """A shipper with three change sets, which reads the records of damage in every round."""
    monkeypatch.setattr(shipper, "DAMAGE_POLL_SECONDS", 0.0)
    execute(project.database, NOTES + "CREATE INDEX by_body ON note (body); CREATE TABLE sale (amount);")
    project.backup()
    result = new_shipper(project)
    for _ in range(3):
        write_and_ship(project, result, INSERT)
    return result


def flip_last_byte(file):
    content = file.read_bytes()
    file.write_bytes(content[:-1] + bytes([content[-1] ^ 1]))


def stated(project):
    """Return the stated time, and whether a fault is stated with it."""
    end = stream_end(project.store, ManifestIndex(project.store).walk())
    return format_time(end.until), bool(end.fault)


def losses(project, days=1):
    return list(describe_losses(project.store, ManifestIndex(project.store).walk(), days))


def listed(project):
    """Return the exit code of `verify --recovery`, and the ends of its periods."""
    result = project.run("verify", "--recovery", "-o", "json")
    return result.returncode, [row["to"] for row in json.loads(result.stdout)["chains"]]


def use_settings(project, stores):
    project.store_options = []
    project.environment |= {"DATABASE_URL": URL, "BACKUP_STORE": stores, "XDG_STATE_HOME": str(project.temporary)}
    project.environment["BACKUP_ENCRYPTION_KEY"] = project.key_file.read_text()


def severities(project, reason):
    problems = json.loads(project.run("status", "-o", "json", key=False).stdout)["assessment"]["problems"]
    return [problem["severity"] for problem in problems if problem["reason"] == reason]


def overwrite_index(project):
    (page,) = query(project.database, "SELECT rootpage FROM sqlite_schema WHERE name = 'by_body'")
    (size,) = query(project.database, "PRAGMA page_size")
    with project.database.open("r+b") as file:
        file.seek((page - 1) * size)
        file.write(b"\xff" * size)


@pytest.mark.parametrize("command", [("verify",), ("drill",), ("restore", "--to", "file:copy.db")])
def test_damage_counts_at_once_and_the_shipper_repairs_it(project, worker, command):
    first, second, _ = change_sets(project)
    flip_last_byte(second)
    assert project.run(*command).returncode != 0
    assert stated(project) == (time_of(first), True)
    assert listed(project) == (1, [time_of(first)])
    preview = project.run("restore", "--to", "file:copy.db", "--dry-run").stderr
    assert "[ObjectCorrupt]" in preview
    assert time_of(first) in preview

    write_and_ship(project, worker, INSERT)
    assert stated(project) == (time_of(change_sets(project)[-1]), False)
    assert dump(restore_state(project)) == dump(project.database)
    assert len(losses(project)) == 1


def test_status_lists_the_loss_until_it_leaves_the_retention_window(project, worker, monkeypatch):
    flip_last_byte(change_sets(project)[1])
    assert project.run("verify").returncode == 1
    write_and_ship(project, worker, INSERT)
    use_settings(project, "store")
    assert severities(project, "ChangesLost") == ["warning"]

    class InTwoDays(datetime):
        @classmethod
        def now(cls, tz=None):
            return datetime.now(tz) + timedelta(days=2)

    monkeypatch.setattr(states, "datetime", InTwoDays)
    assert (len(losses(project, days=3)), losses(project, days=1)) == (1, [])


@pytest.mark.parametrize("stores", ["store,second", "second,store"])
def test_a_time_comes_from_the_store_whose_base_is_sound(project, worker, stores):
    store = project.database.with_name("store")
    shutil.copytree(store, store.with_name("second"))
    target = time_of(change_sets(project)[-1])
    flip_last_byte(next((store / "logical").iterdir()))
    assert project.run("verify").returncode == 1
    use_settings(project, stores)
    result = project.run("restore", "--to", "file:copy.db", "--target-time", target, key=False)
    assert result.returncode == 0, result.stderr
    assert dump(store.with_name("copy.db")) == dump(project.database)


def test_status_lists_a_damaged_backup_after_the_next_one(project, worker):
    flip_last_byte(next((project.database.with_name("store") / "logical").iterdir()))
    assert project.run("verify").returncode == 1
    project.backup()
    use_settings(project, "store")
    assert severities(project, "EarlierBackupDamaged") == ["warning"]


def test_shipper_repairs_as_often_as_it_happens(project, worker):
    for _ in range(2):
        flip_last_byte(change_sets(project)[-1])
        with pytest.raises(Corrupt):
            restore_state(project)
        write_and_ship(project, worker, INSERT)
        worker.ship()
        assert dump(restore_state(project)) == dump(project.database)
    assert (len({file.parent for file in change_sets(project)}), len(losses(project))) == (3, 2)

    project.backup()
    write_and_ship(project, worker, INSERT)
    assert dump(restore_state(project)) == dump(project.database)
    expire.retain(project.store, [project.key], Retention(count=1), None)
    assert list(project.store.list("checks")) == []


def test_recovery_point_is_withdrawn_until_the_repair_succeeds(project, worker):
    def fail_download(name):
        if name == "read":
            raise Unavailable("no response")

    store = CountingStore(project.store)
    worker = new_shipper(project, store)
    worker.ship()
    flip_last_byte(change_sets(project)[-1])
    with pytest.raises(Corrupt):
        restore_state(project)
    store.before = fail_download
    with pytest.raises(Unavailable):
        worker.ship()
    assert worker.state.recovery_point is None


def test_chain_continues_while_its_base_is_in_an_archival_storage_class(project, worker, monkeypatch):
    def refuse_download(name):
        if name == "read":
            raise Refused("It is in Glacier.", reason="StoreRefused")

    monkeypatch.setattr(shipper, "REVIEW_SECONDS", 0.0)
    store = CountingStore(project.store)
    worker = new_shipper(project, store)
    worker.ship()
    store.before = refuse_download
    write_and_ship(project, worker, INSERT)
    assert (worker.state.recovery_point, worker.state.failure.reason) == (None, "ArchiveUnreadable")
    assert dump(restore_state(project)) == dump(project.database)
    store.before = lambda name: None
    worker.ship()
    assert worker.state.failure is None
    assert worker.state.recovery_point is not None


def test_passed_check_clears_the_record(project, worker):
    _, second, last = change_sets(project)
    flip_last_byte(second)
    assert project.run("verify").returncode == 1
    flip_last_byte(second)
    assert project.run("verify").returncode == 0
    assert (stated(project), losses(project)) == ((time_of(last), False), [])


@pytest.mark.parametrize(("position", "seconds"), [(-1, 0), (1, shipper.REVIEW_SECONDS)])
def test_missing_change_set_is_still_reported_after_the_repair(project, worker, monkeypatch, position, seconds):
    change_sets(project)[position].unlink()
    monkeypatch.setattr(time, "monotonic", lambda real=time.monotonic: real() + seconds)
    worker.ship()
    assert dump(restore_state(project)) == dump(project.database)
    assert (len(losses(project)), listed(project)[0]) == (1, 1)


def test_chain_of_a_damaged_backup_is_not_stated(project, worker):
    last_of_first_chain = time_of(change_sets(project)[-1])
    newer = project.backup()
    write_and_ship(project, worker, INSERT)
    flip_last_byte(project.folder / "store" / newer.body.object.path)
    assert project.run("verify").returncode == 1
    assert stated(project) == (last_of_first_chain, True)
    assert listed(project) == (1, [last_of_first_chain, None])
    worker.ship()
    assert stated(project) == (time_of(change_sets(project)[-1]), False)
    assert dump(restore_state(project)) == dump(project.database)


@pytest.mark.parametrize("mode", ["wal", "delete"])
def test_damaged_page_is_neither_stored_nor_stated(project, worker, mode):
    write_and_ship(project, worker, f"PRAGMA journal_mode = {mode}; {INSERT}")
    intact = dump(project.database)
    before = (stated(project), worker.state.recovery_point)
    overwrite_index(project)
    with pytest.raises(Corrupt) as caught:
        write_and_ship(project, worker, "INSERT INTO sale VALUES (1)")
    assert caught.value.reason == "DatabaseCorrupt"
    assert (stated(project), worker.state.recovery_point) == before
    restore_state(project).replace(project.database)
    assert dump(project.database) == intact
    write_and_ship(project, worker, INSERT)
    assert dump(restore_state(project)) == dump(project.database)


def test_failed_restore_names_the_last_intact_state(project, worker, monkeypatch):
    monkeypatch.setattr(scan, "require_intact", lambda *_, **__: None)  # as in 0.7
    intact = dump(project.database)
    last_intact = time_of(change_sets(project)[-1])
    overwrite_index(project)
    for _ in range(4):
        write_and_ship(project, worker, "INSERT INTO sale VALUES (1)")
    with pytest.raises(Corrupt) as caught:
        restore_state(project)
    assert caught.value.reason == "DatabaseCorrupt"
    assert last_intact in str(caught.value)
    assert project.run("verify").returncode == 1  # The bytes are as they were stored, which refutes nothing.
    assert stated(project) == (last_intact, True)
    assert dump(restore_state(project, datetime.fromisoformat(last_intact))) == intact


def test_time_in_a_pause_gets_a_warning_and_is_not_listed(project, worker, monkeypatch):
    before = time_of(change_sets(project)[-1])
    execute(project.database, INSERT)
    in_pause = after_last_state().isoformat()
    with monkeypatch.context() as patch:
        patch.setattr(pages, "_LATE_SCAN", -timedelta(days=1))  # Every scan is late.
        worker.ship()
        worker.ship()  # A late scan that finds no change shows that none was missed.
    watched = after_last_state().isoformat()
    write_and_ship(project, worker, INSERT)

    assert listed(project) == (0, [before, time_of(change_sets(project)[-1])])
    assert "warning" in project.run("restore", "--to", "file:a.db", "--target-time", in_pause).stderr
    assert "warning" not in project.run("restore", "--to", "file:b.db", "--target-time", watched).stderr
    assert [query(project.folder / name, "SELECT count(*) FROM note") for name in ("a.db", "b.db")] == [[5], [6]]


@pytest.mark.parametrize(
    ("seconds", "after_failure", "expected"), [(30, False, False), (62, False, True), (2, True, False), (3, True, True)]
)
def test_a_failure_makes_a_pause_of_one_missed_scan(seconds, after_failure, expected):
    seen = datetime.fromisoformat("2026-03-01T00:00Z")
    scanned = seen + timedelta(seconds=seconds)
    assert pages.was_paused(seen, scanned, timedelta(seconds=1), after_failure=after_failure) == expected


def test_earlier_generation_is_listed(project, worker):
    last = time_of(change_sets(project)[-1])
    store = project.folder / "store"
    (store / "generations").mkdir()
    (store / "generations/2.json").write_text('{"format":1}')
    (store / "generation-2").mkdir()
    project.store_options = ["--store", str(store / "generation-2")]
    project.json("backup", "--url", URL)
    project.store_options = ["--store", str(store)]
    (other,) = project.json("verify", "--recovery")["otherGenerations"]
    assert (other["folder"], [row["to"] for row in other["chains"]]) == (project.store.address, [last])
