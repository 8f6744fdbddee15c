"""Test retention in a store: deletions are announced first, and unverifiable backups never displace good ones."""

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
from tests.unit.support.stored_backups import KEY, SYSTEM, add_backup, add_key_slot, backup_ids, object_keys, store

__all__ = ["store"]


def test_retention_deletes_expired_backups_completely(store: LocalDirectory) -> None:
    old = add_backup(store, 60)
    middle = add_backup(store, 20)
    new = add_backup(store, 1)
    add_key_slot(store, old, KEY, Kek.of(b"n" * 32))
    result = expire.retain(store, [KEY], Retention(days=2), SYSTEM)
    assert (result.deleted, result.kept, result.frozen) == ((old.body.id,), 2, None)
    assert backup_ids(store) == [new.body.id, middle.body.id]
    assert [f for f in object_keys(store) if old.body.id in f] == [f"tombstones/0000000001-{old.body.id}.json"]
    assert expire.retain(store, [KEY], Retention(days=2), SYSTEM).deleted == ()


def test_retention_freezes_if_clock_is_far_ahead_of_operator(store: LocalDirectory) -> None:
    add_backup(store, 60)
    add_backup(store, 0)
    result = expire.retain(store, [KEY], Retention(count=1, asked="2020-01-01T00:00:00Z"), SYSTEM)
    assert result.deleted == ()
    assert "correct the clocks" in (result.frozen or "")


def announced_ago(store: LocalDirectory, hours: float) -> None:
    """Backdate all deletion marks by `hours`."""
    for path in (Path(store.address) / expire.MARKS).rglob("*.json"):
        modified = path.stat().st_mtime - hours * 3600
        os.utime(path, (modified, modified))


def test_expired_backup_is_announced_and_kept_during_grace_period(store: LocalDirectory) -> None:
    old = add_backup(store, 60)
    add_backup(store, 1)
    rules = Retention(days=1, grace_hours=24)
    for _ in range(2):
        result = expire.retain(store, [KEY], rules, SYSTEM)
        assert (result.deleted, result.kept, list(result.waiting)) == ((), 2, [old.body.file])
        assert old.body.id in backup_ids(store)
    after = result.waiting[old.body.file]
    assert timedelta(hours=23) < after - store.now() <= timedelta(hours=24)
    announced_ago(store, 25)
    result = expire.retain(store, [KEY], rules, SYSTEM)
    assert (result.deleted, result.kept, result.waiting) == ((old.body.id,), 1, {})
    assert not [f for f in object_keys(store) if f.startswith(expire.MARKS)]


def test_announcement_is_withdrawn_if_backup_is_retained_again(store: LocalDirectory) -> None:
    old = add_backup(store, 60)
    add_backup(store, 1)
    rules = Retention(days=1, grace_hours=24)
    for retaining_rules in (
        replace(rules, days=90),
        replace(rules, pinned=(old.body.id,)),
        replace(rules, dry_run=True),
    ):
        expire.retain(store, [KEY], rules, SYSTEM)
        announced_ago(store, 99)
        assert expire.retain(store, [KEY], retaining_rules, SYSTEM).deleted == ()
        assert expire.retain(store, [KEY], rules, SYSTEM).deleted == ()  # the grace period restarts
        announced_ago(store, 12)
        assert expire.retain(store, [KEY], rules, SYSTEM).deleted == ()
        store.delete(f"{expire.MARKS}/-/{old.body.id}.json")


def test_backup_can_be_pinned_by_resource_name(store: LocalDirectory) -> None:
    pinned = add_backup(store, 60, resource="nightly-1")
    old = add_backup(store, 50, resource="nightly-2")
    add_backup(store, 1)
    assert expire.retain(store, [KEY], Retention(days=1, pinned=("nightly-1",)), SYSTEM).deleted == (old.body.id,)
    assert pinned.body.id in backup_ids(store)


def test_schedules_announce_deletions_independently(store: LocalDirectory) -> None:
    nightly, weekly = (add_backup(store, 60, schedule=name) for name in ("nightly", "weekly"))
    for name in ("nightly", "weekly"):
        add_backup(store, 1, schedule=name)
    rules = [Retention(days=1, grace_hours=24, schedule=name) for name in ("nightly", "weekly")]
    for rule in rules:
        expire.retain(store, [KEY], rule, SYSTEM)
    announced_ago(store, 25)
    deleted = [expire.retain(store, [KEY], rule, SYSTEM).deleted for rule in rules]
    assert deleted == [(nightly.body.id,), (weekly.body.id,)]


