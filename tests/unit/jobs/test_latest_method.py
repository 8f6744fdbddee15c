"""Which method restores the latest data of a folder, for a Restore that names only a store."""

from __future__ import annotations

from dataclasses import replace

import pytest

from matriarch.common.errors import Refused
from matriarch.jobs.predecessor_spec import PredecessorTask
from matriarch.repository.crypto.keys import Kek
from matriarch.repository.manifest_body import SqliteFile
from tests.unit.support.predecessors import PHYSICAL, History
from tests.unit.support.stored_backups import add_backup, fail_check


@pytest.fixture
def store(tmp_path):
    return History(tmp_path)


def method(store, **options):
    try:
        return store.run(PredecessorTask(action="latest"), "", **options).latest_method
    except Refused as refusal:
        return refusal.reason


def test_the_method_follows_the_latest_writes(store):
    store.back_up(1, "a", "logical", age_days=3, snapshot_lsn="0/100")
    assert method(store) == "logical"
    store.back_up(1, "a", age_days=2)
    assert method(store) == "physical"
    store.back_up(1, "a", "logical", snapshot_lsn="0/4000060")
    store.archive(1, "a", 3)
    assert method(store) == "logical"
    store.archive(1, "a", 4)
    assert method(store) == "physical"


def test_a_bad_backup_is_skipped_only_if_wal_leads_past_it(store):
    store.back_up(1, "a", age_days=2)
    later = replace(PHYSICAL, start_lsn="0/4000028", stop_lsn="0/4000100")
    fail_check(store.folder(1, "a"), store.back_up(1, "a", physical=later))
    for segment in (2, 3):
        store.archive(1, "a", segment, age_hours=24)
    assert method(store) == "LastBackupUnrestorable"
    store.archive(1, "a", 4)
    assert method(store) == "physical"


def test_an_older_logical_backup_does_not_replace_an_archive_whose_base_is_bad(store):
    store.back_up(1, "a", "logical", age_days=3, snapshot_lsn="0/100")
    fail_check(store.folder(1, "a"), store.back_up(1, "a", age_days=2))
    store.archive(1, "a", 3)
    assert method(store) == "LastBackupUnrestorable"


def test_a_wrong_key_and_several_clusters_are_refused(store):
    store.back_up(1, "a")
    assert method(store, keys=(Kek.of(b"x" * 32),)) == "WrongKey"
    store.back_up(2, "b")
    assert method(store) == "BackupNotFound"


def test_sqlite_uses_its_shipped_changes_unless_they_ended_before_the_newest_backup(store):
    folder = store.folder(1, "a")

    def back_up(age_days):
        add_backup(folder, age_days, sqlite=SqliteFile(path="/data/app.db", checked=True))

    back_up(1)
    assert method(store) == "logical"
    folder.put("litestream/0000/1.ltx", b"changes")
    assert method(store) == "litestream"
    back_up(-1)
    assert method(store) == "logical"
    folder.put("pages/chain/1", b"changes")
    assert method(store) == "pages"
