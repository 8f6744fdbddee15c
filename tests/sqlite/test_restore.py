"""A restore replaces a database completely or not at all, and never one that is in use."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from matriarch.backup.sqlite import in_use
from matriarch.common.errors import Corrupt, Refused
from matriarch.common.reasons import Reason
from tests.sqlite.support import NOTES, Project, application_process, crash_after, execute, query

pytestmark = pytest.mark.core

FEE = "SELECT fee FROM tariff"


@pytest.fixture
def tariff(project: Project) -> Project:
    """The backup has the fee 10. The database has 99, but only in the WAL of a killed writer."""
    execute(project.database, "PRAGMA journal_mode = WAL; CREATE TABLE tariff AS SELECT 10 AS fee")
    project.backup()
    crash_after(project.database, "UPDATE tariff SET fee = 99")
    assert project.files() == ["dev.db", "dev.db-shm", "dev.db-wal"]
    return project


def test_old_wal_goes_into_the_kept_file(tariff: Project) -> None:
    kept = Path(tariff.restore().kept[0])
    assert tariff.files() == ["dev.db", kept.name]
    assert (query(tariff.database, FEE), query(kept, FEE)) == ([10], [99])


def test_old_file_can_be_dropped(tariff: Project) -> None:
    assert tariff.restore(keep_old=False).kept == ()
    assert tariff.files() == ["dev.db"]


def test_wal_of_a_deleted_database_is_not_applied(tariff: Project) -> None:
    tariff.database.unlink()
    tariff.restore(mode="new")
    assert query(tariff.database, FEE) == [10]


def test_damaged_database_is_replaced_and_kept(tariff: Project) -> None:
    tariff.database.write_bytes(garbage := b"not a database" * 1000)
    kept = Path(tariff.restore().kept[0])
    assert (query(tariff.database, FEE), kept.read_bytes()) == ([10], garbage)


def test_hot_journal_is_rolled_back_into_the_kept_file(project: Project) -> None:
    execute(project.database, NOTES)
    project.backup()
    spill = "PRAGMA cache_size = 1; BEGIN; UPDATE note SET body = randomblob(500000);"
    crash_after(project.database, f"INSERT INTO note (body) VALUES ('third'); {spill}")
    kept = Path(project.restore().kept[0])
    assert project.files() == ["dev.db", kept.name]
    assert query(kept, "SELECT body FROM note") == ["first", "second", "third"]
    assert query(project.database, "SELECT body FROM note") == ["first", "second"]


@pytest.mark.parametrize(
    ("journal", "blind"),
    [
        pytest.param("WAL", (), id="wal"),
        pytest.param("DELETE", (), id="rollback journal"),
        pytest.param("WAL", ("_processes_using", "_lease_denied"), id="wal, only by its lock"),
        pytest.param("DELETE", ("_processes_using",), id="rollback journal, process not visible"),
    ],
)
def test_idle_connection_prevents_the_restore(
    project: Project, monkeypatch: pytest.MonkeyPatch, journal: str, blind: tuple[str, ...]
) -> None:
    execute(project.database, f"PRAGMA journal_mode = {journal}; {NOTES}")
    project.backup()
    for probe in blind:  # as for a process in another container
        monkeypatch.setattr(in_use, probe, lambda _: [])
    with application_process(project.database, "DELETE FROM note"):
        with pytest.raises(Refused) as caught:
            project.restore()
        assert caught.value.reason == Reason.DATABASE_IN_USE
        assert query(project.database, "SELECT count(*) FROM note") == [0]
    project.restore()
    assert query(project.database, "SELECT count(*) FROM note") == [2]


def test_mode_owner_and_symbolic_link_are_kept(tariff: Project) -> None:
    tariff.database.chmod(0o640)
    owner = (1234, 2345) if os.geteuid() == 0 else (os.geteuid(), os.getegid())
    os.chown(tariff.database, *owner)
    (link := tariff.folder / "link.db").symlink_to(tariff.database)
    tariff.restore(link)
    status = tariff.database.stat()
    assert (status.st_mode & 0o777, status.st_uid, status.st_gid) == (0o640, *owner)
    assert (link.is_symlink(), query(link, FEE)) == (True, [10])


def test_damaged_backup_changes_nothing(tariff: Project) -> None:
    (stored,) = (tariff.folder / "store" / "logical").iterdir()
    stored.write_bytes(stored.read_bytes()[:-1])
    with pytest.raises(Corrupt) as caught:
        tariff.restore()
    assert caught.value.reason == Reason.OBJECT_CORRUPT
    assert tariff.files() == ["dev.db", "dev.db-shm", "dev.db-wal"]
    assert query(tariff.database, FEE) == [99]


def test_mode_new_refuses_a_filled_database(tariff: Project) -> None:
    with pytest.raises(Refused) as caught:
        tariff.restore(mode="new")
    assert (caught.value.reason, query(tariff.database, FEE)) == (Reason.TARGET_NOT_EMPTY, [99])


CRASH = """
import os, sys
from matriarch.cli.main import main
from matriarch.backup.sqlite import replace
left, sync = [int(os.environ["SYNCS"])], replace.fsync
def crashing(path):
    if not left[0]:
        os._exit(9)
    left[0] -= 1
    sync(path)
replace.fsync = crashing
main()
"""


@pytest.mark.parametrize(("syncs", "fee"), [(0, 99), (1, 99), (2, 10)])
def test_killed_restore_leaves_a_whole_database_and_can_be_repeated(tariff: Project, syncs: int, fee: int) -> None:
    arguments = ["restore", "--store", "store", "--key-file", "key", "--to", "file:dev.db", "--yes"]
    environment = {**tariff.environment, "SYNCS": str(syncs)}
    killed = subprocess.run([sys.executable, "-c", CRASH, *arguments], cwd=tariff.folder, env=environment, check=False)
    assert (killed.returncode, query(tariff.database, FEE)) == (9, [fee])
    tariff.restore()
    assert query(tariff.database, FEE) == [10]
    assert [name for name in tariff.files() if name.startswith(".")] == []
    assert [99] in [query(kept, FEE) for kept in tariff.folder.glob("dev.db.before-restore-*")]