def test_nothing_is_deleted_while_another_cluster_shares_the_store(store: LocalDirectory) -> None:
    """A replica cluster may have its source's name, namespace and store, and has its system identifier."""
    old = add_backup(store, 60, key=None)
    add_backup(store, 1, key=None)

    def job(uid: str, **task: Any) -> Result:
        cluster = ClusterIdentity(namespace="prod", name="orders", uid=uid, system_identifier=SYSTEM)
        store_spec = StoreSpec(local=LocalStore(path=store.address))
        return asyncio.run(Job(JobSpec(cluster=cluster, store=store_spec, **task)).run())

    assert job("uid-a", task="tend", tend=MaintenanceTask(expected=ExpectedStore())).ok
    for uid, other_uid in (("uid-b", "uid-a"), ("uid-a", "uid-b")):
        result = job(uid, task="retain", retain=Retention(days=1))
        assert (result.ok, result.deleted) == (True, ())
        assert f"(UID {other_uid})" in result.message
    assert old.body.id in backup_ids(store)
    long_ago = time.time() - sharing.GONE_AFTER.total_seconds()
    os.utime(Path(store.address) / "tended" / "uid-a.json", (long_ago, long_ago))
    assert job("uid-b", task="retain", retain=Retention(days=1)).deleted == (old.body.id,)


def test_dry_run_only_lists_expired_backups(store: LocalDirectory) -> None:
    old = add_backup(store, 60)
    add_backup(store, 1)
    before = object_keys(store)
    result = expire.retain(store, [KEY], Retention(days=1, dry_run=True), SYSTEM)
    assert (result.deleted, result.kept, list(result.waiting)) == ((), 2, [old.body.file])
    assert object_keys(store) == before


@pytest.mark.parametrize("damage", ["cut", "gone", "forged"])
def test_a_damaged_newest_backup_does_not_push_out_the_last_good_one(store: LocalDirectory, damage: str) -> None:
    good = add_backup(store, 60)
    bad = add_backup(store, 40)
    path = Path(store.address) / bad.body.object.path
    if damage == "cut":
        path.write_bytes(path.read_bytes()[:-1])
    elif damage == "gone":
        path.unlink()
    else:
        forged = write(
            replace(bad.body, sequence=9), Details(sections=(), databases=(), role_passwords=True), Dek.generate()
        )
        store.delete(bad.key)
        store.put(forged.key, forged.raw)
    expire.retain(store, [KEY], Retention(days=1, count=1), SYSTEM)
    assert good.body.id in backup_ids(store)


@pytest.mark.parametrize("reason", [Reason.CREDENTIALS_REFUSED, Reason.STORE_REFUSED])
def test_refused_request_never_causes_deletion_of_newest_backup(
    store: LocalDirectory, monkeypatch: pytest.MonkeyPatch, reason: Reason
) -> None:
    """A backup that cannot be read must not be assumed bad, whichever request fails."""
    older = add_backup(store, 60)
    newest = add_backup(store, 1)
    original = store.get
    requests = 0

    def get(key: str) -> bytes | None:
        nonlocal requests
        requests += 1
        if requests == refused_request:
            raise Refused("The credentials may not do this.", reason=reason)
        return original(key)

    monkeypatch.setattr(store, "get", get)
    for refused_request in range(1, 20):
        requests = 0
        with suppress(Refused):
            expire.retain(store, [KEY], Retention(count=1, dry_run=False), SYSTEM)
        requests = 99  # no request of the check below is refused
        assert newest.body.id in backup_ids(store), f"request {refused_request}"
    assert older.body.id not in backup_ids(store)


def test_only_backups_of_the_schedule_are_counted(store: LocalDirectory) -> None:
    nightly = [add_backup(store, age, schedule="nightly") for age in (3, 2, 1)]
    manual = add_backup(store, 400)
    result = expire.retain(store, [KEY], Retention(count=2, schedule="nightly"), SYSTEM)
    assert result.deleted == (nightly[0].body.id,)
    assert manual.body.id in backup_ids(store)


