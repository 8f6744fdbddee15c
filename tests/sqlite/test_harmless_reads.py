"""No reader changes a database's files: not as another user, not after a crash, and not if it sees no locks."""

import asyncio
import contextlib
import os
import pwd
import shutil
import sqlite3
import tempfile
from pathlib import Path

import pytest

from matriarch.backup.sqlite.compare import compare
from matriarch.backup.sqlite.pod_monitor import Monitor
from matriarch.common.cancellation import StopFlag
from matriarch.common.errors import Refused, Unavailable
from matriarch.common.progress import ProgressTracker
from matriarch.insights.sqlite.inspections import inspect
from matriarch.insights.sqlite.reader import Reader
from matriarch.migrations.drivers.base import Timeouts
from matriarch.migrations.drivers.sqlite import open_sqlite
from matriarch.move.source import open_source
from matriarch.serve.sqlite import SqliteDatabase
from matriarch.sql.sqlite.database import open_for_writing
from matriarch.sql.sqlite.reading import read_database
from tests.sqlite.pages import dump, new_shipper, restore_state
from tests.sqlite.support import NOTES, Project, application_process, crash_after, execute, query

APPLICATION, OTHER, ROOT = 65534, 4321, 0
WAL = "PRAGMA journal_mode = WAL;"
INSERT = "INSERT INTO note (body) VALUES ('later');"
SPILL = "PRAGMA cache_size = 1; BEGIN; UPDATE note SET body = randomblob(500000); CREATE TABLE unfinished (n);"
ACCOUNTS = """
    CREATE TABLE account AS WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 400)
    SELECT 0 AS cents, randomblob(3000) AS padding FROM n;
"""

needs_root = pytest.mark.skipif(os.geteuid() != 0, reason="only root can act as other users")


@contextlib.contextmanager
def as_user(user):
    """Every user is also in the application's group."""
    groups = os.getgroups()
    os.setgroups([APPLICATION])
    os.setresgid(user, user, 0)
    os.setresuid(user, user, 0)
    try:
        yield
    finally:
        os.setresuid(0, 0, 0)
        os.setresgid(0, 0, 0)
        os.setgroups(groups)


def without_locks(path):
    """Connect as an application does whose locks stay in a virtual machine."""
    return contextlib.closing(sqlite3.connect(f"{path.as_uri()}?vfs=unix-none", uri=True, isolation_level=None))


def files_of(path):
    """Another process must hold any locks, because reading a file here releases this one's."""
    return {file.name: (file.stat().st_uid, file.read_bytes()) for file in path.parent.glob(f"{path.name}*")}


async def migration_tables(path):
    async with open_sqlite(path) as database:
        return [table.name for table in await database.read_tables()]


def read_in_every_way(project, notes):
    """Each reader must find one intact table with this number of rows."""
    path = project.database
    opened = project.backup()
    assert (opened.body.tables, opened.body.rows) == (1, notes)
    assert compare(project.store, opened, path, ProgressTracker(), StopFlag()) == []
    new_shipper(project).ship()
    assert [row[1] for row in inspect(Reader(path, 60), "integrity").rows] == ["ok", "ok"]
    assert asyncio.run(SqliteDatabase(path).probe()).storage["databaseBytes"] == 2 * 4096
    assert asyncio.run(migration_tables(path)) == ["note"]
    assert Monitor(path).poll().fault is None
    with open_source(path) as source:
        assert source.query("SELECT count(*) FROM note") == [(notes,)]


def require_recoverable(project):
    """The stored state is the database, and protection continues after another write."""
    assert dump(restore_state(project)) == dump(project.database)
    execute(project.database, INSERT)
    project.backup()
    project.restore(copy := project.folder / "copy.db")
    assert dump(copy) == dump(project.database)


@pytest.fixture
def shared(project):
    """A project that every user can reach, and whose database's directory they can all write to."""
    execute(project.database, NOTES)
    read_in_every_way(project, 2)  # This imports every module, which other users may be unable to read.
    with tempfile.TemporaryDirectory(dir="/tmp") as folder, pytest.MonkeyPatch.context() as patch:
        result = Project(Path(folder))
        for directory in (result.folder, result.temporary, result.folder / "store"):
            directory.chmod(0o777)
        patch.setattr(tempfile, "tempdir", str(result.temporary))
        with as_user(APPLICATION):
            execute(result.database, WAL + NOTES)
        yield result


@needs_root
@pytest.mark.parametrize("mode", [0o644, 0o664])
@pytest.mark.parametrize("reader", [APPLICATION, OTHER, ROOT])
def test_an_application_that_connects_for_each_request_still_writes(shared, reader, mode):
    shared.database.chmod(mode)
    before = files_of(shared.database)
    with as_user(reader):
        read_in_every_way(shared, 2)
    assert files_of(shared.database) == before
    with as_user(APPLICATION):
        execute(shared.database, INSERT)
    assert query(shared.database, "SELECT count(*) FROM note") == [3]


@needs_root
def test_another_user_reads_the_wal_of_a_running_application(shared):
    with application_process(shared.database, INSERT):  # Root's SQLite gives its files to the database's owner.
        before = files_of(shared.database)
        with as_user(OTHER):
            read_in_every_way(shared, 3)
        assert files_of(shared.database) == before


@needs_root
def test_the_application_writes_while_another_member_of_its_group_does(shared):
    shared.database.chmod(0o664)
    with contextlib.ExitStack() as maintenance:
        with as_user(OTHER):
            maintenance.enter_context(open_for_writing(shared.database)).execute(INSERT)
        with as_user(APPLICATION):
            assert [os.access(shared.folder / name, os.W_OK) for name in shared.files()] == [True] * 3
    assert shared.files() == ["dev.db"]


