"""Backups, restores and migrations while Litestream runs."""

from __future__ import annotations

import os
import threading
from datetime import UTC, datetime, timedelta

import pytest

from matriarch.backup.sqlite.backup import BackupRequest, backup
from matriarch.backup.sqlite.litestream.pause import permission_to_ship, shipping_paused
from matriarch.backup.sqlite.replace import replace_database
from matriarch.backup.sqlite.restore import RestoreRequest, restore
from matriarch.common.errors import Refused, Unavailable
from matriarch.common.reasons import Reason
from matriarch.jobs.spec import BackupTask, RestoreTask
from matriarch.repository import catalog, ownership
from matriarch.repository.stores.factory import open_store
from tests.litestream.shipping import Shipping, execute, read_notes, wait_until
from tests.migrations.project import Project


def back_up(shipping: Shipping) -> None:
    task = BackupTask(encryption=False)
    backup(BackupRequest(store=open_store(shipping.store), path=shipping.database, key=None, task=task))


def restore_backup_in_place(shipping: Shipping) -> None:
    task = RestoreTask(backup="latest", mode="in-place", restore_id="test", allow_unencrypted=True)
    restore(RestoreRequest(store=open_store(shipping.store), path=shipping.database, keys=(), task=task))


def test_an_in_place_restore_needs_a_pause_and_keeps_every_earlier_point(to_s3: Shipping) -> None:
    large = os.urandom(200_000).hex()  # so that the restored file is smaller than the one it replaces
    with to_s3.running():
        first = to_s3.add("first")
        back_up(to_s3)
        second = to_s3.add(large)

        with pytest.raises(Refused) as caught:
            restore_backup_in_place(to_s3)
        assert caught.value.reason == Reason.DATABASE_IN_USE

        with shipping_paused(to_s3.database):
            restore_backup_in_place(to_s3)
        third = to_s3.add("third")

        with shipping_paused(to_s3.database):  # undo that restore
            replace_database(to_s3.database, to_s3.restore(second))
        to_s3.add("fourth")

        assert read_notes(to_s3.restore(first)) == ["first"]
        assert read_notes(to_s3.restore(second)) == ["first", large]
        assert read_notes(to_s3.restore(third)) == ["first", "third"]
        assert read_notes(to_s3.restore()) == read_notes(to_s3.database) == ["first", large, "fourth"]


def test_a_file_that_is_replaced_while_the_sidecar_is_down_is_shipped_too(to_directory: Shipping) -> None:
    with to_directory.running():
        first = to_directory.add("first")
        second = to_directory.add("second")
        earlier = to_directory.restore(first)
    replace_database(to_directory.database, earlier)
    with to_directory.running():
        to_directory.add("third")
    assert read_notes(to_directory.restore()) == ["first", "third"]
    assert read_notes(to_directory.restore(second)) == ["first", "second"]


def test_another_page_size_is_reported_instead_of_shipped(to_directory: Shipping) -> None:
    other = to_directory.database.with_name("other.db")
    execute(other, "PRAGMA page_size = 8192; CREATE TABLE note (text)")
    with to_directory.running():
        to_directory.add("first")
        with shipping_paused(to_directory.database):
            replace_database(to_directory.database, other)
        wait_until(lambda: "8192" in (to_directory.state.error or ""))
    assert read_notes(to_directory.restore()) == ["first"]


def test_shipping_continues_after_a_tool_drops_litestreams_tables(to_directory: Shipping) -> None:
    with to_directory.running():
        to_directory.add("first")
        execute(to_directory.database, "DROP TABLE _litestream_seq; DROP TABLE _litestream_lock")
        execute(to_directory.database, "CREATE TABLE large AS SELECT randomblob(9e6)")  # forces a checkpoint
        to_directory.add("second")
    assert read_notes(to_directory.restore()) == ["first", "second"]


def test_migrations_deploy_while_shipping_and_can_be_undone(to_directory: Shipping) -> None:
    execute(to_directory.database, "DROP TABLE note")
    project = Project(to_directory.folder, "sqlite", f"file:{to_directory.database}")
    project.add("1_init", "CREATE TABLE note (text); INSERT INTO note VALUES ('seed');")
    with to_directory.running():
        to_directory.wait_shipped()  # Litestream's tables must not count as a schema without a history
        project.deploy()
        before = to_directory.wait_shipped()
        project.add("2_rewrite", "UPDATE note SET text = 'rewritten'; ALTER TABLE note ADD COLUMN author;")
        project.deploy()
        after = to_directory.wait_shipped()

        assert read_notes(to_directory.restore(before)) == ["seed"]
        assert read_notes(to_directory.restore(after)) == ["rewritten"]


def test_a_pause_times_out_while_litestream_holds_the_database(to_directory: Shipping) -> None:
    with permission_to_ship(to_directory.database) as lock:
        assert lock is not None
        with pytest.raises(Unavailable), shipping_paused(to_directory.database, timeout=0.2):
            pytest.fail("the pause was granted")


def test_backups_under_a_busy_writer_and_the_sweep_leave_shipping_alone(
    to_s3: Shipping, monkeypatch: pytest.MonkeyPatch
) -> None:
    stop = threading.Event()

    def write() -> None:
        while not stop.is_set():
            execute(to_s3.database, "INSERT INTO note VALUES (hex(randomblob(4000)))")

    store = open_store(to_s3.store)
    with to_s3.running():
        writer = threading.Thread(target=write)
        writer.start()
        try:
            for _ in range(3):
                to_s3.wait_shipped()
                back_up(to_s3)
        finally:
            stop.set()
            writer.join()

    monkeypatch.setattr(type(store), "now", lambda _: datetime.now(UTC) + timedelta(days=400))
    assert catalog.sweep(store, lacks=lambda _: False) == []
    assert len(catalog.read_catalog(store).manifests) == 3
    assert ownership.clusters(store) == [""]
    assert read_notes(to_s3.restore()) == read_notes(to_s3.database)