def test_pinned_and_verified_backups_are_kept(store: LocalDirectory) -> None:
    pinned, verified, plain, _ = (add_backup(store, age) for age in (90, 80, 70, 1))
    rules = Retention(days=1, pinned=(pinned.body.id,), verified=(verified.body.id,))
    assert expire.retain(store, [KEY], rules, SYSTEM).deleted == (plain.body.id,)


@pytest.mark.parametrize("more", [{"key": None}, {"key": Kek.of(b"x" * 32)}, {"tables": 0}])
def test_unverifiable_or_empty_backups_do_not_displace_good_ones(store: LocalDirectory, more: dict[str, Any]) -> None:
    real = [add_backup(store, age, tables=40) for age in (9, 8, 7)]
    newer = [add_backup(store, age, **more) for age in (3, 2, 1)]
    catalog.delete_backup(store, newer[1])
    assert expire.retain(store, [KEY], Retention(count=3), SYSTEM).deleted == ()
    assert expire.retain(store, [KEY], Retention(count=2), SYSTEM).deleted == (real[0].body.id,)


def test_write_only_key_counts_its_own_backups(store: LocalDirectory) -> None:
    pair = PrivateKey(b"p" * 32)
    old, _, _ = (add_backup(store, age, key=pair.public) for age in (3, 2, 1))
    add_backup(store, 0, key=None)
    assert expire.retain(store, [pair.public], Retention(count=2), SYSTEM).deleted == (old.body.id,)


def test_unauthenticated_backup_does_not_count_as_last_good_one(store: LocalDirectory) -> None:
    real = add_backup(store, 2)
    add_backup(store, 1, key=None)
    with pytest.raises(Refused) as error:
        expire.delete(store, [real.body.id], [KEY], allow_last_good=False)
    assert error.value.reason == "LastGoodBackup"


def test_deletions_per_run_are_limited(store: LocalDirectory, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(expire, "MAX_DELETIONS", 2)
    backups = [add_backup(store, age) for age in (90, 80, 70, 60, 1)]
    assert expire.retain(store, [KEY], Retention(days=1), SYSTEM).deleted == tuple(m.body.id for m in backups[:2])
    assert expire.retain(store, [KEY], Retention(days=1), SYSTEM).deleted == tuple(m.body.id for m in backups[2:4])


def test_deleting_last_good_backup_needs_explicit_permission(store: LocalDirectory) -> None:
    damaged = add_backup(store, 2)
    good = add_backup(store, 1)
    path = Path(store.address) / damaged.body.object.path
    path.write_bytes(b"")
    with pytest.raises(Refused) as error:
        expire.delete(store, [good.body.id], [KEY], allow_last_good=False)
    assert error.value.reason == "LastGoodBackup"
    assert len(backup_ids(store)) == 2
    assert expire.delete(store, [damaged.body.id], [KEY], allow_last_good=False) == (damaged.body.id,)
    assert expire.delete(store, ["latest"], [KEY], allow_last_good=True) == (good.body.id,)


def test_only_backup_is_kept_even_if_it_uses_an_older_key(store: LocalDirectory) -> None:
    old = add_backup(store, 60, key=Kek.of(b"o" * 32))
    assert expire.retain(store, [KEY], Retention(days=1), SYSTEM).deleted == ()
    assert backup_ids(store) == [old.body.id]


def test_interrupted_deletion_is_undone_if_backup_is_retained(store: LocalDirectory) -> None:
    """A stale tombstone would make a loss look like a deletion, and would block incremental backups."""
    pinned = add_backup(store, 60)
    begun = add_backup(store, 2)
    add_backup(store, 1)
    for manifest in (pinned, begun):
        store.put(catalog.tombstone_key(manifest), manifest.raw)
    yesterday = time.time() - 86400
    os.utime(Path(store.address, catalog.tombstone_key(pinned)), (yesterday, yesterday))
    assert expire.retain(store, [KEY], Retention(count=2, pinned=(pinned.body.id,)), SYSTEM).deleted == ()
    assert [e.key for e in store.list("tombstones")] == [catalog.tombstone_key(begun)], (
        "a recent deletion may still be running"
    )