@needs_root
def test_a_read_only_directory_is_enough(shared):
    shared.folder.chmod(0o755)
    with as_user(OTHER):
        read_in_every_way(shared, 2)


@needs_root
def test_a_user_without_access_is_told_who_has_it(shared):
    async def lock_for_a_deploy():
        async with open_sqlite(shared.database) as database, database.deploy_lock(Timeouts(), lambda: None):
            await database.read_tables()

    owner = pwd.getpwuid(APPLICATION).pw_name
    with as_user(OTHER), pytest.raises(Refused, match=owner):
        asyncio.run(lock_for_a_deploy())
    shared.database.chmod(0o600)
    with as_user(OTHER), pytest.raises(Refused, match=owner) as caught:
        shared.backup()
    assert caught.value.reason == "PermissionDenied"
    assert shared.files() == ["dev.db"]


@pytest.mark.parametrize("journal", ["delete", "truncate", "persist"])
@pytest.mark.parametrize("synchronous", ["full", "off"])
def test_a_hot_journal_is_rolled_back_only_in_a_copy(project, journal, synchronous):
    settings = f"PRAGMA journal_mode = {journal}; PRAGMA synchronous = {synchronous};"
    crash_after(project.database, settings + NOTES + SPILL)
    before = files_of(project.database)
    assert len(before["dev.db"][1]) > 500000
    read_in_every_way(project, 2)
    assert files_of(project.database) == before
    require_recoverable(project)


@pytest.mark.parametrize("has_index", [True, False])
def test_the_wal_of_a_crashed_application_is_read_but_not_checkpointed(project, has_index):
    crash_after(project.database, WAL + NOTES + SPILL)
    if not has_index:
        Path(f"{project.database}-shm").unlink()
    before = files_of(project.database)
    read_in_every_way(project, 2)
    assert files_of(project.database) == before
    require_recoverable(project)


@pytest.mark.parametrize("length", [0, 20, 32])
def test_a_wal_without_frames_is_no_obstacle(project, length):
    execute(project.database, WAL + NOTES)
    crash_after(project.database, INSERT)
    os.truncate(f"{project.database}-wal", length)
    before = files_of(project.database)
    read_in_every_way(project, 2)
    assert files_of(project.database) == before


def test_the_wal_of_an_emptied_file_stays_for_salvage(project):
    crash_after(project.database, WAL + NOTES)
    os.truncate(project.database, 0)
    before = files_of(project.database)
    assert project.backup().body.tables == 0
    assert files_of(project.database) == before


def test_a_running_transaction_without_locks_is_left_alone(project):
    execute(project.database, NOTES)
    with without_locks(project.database) as application:
        application.executescript(SPILL)
        read_in_every_way(project, 2)
        application.execute("COMMIT")
    assert query(project.database, "SELECT length(body) FROM note") == [500000, 500000]
    assert query(project.database, "PRAGMA integrity_check") == ["ok"]


def total_with_a_write_halfway(write, times):
    """Return work that adds up the accounts, and calls `write` in the middle of its first attempts."""
    attempts = []

    def work(connection):
        attempts.append(None)
        first = connection.execute("SELECT sum(cents) FROM account WHERE rowid <= 200").get
        if len(attempts) <= times:
            write()
        return first + connection.execute("SELECT sum(cents) FROM account WHERE rowid > 200").get

    return work


@pytest.mark.parametrize("state", ["rollback journal", "wal", "wal and shm", "closed wal"])
def test_a_write_that_no_lock_held_off_repeats_the_read(project, state):
    execute(project.database, ("" if state == "rollback journal" else WAL) + ACCOUNTS)
    add = "UPDATE account SET cents = cents + 1; PRAGMA wal_checkpoint;"
    with without_locks(project.database) as application:
        application.execute("PRAGMA locking_mode = EXCLUSIVE")  # Otherwise this file system has no WAL mode.
        if state != "closed wal":
            application.execute("UPDATE account SET padding = randomblob(3000) WHERE rowid % 2")
        if state == "wal and shm":
            Path(f"{project.database}-shm").touch()
        work = total_with_a_write_halfway(lambda: application.executescript(add), times=3)
        assert read_database(project.database, work) == 3 * 400


def test_a_writer_without_locks_that_never_pauses_is_reported(project):
    execute(project.database, ACCOUNTS)
    with without_locks(project.database) as application:
        work = total_with_a_write_halfway(lambda: application.execute("UPDATE account SET cents = cents + 1"), 1000)
        with pytest.raises(Unavailable) as caught:
            read_database(project.database, work, timeout=0.1)
    assert caught.value.reason == "SourceChanged"


def test_an_application_that_starts_during_a_read_costs_one_more_attempt(project):
    execute(project.database, WAL + ACCOUNTS)
    requests = []

    def request():
        script = "UPDATE account SET cents = cents + 1; PRAGMA wal_checkpoint;"
        with application_process(project.database, script, "db.close()") as application:
            requests.append(application.wait())

    assert read_database(project.database, total_with_a_write_halfway(request, times=1000)) == 400
    assert requests == [0, 0]


def test_a_copy_is_refused_before_it_fills_the_disk(project, monkeypatch):
    execute(project.database, ACCOUNTS)
    usage = shutil.disk_usage(project.folder)._replace(free=project.database.stat().st_size + 4096)
    monkeypatch.setattr(shutil, "disk_usage", lambda _: usage)
    with pytest.raises(Refused) as caught:
        project.backup()
    assert caught.value.reason == "NoRoom"
