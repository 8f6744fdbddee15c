"""A store that has lost backups is reported until the loss is acknowledged. Proper deletions are no loss."""

from __future__ import annotations

import re
import shutil
from dataclasses import replace
from pathlib import Path

import pytest

from matriarch.local.health.loss_watch import LossWatch, describe_losses, remember_backup
from matriarch.repository import catalog, generations
from matriarch.repository.spec import LocalStore, S3Store, StoreSpec
from matriarch.repository.stores.factory import open_store
from tests.unit.support.stored_backups import ORIGIN, add_backup, store

__all__ = ["store"]


@pytest.fixture(autouse=True)
def machine(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    monkeypatch.delenv("MATRIARCH_ACKNOWLEDGED", raising=False)


def add(store, count=1):
    return [add_backup(store, 0, origin=replace(ORIGIN, cluster=None)) for _ in range(count)]


def spec_of(store):
    return StoreSpec(local=LocalStore(path=store.address))


def report(store, watch=None, catalogs=None):
    return describe_losses(store.address, (watch or LossWatch(spec_of(store), open_store)).check(catalogs or {}))


def acknowledge(store):
    Path(".env").write_text(re.search(r"MATRIARCH_ACKNOWLEDGED=\S+", report(store))[0])


@pytest.mark.parametrize("lost", [[3], [0], [1, 2], [0, 2], [1, 3], [0, 1, 2, 3]], ids=str)
def test_an_acknowledgement_outlasts_backups_deletions_and_the_machine_but_covers_no_later_loss(store, lost):
    backups = add(store, 4)
    assert report(store) is None
    for number in lost:
        store.delete(backups[number].key)
    later = add(store, 3)
    assert backups[lost[0]].body.id in report(store)

    acknowledge(store)
    assert report(store) is None
    shutil.rmtree("state")
    assert report(store) is None
    catalog.delete_backup(store, later[0])
    add(store)
    assert report(store) is None
    store.delete(later[1].key)
    assert later[1].body.id in report(store)


def test_a_loss_next_to_an_acknowledged_one_is_reported(store):
    first, second = add(store, 2)
    report(store)
    store.delete(second.key)
    acknowledge(store)
    store.delete(first.key)
    assert first.body.id in report(store)


def test_a_loss_ends_when_the_backups_return(store):
    (backup,) = add(store)
    remember_backup(spec_of(store), backup)
    store.delete(backup.key)
    assert report(store)
    store.put(backup.key, backup.raw)
    assert report(store) is None


def test_a_gap_needs_no_memory(store):
    first, second = add(store, 2)
    store.delete(first.key)
    assert second.body.id in report(store)


def test_a_damaged_manifest_is_lost_only_once_it_is_removed(store):
    _, newest = add(store, 2)
    report(store)
    store.put(newest.key, b"damaged")
    assert report(store) is None
    store.delete(newest.key)
    assert newest.body.id in report(store)


def test_a_generation_that_is_gone_is_a_loss(store):
    add(store)
    folder = open_store(generations.add_generation(spec_of(store), store))
    (backup,) = add(folder)
    assert report(store) is None
    shutil.rmtree(Path(store.address, "generations"))
    assert backup.body.id in report(store)


def test_a_backup_after_the_callers_listing_is_no_loss(store):
    add(store)
    listing = catalog.read_catalog(store)
    remember_backup(spec_of(store), add(store)[0])
    assert report(store, catalogs={store.address: listing}) is None


def test_a_running_process_notices_the_loss_of_a_backup_that_it_never_listed(store):
    add(store)
    watch = LossWatch(spec_of(store), open_store)
    assert report(store, watch) is None
    (backup,) = add(store)
    remember_backup(spec_of(store), backup)
    store.delete(backup.key)
    assert report(store, watch)


def test_a_running_process_needs_no_writable_state(store):
    Path("state").touch()
    (backup,) = add(store)
    watch = LossWatch(spec_of(store), open_store)
    assert report(store, watch) is None
    store.delete(backup.key)
    assert report(store, watch)


@pytest.mark.parametrize("change", [{"endpoint": "http://127.0.0.1:2"}, {"prefix": "new"}, {"as_of": "2020-01-01"}])
def test_another_store_or_an_earlier_view_is_no_loss(store, change):
    bucket = S3Store(bucket="backups", endpoint="http://127.0.0.1:1")
    (backup,) = add(store)
    remember_backup(StoreSpec(s3=bucket), backup)
    store.delete(backup.key)
    assert LossWatch(StoreSpec(s3=replace(bucket, **change)), lambda _: store).check({}) == ()
    assert LossWatch(StoreSpec(s3=bucket), lambda _: store).check({}) != ()


def test_a_clusters_folder_is_left_to_the_operator(store):
    first = add_backup(store, 1)
    add_backup(store, 0)
    report(store)
    store.delete(first.key)
    assert report(store) is None
