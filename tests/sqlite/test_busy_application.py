"""With a rollback journal, no read makes a commit wait for long. And a restore waits for the reads of `serve`."""

import asyncio
import contextlib
import sqlite3
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from matriarch.backup.sqlite import live_copy
from matriarch.backup.sqlite.pages.hashes import PageHashes
from matriarch.common.cancellation import StopFlag
from matriarch.common.errors import Refused
from matriarch.move.source import open_source
from matriarch.serve.sqlite import SqliteDatabase
from matriarch.sql.sqlite import reading
from matriarch.sql.sqlite.live_file import LiveFile
from matriarch.sql.sqlite.reading import read_database
from tests.sqlite.pages import dump, new_shipper, restore_state
from tests.sqlite.support import NOTES, application_process, execute, query

INSERT = "INSERT INTO note (body) VALUES ('later');"


def commit_from_another_process(path):
    """Its busy timeout is five seconds."""
    with application_process(path, INSERT):
        pass


def test_hashing_the_pages_of_the_first_scan_blocks_nothing(project, monkeypatch):
    execute(project.database, NOTES)
    project.backup()
    update = PageHashes.update

    def update_after_a_commit(*arguments):
        with application_process(project.database, f"PRAGMA busy_timeout = 0; {INSERT}"):
            return update(*arguments)

    shipper = new_shipper(project)
    with monkeypatch.context() as patch:
        patch.setattr(PageHashes, "update", update_after_a_commit)
        shipper.ship()
    assert query(project.database, "SELECT count(*) FROM note")[0] > 2
    shipper.ship()
    assert dump(restore_state(project)) == dump(project.database)


def test_a_move_blocks_nothing_and_notices_the_write(project):
    execute(project.database, NOTES)
    with open_source(project.database) as source:
        assert not source.has_changed()
        with application_process(project.database, f"PRAGMA busy_timeout = 0; {INSERT}"):
            assert source.query("SELECT count(*) FROM note") == [(2,)]
        assert source.has_changed()


@pytest.mark.parametrize(("slow_passes", "expected"), [(2, None), (1000, "WalModeRequired")])
def test_a_slow_copy_gives_way_to_the_application(project, monkeypatch, slow_passes, expected):
    """Each slow pass lasts until a commit has succeeded, so it cannot keep its lock."""
    execute(project.database, NOTES)
    copy_differences = live_copy._copy_differences
    passes = []

    def slow_copy(*arguments):
        copy_differences(*arguments)
        passes.append(None)
        if len(passes) <= slow_passes:
            commit_from_another_process(project.database)

    monkeypatch.setattr(live_copy, "_copy_differences", slow_copy)
    monkeypatch.setattr(reading, "_PAUSE_AFTER_LONG_BLOCK", 0.0)
    if expected is not None:
        with pytest.raises(Refused) as caught:
            project.backup()
        assert caught.value.reason == expected
        execute(project.database, "PRAGMA journal_mode = WAL")
    project.backup()
    project.restore(copy := project.folder / "copy.db")
    assert dump(copy) == dump(project.database)


def test_overlapping_readers_of_one_process_let_a_writer_through(project):
    execute(project.database, NOTES)
    has_ended = threading.Event()

    def hold_the_lock():
        with contextlib.closing(LiveFile(project.database)) as file:
            while not has_ended.is_set():
                with file.blocking_commits(StopFlag(), float("inf")):
                    has_ended.wait(0.3)

    with ThreadPoolExecutor() as pool:
        readers = []
        try:
            for _ in range(3):
                readers.append(pool.submit(hold_the_lock))
                has_ended.wait(0.1)
            commit_from_another_process(project.database)
        finally:
            has_ended.set()
    assert [reader.exception() for reader in readers] == [None] * 3
    assert read_database(project.database, lambda db: db.execute("SELECT count(*) FROM note").get) == 3


def test_scans_are_consistent_while_the_application_writes(project):
    pay = "BEGIN IMMEDIATE; UPDATE payer SET cents = cents - 1; UPDATE payee SET cents = cents + 1; COMMIT;"
    fill = """PRAGMA synchronous = OFF; CREATE TABLE payer AS SELECT 0 AS cents;
        CREATE TABLE ballast AS SELECT randomblob(5000000); CREATE TABLE payee AS SELECT 0 AS cents;"""
    loop = f"while True: db.executescript({pay!r}); time.sleep(0.001)"
    with application_process(project.database, fill, loop) as application:
        project.backup()
        shipper = new_shipper(project)
        for _ in range(10):
            shipper.ship()
            assert query(restore_state(project), "SELECT payer.cents + payee.cents FROM payer, payee") == [0]
        assert application.poll() is None


async def test_a_restore_waits_for_a_read_of_serve(project):
    execute(project.database, NOTES)
    project.backup()
    execute(project.database, INSERT)
    async with SqliteDatabase(project.database).reading():
        with contextlib.closing(sqlite3.connect(project.database)):
            restore = asyncio.ensure_future(asyncio.to_thread(project.restore))
            done, _ = await asyncio.wait([restore], timeout=2)
    assert not done
    assert (await restore).rows == 2
