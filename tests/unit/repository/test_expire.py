"""Retention carried out in a store: what goes is announced first, and what proves nothing pushes no good one out."""

from __future__ import annotations

import asyncio
import os
import time
from contextlib import suppress
from dataclasses import replace
from datetime import timedelta
from pathlib import Path
from typing import Any

import pytest

from matriarch.common.errors import Refused
from matriarch.common.reasons import Reason
from matriarch.decide.backup import sharing
from matriarch.jobs.result import Result
from matriarch.jobs.runner import Job
from matriarch.jobs.spec import JobSpec, MaintenanceTask
from matriarch.repository import catalog, expire
from matriarch.repository.crypto.keys import Dek, Kek, PrivateKey
from matriarch.repository.manifest import write
from matriarch.repository.manifest_body import Details
from matriarch.repository.spec import ClusterIdentity, ExpectedStore, LocalStore, Retention, StoreSpec
from matriarch.repository.stores.local import LocalDirectory
from tests.unit.support.stored_backups import KEY, SYSTEM, add, files, ids, let_open, store

__all__ = ["store"]


def test_retention_keeps_what_the_rules_say_and_deletes_the_rest_whole(store: LocalDirectory) -> None:
    old = add(store, 60)
    middle = add(store, 20)
    new = add(store, 1)
    let_open(store, old, KEY, Kek.of(b"n" * 32))
    done = expire.retain(store, [KEY], Retention(days=2), SYSTEM)
    assert (done.deleted, done.kept, done.frozen) == ((old.body.id,), 2, None)
    assert ids(store) == [new.body.id, middle.body.id]
    assert [f for f in files(store) if old.body.id in f] == [f"tombstones/0000000001-{old.body.id}.json"]
    assert expire.retain(store, [KEY], Retention(days=2), SYSTEM).deleted == ()


def test_retention_freezes_by_a_clock_that_is_far_ahead_of_the_operator_s(store: LocalDirectory) -> None:
    add(store, 60), add(store, 0)
    done = expire.retain(store, [KEY], Retention(count=1, asked="2020-01-01T00:00:00Z"), SYSTEM)
    assert done.deleted == ()
    assert "correct the clocks" in (done.frozen or "")


def announced_ago(store: LocalDirectory, hours: float) -> None:
    """As if all that is announced had been so long ago."""
    for path in (Path(store.address) / expire.MARKS).rglob("*.json"):
        os.utime(path, (time := path.stat().st_mtime - hours * 3600, time))


def test_what_goes_is_announced_first_and_stays_whole_while_it_waits(store: LocalDirectory) -> None:
    old = add(store, 60)
    _ = add(store, 1)
    rules = Retention(days=1, grace_hours=24)
    for _ in range(2):
        done = expire.retain(store, [KEY], rules, SYSTEM)
        assert (done.deleted, done.kept, list(done.waiting)) == ((), 2, [old.body.file])
        assert old.body.id in ids(store)
    after = done.waiting[old.body.file]
    assert timedelta(hours=23) < after - store.now() <= timedelta(hours=24)
    announced_ago(store, 25)
    done = expire.retain(store, [KEY], rules, SYSTEM)
    assert (done.deleted, done.kept, done.waiting) == ((old.body.id,), 1, {})
    assert not [f for f in files(store) if f.startswith(expire.MARKS)]


def test_a_rule_or_a_pin_that_keeps_it_again_takes_the_announcement_back(store: LocalDirectory) -> None:
    old = add(store, 60)
    _ = add(store, 1)
    rules = Retention(days=1, grace_hours=24)
    for kept in (replace(rules, days=90), replace(rules, pinned=(old.body.id,)), replace(rules, dry_run=True)):
        expire.retain(store, [KEY], rules, SYSTEM)
        announced_ago(store, 99)
        assert expire.retain(store, [KEY], kept, SYSTEM).deleted == ()
        assert expire.retain(store, [KEY], rules, SYSTEM).deleted == ()  # it waits from the beginning
        announced_ago(store, 12)
        assert expire.retain(store, [KEY], rules, SYSTEM).deleted == ()
        store.delete(f"{expire.MARKS}/-/{old.body.id}.json")


