"""A Job interrupted during clean-up still reports the backups that it deleted or stored."""

from __future__ import annotations

import asyncio
import os
import signal
import threading
import time
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from matriarch.backup.postgresql import job_handlers
from matriarch.backup.postgresql.wal_archive.maintenance import run_maintenance
from matriarch.common.errors import Unavailable
from matriarch.common.reasons import Reason
from matriarch.jobs import runner
from matriarch.jobs.result import Exit, exit_code
from matriarch.jobs.spec import PINS_VARIABLE, BackupTask, JobSpec, MaintenanceTask
from matriarch.postgres.server_spec import ServerSpec
from matriarch.repository import catalog, ownership
from matriarch.repository.manifest_reader import find_trusted
from matriarch.repository.pins import read_pins, write_pins
from matriarch.repository.spec import ClusterIdentity, ExpectedStore, KnownManifest, LocalStore, Retention, StoreSpec
from matriarch.repository.stores.local import LocalDirectory
from tests.unit.support.stored_backups import KEY, add_backup, store

__all__ = ["store"]

SPEC = JobSpec(
    task="retain",
    cluster=ClusterIdentity(namespace="prod", name="orders", uid="u"),
    store=StoreSpec(local=LocalStore(path="/nowhere")),
    retain=Retention(count=3),
)
BACKUP = replace(SPEC, task="backup", retain=None, server=ServerSpec(hosts=("/x",), tls=None), backup=BackupTask())


@pytest.mark.parametrize("before", [(), ("a", "b")])
def test_deletions_before_a_failure_are_reported(monkeypatch: pytest.MonkeyPatch, before: tuple[str, ...]) -> None:
    def fails(*_: object, deleted: list[str], **__: object) -> None:
        deleted += before
        raise Unavailable("the store went away", reason=Reason.STORE_UNAVAILABLE)

    monkeypatch.setattr(job_handlers.catalog, "sweep", lambda *_: None)
    monkeypatch.setattr(job_handlers.integrity, "make_loss_check", lambda *_: ())
    monkeypatch.setattr(job_handlers, "_with_checked_survivors", lambda _, rules: rules)
    monkeypatch.setattr(job_handlers.expire, "retain", fails)
    store: Any = SimpleNamespace(check=lambda: None, get=lambda _: b"{}")
    job = runner.Job(SPEC, "/nowhere")
    job.store = store
    if not before:
        with pytest.raises(Unavailable):
            job_handlers.apply_retention(job, SPEC.retain)
        return
    result = job_handlers.apply_retention(job, SPEC.retain)
    assert (result.ok, result.deleted) == (False, before)
    assert exit_code(result) == Exit.REFUSED, "a retry of this Job would not report them"


def test_next_pass_reports_deletions_of_killed_pass(store: LocalDirectory) -> None:
    expired = add_backup(store, 3)
    half_deleted = add_backup(store, 2)
    kept = add_backup(store, 1)
    assert store.get(ownership.OWNER) is not None
    catalog.delete_backup(store, expired)
    # Its manifest is still there.
    store.put(catalog.tombstone_key(half_deleted), catalog.load_full_manifest(store, half_deleted).raw)
    recorded = tuple(KnownManifest(id=m.body.id, sha256=m.sha256) for m in (expired, half_deleted, kept))
    spec = replace(SPEC, retain=Retention(count=3, expected=ExpectedStore(backups=recorded)))
    job = runner.Job(spec, "/nowhere")
    job.store = store
    job.keys = (KEY,)
    result = job_handlers.apply_retention(job, spec.retain)
    assert (result.ok, result.deleted, result.backups) == (True, (expired.body.id,), 2)


@pytest.mark.parametrize("is_damaged", [False, True])
def test_nothing_is_deleted_unless_a_remaining_backup_is_intact(store: LocalDirectory, is_damaged: bool) -> None:
    older = add_backup(store, 2, tables=1)
    data = Path(store.address, add_backup(store, 1, tables=1).body.object.path)
    if is_damaged:
        data.write_bytes(data.read_bytes()[:-8] + bytes(8))
    write_pins(store, [older.body.id])  # The payload's pins are newer.
    job = runner.Job(SPEC, "/nowhere")
    job.store = store
    job.keys = (KEY,)
    result = job_handlers.apply_retention(job, Retention(count=1))
    assert result.deleted == (() if is_damaged else (older.body.id,))


def test_a_store_check_copies_the_pins(store: LocalDirectory, monkeypatch: pytest.MonkeyPatch) -> None:
    job = runner.Job(SPEC, "/nowhere")
    job.store = store
    job.keys = (KEY,)
    with monkeypatch.context() as patch:
        patch.setenv(PINS_VARIABLE, '["b", "a"]')
        run_maintenance(job, MaintenanceTask(expected=ExpectedStore()))
    assert read_pins(store) == ("a", "b")
    run_maintenance(job, MaintenanceTask(expected=ExpectedStore()))
    assert read_pins(store) == ()


async def test_sigterm_after_the_manifest_cancels_no_backup(
    store: LocalDirectory, monkeypatch: pytest.MonkeyPatch
) -> None:
    manifest = add_backup(store, 1)
    finished = threading.Event()

    async def backup(_: object) -> object:
        return find_trusted(store, manifest.body.id, (KEY,), False, None), ()

    def sweep(*_: object) -> None:
        os.kill(os.getpid(), signal.SIGTERM)
        finished.wait(30)

    monkeypatch.setattr(runner, "open_store", lambda *_: store)
    monkeypatch.setattr(job_handlers.backup, "backup", backup)
    monkeypatch.setattr(job_handlers.catalog, "sweep", sweep)
    try:
        result = await asyncio.wait_for(runner.Job(BACKUP, "/nowhere").run(), 30)
    finally:
        finished.set()
    assert (result.ok, result.reason) == (True, Reason.COMPLETED)


async def test_leftovers_of_dead_backups_are_removed_from_full_store(
    store: LocalDirectory, monkeypatch: pytest.MonkeyPatch
) -> None:
    """If only successful backups cleaned up, a full store would never recover."""
    add_backup(store, 1)
    yesterday = time.time() - 86400
    for key in (catalog.marker_key("deaddeadde"), "physical/deaddeadde/p1"):
        store.put(key, b"{}")
        os.utime(Path(store.address, key), (yesterday, yesterday))

    async def backup(_: object) -> object:
        raise Unavailable("no space", reason=Reason.STORE_FULL)

    monkeypatch.setattr(runner, "open_store", lambda *_: store)
    monkeypatch.setattr(job_handlers.backup, "backup", backup)
    result = await runner.Job(BACKUP, "/nowhere").run()
    assert (result.reason, result.retryable) == (Reason.STORE_FULL, True)
    assert list(store.list("physical")) == []
