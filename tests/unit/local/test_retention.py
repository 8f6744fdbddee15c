"""`matriarch expire` keeps what `serve` keeps. Base backups are only manifests here."""

from __future__ import annotations

import os
import time
from collections import Counter
from pathlib import Path

import pytest

from matriarch.backup.continuous import BASE_SCHEDULE
from matriarch.common.cancellation import StopFlag
from matriarch.common.progress import ProgressTracker
from matriarch.local.retention import Request, apply_retention
from matriarch.repository import generations, ownership
from matriarch.repository.spec import LocalStore, Retention, StoreSpec
from matriarch.repository.stores.factory import open_store
from matriarch.repository.stores.local import LocalDirectory
from matriarch.settings.backup import read_retention
from matriarch.settings.variables import Settings
from tests.unit.cli.project.support import json_output, run
from tests.unit.support.predecessors import PHYSICAL
from tests.unit.support.stored_backups import KEY, SYSTEM, add_backup, backup_ids, object_keys, store

__all__ = ["store"]

SEGMENT = "wal/00000001/000000010000000000000002.zst.enc"


@pytest.fixture
def configure(store, tmp_path, monkeypatch):
    """Return a function that writes the settings of a project with this store."""
    for name in [name for name in os.environ if name.startswith(("BACKUP_", "DATABASE_URL"))]:
        monkeypatch.delenv(name)
    monkeypatch.chdir(tmp_path)

    def write(settings=""):
        text = f"BACKUP_STORE={store.address}\nBACKUP_ENCRYPTION_KEY={KEY.secret.hex()}\n{settings}"
        Path("matriarch.env").write_text(text)

    write()
    return write


def add_base(store, age_days):
    return add_backup(store, age_days, kind="physical", physical=PHYSICAL, schedule=BASE_SCHEDULE)


def add_nightly(store, age_days):
    return add_backup(store, age_days, tables=1, schedule="serve")


def apply(store, rules, **request):
    return apply_retention(Request(store=store, keys=(KEY,), rules=rules, **request), ProgressTracker(), StopFlag())


@pytest.mark.parametrize(
    ("settings", "options"),
    [("BACKUP_RETENTION_DAYS=7", ()), ("", ("--keep-days", "7")), ("", ("--keep-count", "4", "--window-days", "7"))],
)
def test_expire_keeps_the_base_backup_from_before_the_period(store, configure, settings, options):
    configure(settings)
    expired = add_nightly(store, 9)
    add_base(store, 8)
    for age in (3, 2, 1):
        add_nightly(store, age)
    add_base(store, 0)
    assert json_output("expire", *options)["deleted"] == [expired.body.file]


def test_calendar_rules_keep_logical_backups_and_no_base(store, configure):
    configure("BACKUP_RETENTION_DAYS=1\nBACKUP_KEEP_YEARLY=2")
    older = add_nightly(store, 801)
    add_base(store, 800)
    add_nightly(store, 400)
    old_base = add_base(store, 399.99)
    add_base(store, 2)
    add_nightly(store, 0)
    result = json_output("expire", "--dry-run")
    assert {older.body.file, old_base.body.file} < set(result["deleted"])
    assert result["kept"] == 3


@pytest.mark.parametrize(("age_days", "is_shortened"), [(5, True), (50, False)])
def test_options_replace_the_policy_and_report_a_shorter_one(store, configure, age_days, is_shortened):
    older = add_nightly(store, age_days)
    for age in (3, 2, 1):
        add_nightly(store, age)
    assert "shorten" not in run("expire").stderr
    assert older.body.id in backup_ids(store)  # The default period deletes nothing through the command.

    assert ("shorten" in run("expire", "--keep-count", "3").stderr) == is_shortened
    assert older.body.id not in backup_ids(store)


def test_a_schedules_retention_removes_the_files_of_a_killed_backup(store):
    add_nightly(store, 0)
    before = object_keys(store)
    killed = add_nightly(store, 1)
    store.delete(killed.key)
    store.put(f"running/{killed.body.id}.json", b"{}")
    for key in object_keys(store) - before:
        os.utime(Path(store.address, key), (time.time() - 3600,) * 2)
    apply(store, Retention(days=30, schedule="serve"))
    assert object_keys(store) == before


def test_an_earlier_generation_keeps_its_wal_until_its_last_base_is_deleted(store, configure):
    base = add_base(store, 100)
    store.put(SEGMENT, b"segment")
    current = open_store(generations.add_generation(StoreSpec(local=LocalStore(path=store.address)), store))
    ownership.claim(current, None, SYSTEM + "2", "now")
    add_nightly(current, 0)
    run("expire")
    assert store.size(SEGMENT)

    run("delete-backup", base.body.id, "--last-good", "--yes")
    run("expire", "--dry-run")
    assert store.size(SEGMENT)
    run("expire")
    assert store.size(SEGMENT) is None


def test_a_damaged_base_backup_is_no_substitute_for_an_older_one(store):
    add_base(store, 20)
    add_base(store, 10)  # A verification finds that it has no files.
    add_nightly(store, 0)
    assert apply(store, Retention(days=1, window_days=1)).deleted == ()


@pytest.mark.parametrize("count", [3, 12])
def test_nothing_to_delete_reads_each_manifest_at_most_twice(store, configure, monkeypatch, count):
    configure("BACKUP_RETENTION_DAYS=30")
    for age in range(count, 0, -1):
        add_backup(store, age, tables=1)
    add_base(store, 0)
    reads = Counter()
    get = LocalDirectory.get

    def counted_get(directory, key):
        reads[key] += 1
        return get(directory, key)

    monkeypatch.setattr(LocalDirectory, "get", counted_get)
    assert json_output("expire")["deleted"] == []
    assert 0 < max(number for key, number in reads.items() if key.startswith("manifests/")) <= 2


def test_zero_switches_a_calendar_rule_off():
    policy = read_retention(Settings({"BACKUP_KEEP_WEEKLY": "8", "BACKUP_KEEP_YEARLY": "0"}))
    assert policy == Retention(days=30, window_days=30, weekly=8)