def test_a_pin_by_the_record_s_name_holds(store: LocalDirectory) -> None:
    pinned = add(store, 60, resource="nightly-1")
    old = add(store, 50, resource="nightly-2")
    _ = add(store, 1)
    assert expire.retain(store, [KEY], Retention(days=1, pinned=("nightly-1",)), SYSTEM).deleted == (old.body.id,)
    assert pinned.body.id in ids(store)


def test_each_schedule_announces_its_own(store: LocalDirectory) -> None:
    nightly, weekly = (add(store, 60, schedule=name) for name in ("nightly", "weekly"))
    for name in ("nightly", "weekly"):
        add(store, 1, schedule=name)
    rules = [Retention(days=1, grace_hours=24, schedule=name) for name in ("nightly", "weekly")]
    for one in rules:
        expire.retain(store, [KEY], one, SYSTEM)
    announced_ago(store, 25)
    deleted = [expire.retain(store, [KEY], one, SYSTEM).deleted for one in rules]
    assert deleted == [(nightly.body.id,), (weekly.body.id,)]


def test_nothing_goes_while_another_cluster_keeps_its_backups_here(store: LocalDirectory) -> None:
    """A replica cluster may have its source's name, namespace and store, and has its system identifier."""
    old = add(store, 60, key=None)
    _ = add(store, 1, key=None)

    def job(uid: str, **task: Any) -> Result:
        cluster = ClusterIdentity(namespace="prod", name="orders", uid=uid, system_identifier=SYSTEM)
        where = StoreSpec(local=LocalStore(path=store.address))
        return asyncio.run(Job(JobSpec(cluster=cluster, store=where, **task)).run())

    assert job("uid-a", task="tend", tend=MaintenanceTask(expected=ExpectedStore())).ok
    for uid, other in (("uid-b", "uid-a"), ("uid-a", "uid-b")):
        done = job(uid, task="retain", retain=Retention(days=1))
        assert (done.ok, done.deleted) == (True, ())
        assert f"(UID {other})" in done.message
    assert old.body.id in ids(store)
    gone = time.time() - sharing.GONE_AFTER.total_seconds()
    os.utime(Path(store.address) / "tended" / "uid-a.json", (gone, gone))
    assert job("uid-b", task="retain", retain=Retention(days=1)).deleted == (old.body.id,)


def test_a_dry_run_deletes_nothing_and_says_what_would_go(store: LocalDirectory) -> None:
    old = add(store, 60)
    _ = add(store, 1)
    before = files(store)
    done = expire.retain(store, [KEY], Retention(days=1, dry_run=True), SYSTEM)
    assert (done.deleted, done.kept, list(done.waiting)) == ((), 2, [old.body.file])
    assert files(store) == before


@pytest.mark.parametrize("harm", ["cut", "gone", "forged"])
def test_a_damaged_newest_backup_does_not_push_out_the_last_good_one(store: LocalDirectory, harm: str) -> None:
    good = add(store, 60)
    bad = add(store, 40)
    path = Path(store.address) / bad.body.object.path
    if harm == "cut":
        path.write_bytes(path.read_bytes()[:-1])
    elif harm == "gone":
        path.unlink()
    else:
        forged = write(
            replace(bad.body, sequence=9), Details(sections=(), databases=(), role_passwords=True), Dek.generate()
        )
        store.delete(bad.key)
        store.put(forged.key, forged.raw)
    expire.retain(store, [KEY], Retention(days=1, count=1), SYSTEM)
    assert good.body.id in ids(store)


@pytest.mark.parametrize("reason", [Reason.CREDENTIALS_REFUSED, Reason.STORE_REFUSED])
def test_a_store_that_refuses_one_request_does_not_have_the_newest_backup_deleted(
    store: LocalDirectory, monkeypatch: pytest.MonkeyPatch, reason: Reason
) -> None:
    """Whichever request it is: what can't be read is not known to be bad."""
    older = add(store, 60)
    newest = add(store, 1)
    original = store.get
    asked = [0]

    def get(key: str) -> bytes | None:
        asked[0] += 1
        if asked[0] == at:
            raise Refused("The credentials may not do this.", reason=reason)
        return original(key)

    monkeypatch.setattr(store, "get", get)
    for at in range(1, 20):
        asked[0] = 0
        with suppress(Refused):
            expire.retain(store, [KEY], Retention(count=1, dry_run=False), SYSTEM)
        asked[0] = 99
        assert newest.body.id in ids(store), f"request {at}"
    assert older.body.id not in ids(store)


