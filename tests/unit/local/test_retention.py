"""`matriarch expire` keeps what `serve` keeps. Base backups are only manifests here."""

from __future__ import annotations

import os
import time
from collections import Counter
from dataclasses import replace
from pathlib import Path

import pytest

from matriarch.backup.continuous import BASE_SCHEDULE
from matriarch.common.cancellation import StopFlag
from matriarch.common.errors import Refused
from matriarch.common.progress import ProgressTracker
from matriarch.local.retention import Request, apply_retention
from matriarch.repository import catalog, generations, lineage, ownership
from matriarch.repository.manifest_body import OMITS_SCHEMAS
from matriarch.repository.pins import write_pins
from matriarch.repository.spec import LocalStore, Retention, StoreSpec
from matriarch.repository.stores.factory import open_store
from matriarch.repository.stores.local import LocalDirectory
from matriarch.settings.backup import read_retention
from matriarch.settings.variables import Settings
from tests.unit.cli.project.support import json_output, run
from tests.unit.support.predecessors import PHYSICAL
from tests.unit.support.stored_backups import KEY, ORIGIN, SYSTEM, add_backup, backup_ids, object_keys, store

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


def count_manifest_reads(monkeypatch):
    reads = Counter()
    get = LocalDirectory.get

    def counted_get(directory, key):
        if key.startswith("manifests/"):
            reads[key] += 1
        return get(directory, key)

    monkeypatch.setattr(LocalDirectory, "get", counted_get)
    return reads


@pytest.mark.parametrize("count", [3, 12])
def test_nothing_to_delete_reads_each_manifest_at_most_twice(store, configure, monkeypatch, count):
    configure("BACKUP_RETENTION_DAYS=30")
    for age in range(count, 0, -1):
        add_backup(store, age, tables=1)
    add_base(store, 0)
    reads = count_manifest_reads(monkeypatch)
    assert json_output("expire")["deleted"] == []
    assert 0 < max(reads.values()) <= 2


def test_zero_switches_a_calendar_rule_off():
    policy = read_retention(Settings({"BACKUP_KEEP_WEEKLY": "8", "BACKUP_KEEP_YEARLY": "0"}))
    assert policy == Retention(days=30, window_days=30, weekly=8)


@pytest.mark.parametrize("count", [3, 12])
def test_verify_reads_each_manifest_at_most_twice(store, configure, monkeypatch, count):
    for age in range(count, 0, -1):
        add_backup(store, age, tables=1, origin=replace(ORIGIN, cluster=None))
    reads = count_manifest_reads(monkeypatch)
    assert len(json_output("verify")["backups"]) == count
    assert 0 < max(reads.values()) <= 2


@pytest.mark.parametrize("command", ["expire", "delete-backup"])
@pytest.mark.parametrize("count", [20, 60])
def test_deletions_list_a_constant_number_of_manifests_each(store, configure, monkeypatch, command, count):
    expired = [add_nightly(store, age).body.id for age in range(count, 0, -1)]
    add_nightly(store, 0)
    listed = []
    list_folder = LocalDirectory.list

    def counted_list(directory, folder, **options):
        for entry in list_folder(directory, folder, **options):
            if folder == "manifests":
                listed.append(entry)
            yield entry

    monkeypatch.setattr(LocalDirectory, "list", counted_list)
    options = ("--keep-count", "1") if command == "expire" else ("--yes", *expired)
    assert len(json_output(command, *options)["deleted"]) == count
    assert len(listed) <= 16 * count


def test_a_deletion_notices_an_incremental_backup_after_its_catalog(store):
    parent = add_base(store, 30)
    for age in range(20, 0, -1):
        add_nightly(store, age)
    known = catalog.read_catalog(store)
    store.put("manifests/0000000022-unreadable.json", b"{}")  # It may be a child.
    with pytest.raises(Refused) as refusal:
        lineage.delete(store, parent, known)
    assert refusal.value.reason == "NeededByIncrement"


def add_partial(store, age_days, schemas, database="shop"):
    warning = f"The backup of {database} is partial. {OMITS_SCHEMAS}, which this role cannot read: {schemas}."
    return add_backup(store, age_days, tables=1, schedule="serve", warnings=(warning,))


@pytest.mark.parametrize("rules", [Retention(count=1), Retention(days=1, schedule="serve")])
def test_the_last_backup_before_each_omission_stays_until_that_is_accepted(store, configure, rules):
    add_partial(store, 100, "auth")
    with_billing = add_partial(store, 90, "auth")
    with_reports = add_partial(store, 80, "auth, billing")
    add_partial(store, 70, "auth, billing, my reports")
    newest = add_partial(store, 0, "auth, billing, my reports")
    apply(store, rules)
    assert backup_ids(store) == [newest.body.id, with_reports.body.id, with_billing.body.id]
    assert "[LastGoodBackup]" in run("delete-backup", with_billing.body.id, "--yes", code=1).stderr

    configure("MATRIARCH_ACKNOWLEDGED=omitted:shop.my%20reports")
    assert apply(store, rules).deleted == (with_reports.body.file,)
    add_partial(store, 0, "auth, my reports")
    apply(store, rules)
    assert with_billing.body.id not in backup_ids(store)


def test_commands_respect_the_pins_of_a_cluster(store, configure):
    by_id = add_nightly(store, 3)
    by_name = add_backup(store, 2, tables=1, resource="before-upgrade")
    expired = add_nightly(store, 1)
    add_nightly(store, 0)
    write_pins(store, [by_id.body.id, "before-upgrade"])
    assert json_output("expire", "--keep-count", "1")["deleted"] == [expired.body.file]
    for backup in (by_id, by_name):
        assert "[BackupPinned]" in run("delete-backup", backup.body.id, "--last-good", "--yes", code=1).stderr

    store.put(catalog.PINS, b"damaged")
    assert "[ObjectCorrupt]" in run("expire", "--keep-count", "1", code=1).stderr
    write_pins(store, [])
    assert len(json_output("expire", "--keep-count", "1")["deleted"]) == 2