def test_only_the_schedule_s_own_are_counted(store: LocalDirectory) -> None:
    nightly = [add(store, age, schedule="nightly") for age in (3, 2, 1)]
    hand = add(store, 400)
    done = expire.retain(store, [KEY], Retention(count=2, schedule="nightly"), SYSTEM)
    assert done.deleted == (nightly[0].body.id,)
    assert hand.body.id in ids(store)


def test_pinned_and_proven_stay(store: LocalDirectory) -> None:
    pinned, proven, plain, _ = (add(store, age) for age in (90, 80, 70, 1))
    rules = Retention(days=1, pinned=(pinned.body.id,), verified=(proven.body.id,))
    assert expire.retain(store, [KEY], rules, SYSTEM).deleted == (plain.body.id,)


@pytest.mark.parametrize("more", [{"key": None}, {"key": Kek.of(b"x" * 32)}, {"tables": 0}])
def test_newer_backups_that_prove_nothing_push_no_good_one_out(store: LocalDirectory, more: dict[str, Any]) -> None:
    real = [add(store, age, tables=40) for age in (9, 8, 7)]
    newer = [add(store, age, **more) for age in (3, 2, 1)]
    catalog.delete_backup(store, newer[1])
    assert expire.retain(store, [KEY], Retention(count=3), SYSTEM).deleted == ()
    assert expire.retain(store, [KEY], Retention(count=2), SYSTEM).deleted == (real[0].body.id,)


def test_with_a_key_that_only_writes_its_own_are_counted(store: LocalDirectory) -> None:
    pair = PrivateKey(b"p" * 32)
    old, _, _ = (add(store, age, key=pair.public) for age in (3, 2, 1))
    add(store, 0, key=None)
    assert expire.retain(store, [pair.public], Retention(count=2), SYSTEM).deleted == (old.body.id,)


def test_one_that_no_key_opens_is_not_the_last_good_one(store: LocalDirectory) -> None:
    real = add(store, 2)
    _ = add(store, 1, key=None)
    with pytest.raises(Refused) as error:
        expire.delete(store, [real.body.id], [KEY], allow_last_good=False)
    assert error.value.reason == "LastGoodBackup"


def test_so_many_at_once_and_no_more(store: LocalDirectory, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(expire, "MAX_DELETIONS", 2)
    made = [add(store, age) for age in (90, 80, 70, 60, 1)]
    assert expire.retain(store, [KEY], Retention(days=1), SYSTEM).deleted == tuple(m.body.id for m in made[:2])
    assert expire.retain(store, [KEY], Retention(days=1), SYSTEM).deleted == tuple(m.body.id for m in made[2:4])


def test_the_last_good_one_is_not_deleted_unasked(store: LocalDirectory) -> None:
    one = add(store, 2)
    two = add(store, 1)
    path = Path(store.address) / one.body.object.path
    path.write_bytes(b"")
    with pytest.raises(Refused) as error:
        expire.delete(store, [two.body.id], [KEY], allow_last_good=False)
    assert error.value.reason == "LastGoodBackup"
    assert len(ids(store)) == 2
    assert expire.delete(store, [one.body.id], [KEY], allow_last_good=False) == (one.body.id,)
    assert expire.delete(store, ["latest"], [KEY], allow_last_good=True) == (two.body.id,)


def test_a_backup_of_an_older_key_is_no_reason_to_delete_it(store: LocalDirectory) -> None:
    old = add(store, 60, key=Kek.of(b"o" * 32))
    assert expire.retain(store, [KEY], Retention(days=1), SYSTEM).deleted == ()
    assert ids(store) == [old.body.id]


def test_a_deletion_that_died_is_taken_back_once_the_backup_is_kept(store: LocalDirectory) -> None:
    """With its tombstone the backup's loss would pass for a deletion, and nothing could build on it."""
    pinned = add(store, 60)
    begun = add(store, 2)
    _ = add(store, 1)
    for manifest in (pinned, begun):
        store.put(catalog.tombstone_key(manifest), manifest.raw)
    yesterday = time.time() - 86400
    os.utime(Path(store.address, catalog.tombstone_key(pinned)), (yesterday, yesterday))
    assert expire.retain(store, [KEY], Retention(count=2, pinned=(pinned.body.id,)), SYSTEM).deleted == ()
    assert [e.key for e in store.list("tombstones")] == [catalog.tombstone_key(begun)], "somebody is at that one"
